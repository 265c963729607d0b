"""Calls functions in other processes, several at a time; the results come back as JSON.

A process is one of two kinds:

    * a fork makes one call. It has the caller's closures and fixtures, and whatever it changes in
      globals ends with it. Windows has no forks: there the calls are made in this process.
    * a new interpreter makes many calls of one function, which it imports. It shares nothing with
      the caller, so it is the same on every system and in a program with threads.

Nothing is unpickled.

Invariants:
    * each call gives one result, or an error in its place
    * no process outlives the caller: it ends at once, or on Windows after its call
"""

import gc
import importlib
import json
import os
import random
import selectors
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, TypeAlias

from quorate.errors import QuorateError, UsageError
from quorate.forks import fork
from quorate.lab.campaigns.tracebacks import where
from quorate.platforms import IS_POSIX

Results: TypeAlias = Generator[Any]

AHEAD = 16
"""Maximum number of calls per job, including those whose results wait for an earlier one."""
TRIES = 3
"""How many processes may die of one call of ``as_they_end``."""
_POLL_SECONDS = 0.5
"""On Windows, Ctrl-C does not end a wait."""
_NO_ANSWER = "the process ended without an answer: it exited, crashed or was killed"
_KILLER = f"its worker died {TRIES} times: the process exited, crashed or ran out of memory"


class ProcessFailed(QuorateError):
    """A child process raised an unexpected error, or died."""


def cores() -> int:
    """How many cores this process may use."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def import_path() -> list[str]:
    """The ``sys.path`` with which another interpreter imports what this one does."""
    return [str(entry or Path.cwd()) for entry in sys.path]


def in_fork(function: Callable[[], Any], seconds_max: float | None = None) -> Any:
    """Call one function; raises as ``answer_of`` does."""
    if not IS_POSIX:
        return _without_fork(function)
    with closing(_Fork(function)) as fork:
        fork.channel.settimeout(seconds_max)
        return answer_of(fork.channel)


def in_forks(calls: Iterable[tuple[str, Callable[[], Any]]], jobs: int) -> Results:
    """Call functions, ``jobs`` at a time. Close the generator to stop them.

    Args:
        calls: each has a name for error messages, and a function.
        jobs: how many processes.
    """
    if not IS_POSIX:
        return (_without_fork(function, name) for name, function in calls)
    return _results(calls, jobs, lambda function, _: _Fork(function))


def in_interpreters(
    function: Callable[..., Any], calls: Iterable[tuple[str, Sequence[Any]]], jobs: int
) -> Results:
    """Call a module's function, ``jobs`` times at once. Close the generator to stop the calls.

    Args:
        function: what it prints goes to standard error.
        calls: each has a name for error messages, and arguments that fit into JSON.
        jobs: how many processes.
    """
    return _results(calls, jobs, partial(_call_interpreter, function))


def as_they_end(
    function: Callable[..., Any], calls: Iterable[Sequence[Any]], jobs: int
) -> Generator[tuple[Sequence[Any], Any] | None]:
    """Like ``in_interpreters``, but no result waits for another, and a dead process is replaced.

    Yields:
        The arguments of a call and its result, or a ``ProcessFailed`` in place of the result.
        Also None about twice a second while no call ends, so that the caller can give up.
    """
    fresh = ((arguments, 1) for arguments in calls)
    with closing(_Processes(jobs, partial(_call_interpreter, function))) as processes:
        while True:
            while processes.busy < jobs and (found := next(fresh, None)):
                processes.start(found, found[0])
            if not processes.busy:
                return
            ended = processes.wait()
            if not ended:
                yield None
            for (arguments, tries), line in ended:
                if line.endswith(b"\n"):
                    yield arguments, _result_or_error(line)
                elif tries < TRIES:
                    processes.start((arguments, tries + 1), arguments)
                else:
                    yield arguments, ProcessFailed(_KILLER)


def _call_interpreter(
    function: Callable[..., Any], arguments: Sequence[Any], idle: _Interpreter | None
) -> _Interpreter:
    interpreter = idle or _Interpreter(function)
    interpreter.call(arguments)
    return interpreter


def _results[Call, Process: ("_Fork", "_Interpreter")](
    calls: Iterable[tuple[str, Call]],
    jobs: int,
    start: Callable[[Call, Process | None], Process],
) -> Results:
    rest = enumerate(calls)
    started: deque[tuple[int, str]] = deque()
    answers: dict[int, bytes] = {}
    with closing(_Processes(jobs, start)) as processes:
        while True:
            while processes.busy < jobs and len(started) < AHEAD * jobs:
                if (found := next(rest, None)) is None:
                    break
                number, (name, call) = found
                started.append((number, name))
                processes.start(number, call)
            if not started:
                return
            if started[0][0] in answers:
                number, name = started.popleft()
                yield _result_in(answers.pop(number), name)
            else:
                answers.update(processes.wait())


class _Processes:
    """``start`` makes a call, in the idle process that it is given or else in a new one."""

    def __init__(self, jobs: int, start: Callable[[Any, Any], _Fork | _Interpreter]) -> None:
        self._jobs = jobs
        self._start = start
        self._idle: list[_Fork | _Interpreter] = []
        self._running = selectors.DefaultSelector()

    @property
    def busy(self) -> int:
        return len(self._running.get_map())

    def start(self, label: Any, call: Any) -> None:
        try:
            process = self._start(call, self._idle.pop() if self._idle else None)
        except OSError as error:
            raise UsageError(f"cannot run {self._jobs} jobs at once: {error}; use fewer") from None
        self._running.register(process.channel, selectors.EVENT_READ, (label, process))

    def wait(self) -> list[tuple[Any, bytes]]:
        """Label and answer of the calls that have ended; a dead process leaves no whole line."""
        ended = []
        for key, _ in self._running.select(_POLL_SECONDS):
            label, process = key.data
            line = _read_line(process.channel)
            ended.append((label, line))
            self._running.unregister(process.channel)
            if process.is_reusable and line.endswith(b"\n"):
                self._idle.append(process)
            else:
                process.close()
        return ended

    def close(self) -> None:
        busy = [key.data[1] for key in self._running.get_map().values()]
        for each in self._idle + busy:
            each.close()
        self._running.close()


# ---- answers -------------------------------------------------------------------------------------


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


def answer_of(channel: socket.socket) -> Any:
    """Wait for what ``answer_and_exit`` sends.

    Raises:
        UsageError: the function raised it.
        ProcessFailed: it raised something else, or the process died.
        TimeoutError: the socket's timeout has passed.
    """
    return _result_in(_read_line(channel))


def _read_line(channel: socket.socket) -> bytes:
    with channel.makefile("rb") as lines:
        return lines.readline()


def _result_in(line: bytes, name: str = "") -> Any:
    answer = json.loads(line) if line.endswith(b"\n") else {"error": _NO_ANSWER}
    if "usage" in answer:
        raise UsageError(answer["usage"])
    if "error" in answer:
        raise ProcessFailed(f"{name}: {answer['error']}" if name else answer["error"])
    return answer["result"]


def _result_or_error(line: bytes) -> Any:
    try:
        return _result_in(line)
    except ProcessFailed as error:
        return error


# ---- forks ---------------------------------------------------------------------------------------


class _Fork:
    is_reusable = False

    def __init__(self, function: Callable[[], Any]) -> None:
        self.channel, theirs = socket.socketpair()
        self.channel.settimeout(None)
        theirs.settimeout(None)
        _flush()
        self._pid = fork()  # a run uses no other thread, such as those of pytest-xdist
        if self._pid == 0:
            self.channel.close()
            answer_and_exit(theirs, function)
        theirs.close()

    def close(self) -> None:
        with self.channel, suppress(ProcessLookupError, ChildProcessError):
            os.kill(self._pid, signal.SIGKILL)
            os.waitpid(self._pid, 0)


def answer_and_exit(channel: socket.socket, function: Callable[[], Any]) -> NoReturn:
    """In a fork: send the function's result, and end without the parent's clean-up."""
    try:
        _collect_rarely()
        signal.set_wakeup_fd(-1)
        threading.Thread(target=_exit_with, args=(channel,), daemon=True).start()
        line = _answer(function)
        _flush()
        channel.sendall(line)
    finally:
        os._exit(0)


def _without_fork(function: Callable[[], Any], name: str = "") -> Any:
    state = random.getstate()  # runs seed it
    try:
        return _result_in(_answer(function), name)
    finally:
        random.setstate(state)


def _exit_with(channel: socket.socket) -> None:
    with suppress(OSError):
        channel.recv(1)
    os._exit(1)


def _collect_rarely() -> None:
    """Runs create many objects but few cycles; the default thresholds cost a tenth of the time."""
    gc.freeze()  # in a fork, a collection would copy every page of the parent
    gc.set_threshold(200_000, 20, 100)


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError, ValueError):
            stream.flush()


# ---- interpreters --------------------------------------------------------------------------------


class _Interpreter:
    """A thread copies its output to ``channel``, because Windows cannot select on pipes."""

    is_reusable = True

    def __init__(self, function: Callable[..., Any]) -> None:
        program = f"from {__name__} import serve; serve()"
        self._process = subprocess.Popen(  # noqa: S603 - our own module
            [sys.executable, "-P", "-c", program, function.__module__, function.__name__],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=os.environ | {"PYTHONPATH": os.pathsep.join(import_path())},
            start_new_session=True,  # Ctrl-C is for the caller, which ends its processes
        )
        self.channel, theirs = socket.socketpair()
        self.channel.settimeout(None)
        theirs.settimeout(None)
        self._copier = threading.Thread(target=self._copy, args=(theirs,), daemon=True)
        self._copier.start()

    def _copy(self, theirs: socket.socket) -> None:
        assert self._process.stdout is not None
        with theirs, self._process.stdout as output, suppress(OSError):
            for line in output:
                theirs.sendall(line)

    def call(self, arguments: Sequence[Any]) -> None:
        assert self._process.stdin is not None
        with suppress(OSError):  # it died; the missing answer reports that
            self._process.stdin.write(json.dumps(arguments).encode() + b"\n")
            self._process.stdin.flush()

    def close(self) -> None:
        assert self._process.stdin is not None
        self._process.kill()
        with suppress(OSError):
            self._process.stdin.close()
        self._process.wait()
        self.channel.close()
        self._copier.join()


def _exit_without(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(_POLL_SECONDS)
    os._exit(1)


def serve() -> None:
    """In an interpreter: call the function in ``sys.argv`` with each line of the input."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # on Windows, Ctrl-C reaches the children too
    answers = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    threading.Thread(target=_exit_without, args=(os.getppid(),), daemon=True).start()
    function = getattr(importlib.import_module(sys.argv[1]), sys.argv[2])
    _collect_rarely()
    try:
        for line in sys.stdin:
            answer = _answer(partial(function, *json.loads(line)))
            _flush()
            answers.write(answer)
            answers.flush()
    except OSError:  # the caller was killed
        os._exit(1)
