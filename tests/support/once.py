"""Work that the first worker of a test run does for all."""

import fcntl
import hashlib
import os
from collections.abc import Callable

import pytest


def once(directories: pytest.TempPathFactory, key: object, work: Callable[[], str]) -> str:
    """The result of the first ``work`` with this key that has returned in this run."""
    own = directories.getbasetemp()
    shared = own.parent if own.name == f"popen-{os.environ.get('PYTEST_XDIST_WORKER')}" else own
    result = shared / f"once-{hashlib.sha256(repr(key).encode()).hexdigest()[:16]}"
    with result.with_suffix(".lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not result.exists():
            result.write_text(work(), encoding="utf-8")
        return result.read_text(encoding="utf-8")
