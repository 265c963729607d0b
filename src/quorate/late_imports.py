"""Keeps a fork from interrupting an import that quorate makes after its own.

A child that is forked while another thread imports a module inherits that module's lock, taken,
and hangs at its own import of it. So each late import stands in ``with late_import():``, and a fork
waits until no other thread is in such a block.

Importers do not exclude each other. With one lock for all, a thread that holds a module's lock
could wait for a thread that needs that module, and a signal handler for the client's thread.
Instead each side announces itself, then looks for the other, and steps back if it finds it.

Every import of quorate loads this module, so it imports very little.
"""

import os
import sys
import time
from _thread import RLock, get_ident
from functools import cache
from weakref import ref

_WAIT_SECONDS = 20
"""A fork goes on after this long, because the import may be waiting for the thread that forks."""
_POLL_SECONDS = 0.002


class _Import(ref):  # type: ignore[type-arg]
    """An import in progress. It ends when the block drops its context manager."""

    thread = 0


_IMPORTS: set[_Import] = set()
_FORKS: dict[
    int, float
] = {}  # by thread: until when, in case a signal handler cuts its hooks short


def late_import() -> RLock:
    """A context manager for statements that may import. It keeps forks waiting while it lives."""
    if "logging" in sys.modules:
        _precede_logging()
    while True:
        manager = RLock()  # any would do whose methods are in C, where no signal handler runs
        entry = _Import(manager, _IMPORTS.discard)
        entry.thread = get_ident()
        _IMPORTS.add(entry)
        if not _FORKS or not _is_another_thread_forking():
            return manager
        del manager
        time.sleep(_POLL_SECONDS)


def _is_another_thread_forking() -> bool:
    own, now = get_ident(), time.monotonic()
    return any(thread != own and now < due for thread, due in _FORKS.copy().items())


def _before_fork() -> None:
    own, due = get_ident(), time.monotonic() + _WAIT_SECONDS
    if time.monotonic() < _FORKS.get(own, 0):  # the hook of ``_precede_logging`` has waited
        return
    while True:
        _FORKS[own] = time.monotonic() + _WAIT_SECONDS
        if all(each.thread == own for each in _IMPORTS.copy()) or time.monotonic() >= due:
            return
        del _FORKS[own]  # that import may need another one
        time.sleep(_POLL_SECONDS)


def _after_fork() -> None:
    _FORKS.pop(get_ident(), None)


def _in_child() -> None:
    _FORKS.clear()
    _IMPORTS.difference_update([each for each in _IMPORTS.copy() if each.thread != get_ident()])


@cache
def _precede_logging() -> None:
    """The hook of ``logging`` takes a lock that imports need, and later hooks run first."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=_before_fork)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_in_child)
