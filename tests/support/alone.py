"""A pytest plugin: while a test marked ``alone`` runs, the other workers run no test.

It is for tests that keep several nodes busy and judge them in real time. Beside other tests the
nodes get a fraction of a core each, and the outcome says how fast the machine is.
``order.py`` puts these tests first.
"""

import fcntl
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

_HELD = pytest.StashKey[ExitStack]()
_HAS_BEGUN = pytest.StashKey[bool]()


def _is_alone(item: pytest.Item | None) -> bool:
    return bool(item and item.get_closest_marker("alone"))


# First, so that the wait does not count towards the test's time limit.
@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[object]:
    if not hasattr(item.config, "workerinput"):
        return (yield)
    if _HAS_BEGUN not in item.config.stash:
        item.config.stash[_HAS_BEGUN] = True
        if _is_alone(item.session.items[0]) and not _is_alone(item):
            time.sleep(1)  # or that test, and so all workers, might wait for the end of a slow one
    with ExitStack() as held:
        held.enter_context(item.stash.get(_HELD, None) or _cores_for(item))
        result = yield
        if _is_alone(item) and _is_alone(nextitem):
            nextitem.stash[_HELD] = held.pop_all()
        return result


def pytest_sessionfinish(session: pytest.Session) -> None:
    """With ``-x``, the test that was handed the cores may never run."""
    for item in session.items:
        if _HELD in item.stash:
            item.stash[_HELD].close()


@contextmanager
def _cores_for(item: pytest.Item) -> Iterator[None]:
    shared = Path(item.config.option.basetemp).parent
    with (shared / "queue.lock").open("a") as queue, (shared / "cores.lock").open("a") as cores:
        fcntl.flock(queue, fcntl.LOCK_EX)  # or shared locks would overtake an exclusive one forever
        fcntl.flock(cores, fcntl.LOCK_EX if _is_alone(item) else fcntl.LOCK_SH)
        fcntl.flock(queue, fcntl.LOCK_UN)
        try:
            yield
        finally:
            fcntl.flock(cores, fcntl.LOCK_UN)  # closing is not enough if the test has forked
