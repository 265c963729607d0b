"""A pytest plugin: ``--share 2/6`` runs the second sixth of the tests of real processes.

The few tests in virtual time that have the mark ``lasts`` are dealt out with them. All others run
in every share, and so do the tests in ``EVERY_SHARE``. The rest is dealt out case by case, so each
share has a part of every subject. Cases that use a fixture of their module stay together. The same
tests are always dealt in the same way.
"""

import argparse
import re
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable

import pytest

from support.tiers import is_real

EVERY_SHARE = re.compile(r"tests/released/(?!test_programs\.py)")
"""A fault in the upgrade or in old data must not wait for its turn."""
USUAL_SECONDS = 4


def seconds_of(item: pytest.Item) -> int:
    """About how long a test takes: what its mark ``lasts`` says, or the average."""
    mark = item.get_closest_marker("lasts")
    return mark.kwargs["seconds"] if mark else USUAL_SECONDS


def deal(
    items: Iterable[pytest.Item], count: int, together: Callable[[pytest.Item], Hashable]
) -> list[list[pytest.Item]]:
    """Lists that take about equally long. Tests with the same ``together(test)`` get into one."""
    bundles = defaultdict(list)
    for item in items:
        bundles[together(item)].append(item)
    hands, loads = [[] for _ in range(count)], [0] * count
    for bundle in sorted(bundles.values(), key=_cost, reverse=True):
        lightest = loads.index(min(loads))
        hands[lightest] += bundle
        loads[lightest] += _cost(bundle)
    return hands


def _cost(bundle: list[pytest.Item]) -> int:
    """A test that runs alone holds up the other workers too."""
    return sum(seconds_of(it) * (3 if it.get_closest_marker("alone") else 1) for it in bundle)


def sharing_a_fixture(item: pytest.Item) -> Hashable:
    """The same for tests that use a fixture of one module."""
    scopes = {found[-1].scope for found in item._fixtureinfo.name2fixturedefs.values()}
    return item.path if "module" in scopes else item


def _read_share(text: str) -> tuple[int, int]:
    if (found := re.fullmatch(r"(\d+)/(\d+)", text)) and 1 <= int(found[1]) <= int(found[2]):
        return int(found[1]), int(found[2])
    raise argparse.ArgumentTypeError(f"{text!r} is no share; write for example 1/6, or 6/6")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--share",
        type=_read_share,
        metavar="K/N",
        help="of the tests of real processes, run only the Kth of N shares (default: all)",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "lasts(seconds=): each case is slow (support/shares.py)")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """This runs after ``--tier`` and before ``-k``, which therefore picks from the same share."""
    if share := config.getoption("--share"):
        number, count = share
        costly = [item for item in items if is_real(item) or item.get_closest_marker("lasts")]
        dealt = [item for item in costly if not EVERY_SHARE.match(item.nodeid)]
        others = set(dealt) - set(deal(dealt, count, sharing_a_fixture)[number - 1])
        config.hook.pytest_deselected(items=[item for item in items if item in others])
        items[:] = [item for item in items if item not in others]
