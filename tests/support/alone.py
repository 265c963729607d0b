"""A pytest plugin: while a test marked ``alone`` runs, the other workers run no test.

It is for tests that keep several nodes busy and judge them in real time. Beside other tests the
nodes get a fraction of a core each, and the outcome says how fast the machine is.
These tests run first and in a row, because cores idle each time that the workers must all pause.
Tests with a time limit of their own come next: at the end of a run, cores would idle beside them.
"""

import fcntl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

_HELD = pytest.StashKey[ExitStack]()


def _is_alone(item: pytest.Item | None) -> bool:
    return bool(item and item.get_closest_marker("alone"))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items.sort(key=lambda item: (not _is_alone(item), not item.get_closest_marker("timeout")))


# First, so that the wait does not count towards the test's time limit.
@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[object]:
    if not hasattr(item.config, "workerinput"):
        return (yield)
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
