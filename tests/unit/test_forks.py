"""Forks beside threads, in a program that makes errors of warnings, as these tests do."""

import os
import threading
import warnings

import pytest

from quorate.forks import fork


@pytest.mark.parametrize("loses_filter", [False, True])
def test_the_parent_learns_its_child_and_gets_no_warning(monkeypatch, loses_filter):
    """Another thread that leaves ``catch_warnings`` puts the earlier filters back at any time."""
    if loses_filter:
        monkeypatch.setattr(warnings, "filterwarnings", lambda *_, **__: None)
    is_over = threading.Event()
    thread = threading.Thread(target=is_over.wait)
    thread.start()
    try:
        if not (pid := fork()):
            os._exit(7)
    finally:
        is_over.set()
        thread.join()
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 7
