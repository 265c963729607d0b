"""Options shared by all tests. Where helpers are found stands in pyproject.toml.

In the process of the tests the sources run, because tests look into objects and replace parts of
them; nodes that tests start run what ``make compiled`` made, if it is there. An empty
``QUORATE_PURE`` in the environment runs it in the tests' process, too.
"""

import gc
import os
import sys
from collections.abc import Iterator

import pytest
from hypothesis import settings

from quorate.compiling.sources import VARIABLE, use_sources

if os.environ.setdefault(VARIABLE, "1"):  # for processes that are started from here, too
    use_sources()

# Seeded, and without deadlines that a busy machine would miss. To draw other examples in each run:
# pytest --hypothesis-profile default
settings.load_profile("ci")

# Rewriting the assertions is most of a collection. With bytecode, one worker does it once.
sys.dont_write_bytecode = False

pytest_plugins = [
    "support.tiers",
    "support.shares",
    "support.order",
    "support.alone",
    "support.minutes",
    "support.failures",
    "support.forking",
    "support.hints",
]


@pytest.fixture
def traces(monkeypatch: pytest.MonkeyPatch) -> Iterator[object]:
    """Collect the spans of this test's clients, also in virtual time (``support/traces.py``)."""
    from support.traces import traced

    yield from traced(monkeypatch)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--rewrite-traces",
        action="store_true",
        help="write what trace stories give now into their files, instead of comparing",
    )


def pytest_collectstart() -> None:
    """Nearly all that is imported stays, so looking for garbage in it only takes time."""
    gc.disable()


def pytest_collection_finish() -> None:
    """Thousands of collected tests would be traversed by every full garbage collection."""
    sys.dont_write_bytecode = bool(sys.flags.dont_write_bytecode)
    gc.freeze()
    gc.set_threshold(10_000)
    gc.enable()
