"""Calls functions in forks of this process, several at a time; results come back as JSON.

Unlike a worker of ``farm.py``, a fork has the caller's closures and fixtures, and whatever it
changes in globals ends with it. On Windows the functions run in this process, without a time limit.

Invariant: a fork ends when the caller stops waiting for it, also if the caller is killed.
"""

from __future__ import annotations

import gc
import json
import os
import random
import selectors
import signal
import socket
import sys
import threading
import warnings
from collections import deque
from collections.abc import Callable, Generator, Iterable
from contextlib import closing, suppress
from typing import Any, NoReturn

from quorate.errors import QuorateError, UsageError
from quorate.platforms import IS_POSIX
from quorate.testing.machines.user_code import where

AHEAD = 3
"""Maximum number of forks per job, including those whose results wait for an earlier one."""


class ForkFailed(QuorateError):
    """A child process raised an unexpected error, or died."""


def answer_and_exit(channel: socket.socket, function: Callable[[], Any]) -> NoReturn:
    """In a fork: send the function's result, and end without the parent's clean-up."""
    try:
        gc.freeze()  # a collection would copy every page of the parent
        gc.set_threshold(200_000, 20, 100)
        signal.set_wakeup_fd(-1)
        threading.Thread(target=_exit_with, args=(channel,), daemon=True).start()
        line = _answer(function)
        _flush()
        channel.sendall(line)
    finally:
        os._exit(0)


def _answer(function: Callable[[], Any]) -> bytes:
    try:
        answer = {"result": function()}
    except UsageError as error:
        answer = {"usage": str(error)}
    except BaseException as error:
        if isinstance(error, KeyboardInterrupt) and not IS_POSIX:
            raise
        answer = {"error": f"{type(error).__name__}: {error}{where(error)}"}
    return json.dumps(answer).encode() + b"\n"


def _without_fork(function: Callable[[], Any]) -> Any:
    state = random.getstate()  # runs seed it
    try:
        return _result_in(_answer(function))
    finally:
        random.setstate(state)


def _exit_with(channel: socket.socket) -> None:
    with suppress(OSError):
        channel.recv(1)
    os._exit(1)


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError, ValueError):
            stream.flush()


def answer_of(channel: socket.socket) -> Any:
    """Wait for what ``answer_and_exit`` sends.

    Raises:
        UsageError: the function raised it.
        ForkFailed: it raised something else, or the process died.
        TimeoutError: the socket's timeout has passed.
    """
    with channel.makefile("rb") as lines:
        return _result_in(lines.readline())


def _result_in(line: bytes) -> Any:
    if not line.endswith(b"\n"):
        raise ForkFailed("the process ended without an answer: it exited, crashed or was killed")
    answer = json.loads(line)
    if "usage" in answer:
        raise UsageError(answer["usage"])
    if "error" in answer:
        raise ForkFailed(answer["error"])
    return answer["result"]


class _Fork:
    def __init__(self, function: Callable[[], Any]) -> None:
        self.channel, theirs = socket.socketpair()
        self.channel.settimeout(None)
        theirs.settimeout(None)
        _flush()
        with warnings.catch_warnings():
            # Python warns if there are threads, as under pytest-xdist. A run uses none of them.
            warnings.simplefilter("ignore", DeprecationWarning)
            self._pid = os.fork()
        if self._pid == 0:
            self.channel.close()
            answer_and_exit(theirs, function)
        theirs.close()

    def close(self) -> None:
        with self.channel, suppress(ProcessLookupError, ChildProcessError):
            os.kill(self._pid, signal.SIGKILL)
            os.waitpid(self._pid, 0)


def in_fork(function: Callable[[], Any], seconds_max: float | None = None) -> Any:
    """Call one function; raises as ``answer_of`` does."""
    if not IS_POSIX:
        return _without_fork(function)
    with closing(_Fork(function)) as fork:
        fork.channel.settimeout(seconds_max)
        return answer_of(fork.channel)


def in_forks(functions: Iterable[Callable[[], Any]], jobs: int) -> Generator[Any, None, None]:
    """Call functions, ``jobs`` at a time; yield their results in order. Close it to stop them."""
    if not IS_POSIX:
        yield from map(_without_fork, functions)
        return
    rest = iter(functions)
    forks: deque[_Fork] = deque()
    try:
        with selectors.DefaultSelector() as running:
            while True:
                while len(running.get_map()) < jobs and len(forks) < AHEAD * jobs:
                    if (function := next(rest, None)) is None:
                        break
                    forks.append(_Fork(function))
                    running.register(forks[-1].channel, selectors.EVENT_READ)
                if not forks:
                    return
                for key, _ in running.select():
                    running.unregister(key.fileobj)
                while forks and forks[0].channel not in running.get_map():
                    with closing(forks.popleft()) as fork:
                        result = answer_of(fork.channel)
                    yield result
    finally:
        for fork in forks:
            fork.close()
