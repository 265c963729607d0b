"""A pytest plugin: while a test marked ``alone`` runs, the other workers run no test.

It is for tests that keep several nodes busy and judge them in real time. Beside other tests the
nodes get a fraction of a core each, and the outcome says how fast the machine is.
"""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from pathlib import Path

import pytest


# First, so that the wait does not count towards the test's time limit.
@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[object]:
    if not hasattr(item.config, "workerinput"):
        return (yield)
    shared = Path(item.config.option.basetemp).parent
    kind = fcntl.LOCK_EX if item.get_closest_marker("alone") else fcntl.LOCK_SH
    with (shared / "queue.lock").open("a") as queue, (shared / "cores.lock").open("a") as cores:
        fcntl.flock(queue, fcntl.LOCK_EX)  # or shared locks would overtake an exclusive one forever
        fcntl.flock(cores, kind)
        fcntl.flock(queue, fcntl.LOCK_UN)
        try:
            return (yield)
        finally:
            fcntl.flock(cores, fcntl.LOCK_UN)  # closing is not enough if the test has forked
