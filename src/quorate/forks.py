"""Forks a process that may have threads, for callers whose child needs none of their locks."""

import os
import warnings
from contextlib import suppress


def fork() -> int:
    """``os.fork`` without its warning about threads, even in a program that makes errors of those.

    ``catch_warnings`` would not do: it swaps the filters of all threads, so two threads that use
    it at once undo each other's.
    """
    warnings.filterwarnings("ignore", category=DeprecationWarning, module=__name__)
    reading, writing = os.pipe()
    with open(reading, "rb", 0) as from_child, open(writing, "wb", 0) as to_parent:  # noqa: PTH123
        try:
            pid = os.fork()
        except DeprecationWarning:  # another thread has removed the filter; the child exists
            to_parent.close()
            return int(from_child.read(32))
        if not pid:
            with suppress(OSError):
                to_parent.write(b"%d" % os.getpid())
        return pid
