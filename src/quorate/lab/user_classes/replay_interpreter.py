"""Main program of an interpreter with its own hash seed, clocks and ids (``replay_processes.py``).

Standard input is a socket on which each request arrives as a new socket. The interpreter imports
what the request names and answers in a fork, so no request sees what an earlier one changed.

Invariant: it ends when its input ends, and a fork ends with the socket of its request.
"""

import ctypes
import datetime as dt
import gc
import json
import os
import platform
import random
import re
import signal
import socket
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any, TypeVar

from quorate.lab.campaigns.pool import answer_and_exit, in_fork
from quorate.lab.campaigns.tracebacks import where
from quorate.lab.simulation.properties import Violation
from quorate.lab.user_classes.divergence_lines import Tracer, checksum
from quorate.lab.user_classes.import_references import resolve
from quorate.lab.user_classes.state_text import fields_of, text_of
from quorate.lab.user_classes.user_code import kept_outside, shared_state, shared_values, subject_of
from quorate.objects.context import HERE
from quorate.replication.state_machine import ApplyContext

COMMANDS_TRACED = 12
ORIGIN_S = 1_700_000_000
APART_S = 401 * 86_400 + 5 * 3_600 + 7 * 60 + 11.25
"""Between the clocks of two interpreters: every part of a date differs."""
FAST_TICK_S = 100_003.5
_HOST = "the name of the host"
_T = TypeVar("_T")


class Surroundings:
    """Replaces the clocks, random sources, ids and environment of this process, repeatably.

    The replacements are installed before the user's imports, which may bind them by name, and
    pass calls through until ``enter``.
    """

    def __init__(self, number: int) -> None:
        self._number = number
        self._now_s = ORIGIN_S + (number - 1) * APART_S
        self._is_entered = False
        self._reads: dict[str, str] = {}
        self._draws, self._called = 0, ""
        for name in ("time", "monotonic", "perf_counter", "process_time"):
            self._replace(time, name, lambda _: self._read())
            self._replace(time, f"{name}_ns", lambda _: int(self._read() * 1e9))
        for name in ("gmtime", "localtime", "ctime"):
            self._replace(
                time, name, lambda real, at=None: real(self._read() if at is None else at)
            )
        self._replace(
            time, "strftime", lambda real, form, at=(): real(form, at or time.localtime())
        )
        self._replace(os, "getpid", lambda _: self._note("host", "os.getpid()", 1_000 + number))
        for module, name in ((os, "urandom"), (random, "_urandom")):
            self._replace(module, name, lambda _, size: random.randbytes(size))  # noqa: S311
        for module, name in ((socket, "gethostname"), (platform, "node")):
            self._replace(module, name, lambda _: self._note("host", _HOST, f"host-{number}"))

    def _replace(self, module: Any, name: str, instead: Callable[..., Any]) -> None:
        setattr(module, name, partial(self._call, getattr(module, name), instead))

    def _call(self, real: Callable[..., Any], instead: Callable[..., Any], *arguments: Any) -> Any:
        self._called = f"time.{real.__name__}()"
        return instead(real, *arguments) if self._is_entered else real(*arguments)

    def _note(self, kind: str, name: str, value: _T) -> _T:
        if not _is_within("logging"):
            self._reads.setdefault(kind, name)
        return value

    def take_reads(self) -> dict[str, str]:
        """What was read since this was last called: by kind, the function or variable."""
        if self._draws != (draws := hash(random.getstate()[1])):
            self._reads["random"] = "a random number"
        reads, self._reads, self._draws = self._reads, {}, draws
        return reads

    def _variable(self, real: Callable[[Any, Any], Any], environment: Any, key: Any) -> Any:
        """In calls of an object, all processes but the first have the opposite environment."""
        if not HERE.call or not isinstance(key, str) or _is_within("importlib"):
            return real(environment, key)
        self._note("environment", f"os.environ[{key!r}]", None)
        if self._number == 1:
            return real(environment, key)
        if key in set(environment):
            raise KeyError(key)
        return "1"

    def _read(self) -> float:
        """All clocks but the first run fast, so that durations differ as well as dates."""
        self._now_s += 0.001 if self._number == 1 else FAST_TICK_S
        return self._note("clock", self._called, self._now_s)

    def _now(self, kind: type[dt.datetime], tz: dt.tzinfo | None = None) -> dt.datetime:
        self._called = "datetime.now()"
        return kind.fromtimestamp(self._read(), tz)

    def enter(self, seed: str, zone: str) -> None:
        """Switch the replacements on, for the rest of this process's life."""
        self._is_entered = True
        random.seed(f"{seed}/{self._number}")
        os.environ["TZ"] = zone
        time.tzset()
        variables: Any = type(os.environ)
        real = variables.__getitem__
        variables.__getitem__ = lambda environment, key: self._variable(real, environment, key)
        changes: list[tuple[type, str, Callable[..., Any]]] = [
            (dt.date, "today", lambda kind: kind.fromtimestamp(time.time())),
            (dt.datetime, "now", partial(self._now)),
            (dt.datetime, "utcnow", lambda kind: kind.now(dt.UTC).replace(tzinfo=None)),
        ]
        # The types are changed in place, because encoders refuse subclasses of them.
        for kind, name, instead in changes:
            gc.get_referents(vars(kind))[0][name] = classmethod(instead)
            ctypes.pythonapi.PyType_Modified(ctypes.py_object(kind))


def _is_within(package: str) -> bool:
    names = (frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_stack(None))
    return any(name.partition(".")[0] == package for name in names)


def replay(
    make: Callable[[], Any], log: list[Any], tracer: Tracer, *, explain: bool, start: str = ""
) -> tuple[Any, dict[str, Any]]:
    """Apply a log to a new state machine, or after a snapshot in hexadecimal.

    Returns:
        The state machine, and an answer with result and digest at the start and after each command.
    """
    with tracer.step(is_on=explain):
        state_machine = make()
        steps: list[Any] = [["", int(state_machine.digest())]]
    if start:
        state_machine.restore([bytes.fromhex(start)])
    kind = type(subject_of(state_machine))
    before, shared = (shared_state(kind), shared_values(kind)) if explain else ({}, {})
    sums = {place: [name, checksum(value)] for place, (name, value) in shared.items()}
    for position, (command, context) in enumerate(log):
        try:
            with tracer.step(is_on=explain and position >= len(log) - COMMANDS_TRACED):
                result = state_machine.apply(bytes.fromhex(command), ApplyContext(*context))
                digest = int(state_machine.digest())
        except Exception as error:
            steps.append([_failure(error), None])
            break
        steps.append([text_of(result), digest])
    answer: dict[str, Any] = {"steps": steps, "trace": tracer.steps, "shared": sums}
    if explain:
        subject = subject_of(state_machine)
        answer |= {"fields": fields_of(subject), "outside": kept_outside(subject, before)}
    return state_machine, answer


def _failure(error: Exception) -> str:
    """Of a violation its first line, without the call that it begins with."""
    if not isinstance(error, Violation):
        return f"{type(error).__name__}{where(error)}"
    return re.split(r"\) (?:raised|failed:) ", error.detail.partition("\n")[0], maxsplit=1)[-1]


def _with_restarts(run: Callable[..., Any], log: list[Any], stride: int) -> dict[str, Any]:
    """Every ``stride`` commands, go on from a snapshot in a process that has applied none."""

    def part(first: int, start: str) -> tuple[str, dict[str, Any]]:
        state_machine, answer = run(log[first : first + stride], start=start)
        return b"".join(state_machine.snapshot()).hex(), answer

    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    run([])  # registers the class once for all forks
    start, steps = "", list[Any]()
    for first in range(0, len(log), stride):
        start, answer = in_fork(partial(part, first, start))
        steps += answer["steps"][bool(first) :]
        if steps[-1][1] is None:
            break
    return {**answer, "steps": steps}


@lru_cache(maxsize=8)
def _load(reference: str) -> Any:
    try:
        target = resolve(json.loads(reference))
    except BaseException as error:  # pytest.skip() and sys.exit() at import are not Exceptions
        return error
    if isinstance(target, partial):
        _analyse_class(target)
    return target


def _analyse_class(target: partial[Any]) -> None:
    """Else each fork would analyse a replicated class, which takes longer than most logs do."""
    # Like the target, these are imported after the surroundings have been replaced.
    from quorate.lab.user_classes.class_adapter import ClassAdapter  # noqa: PLC0415
    from quorate.objects.classes import analyse  # noqa: PLC0415

    if target.func is ClassAdapter:
        with suppress(Exception):  # the fork meets it again, and answers with it
            analyse(target.args[0])


def _answer(target: Any, request: dict[str, Any], surroundings: Surroundings) -> Any:
    if isinstance(target, BaseException):
        raise target
    if "log" not in request:
        return target()
    surroundings.enter(request["seed"], request["zone"])
    tracer = Tracer(request["module"], surroundings.take_reads)
    run = partial(replay, target, tracer=tracer, explain=request["explain"])
    if request["stride"]:
        return _with_restarts(run, request["log"], request["stride"])
    before = random.getstate()
    return run(request["log"])[1] | {"is_random": random.getstate() != before}


def main() -> None:
    """Answer requests until the input ends."""
    surroundings = Surroundings(int(os.environ["PYTHONHASHSEED"]))
    requests = socket.socket(fileno=0)
    while descriptors := socket.recv_fds(requests, 1, 1)[1]:
        with socket.socket(fileno=descriptors[0]) as channel, channel.makefile("rb") as lines:
            channel.setblocking(True)
            line = lines.readline()
            if not line.endswith(b"\n"):
                continue  # the sender was killed
            request = json.loads(line)
            sys.path[:] = request["path"]
            target = _load(request["target"])
            signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps the forks
            if os.fork() == 0:
                answer_and_exit(channel, partial(_answer, target, request, surroundings))


if __name__ == "__main__":
    main()
