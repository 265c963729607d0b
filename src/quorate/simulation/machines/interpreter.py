"""The main program of an interpreter with its own hash seed, clocks and ids (``processes.py``).

Standard input is a socket on which each request arrives as a new socket. The interpreter imports
what the request names and answers in a fork, so no request sees what an earlier one changed.

Invariant: it ends when its input ends, and a fork ends with the socket of its request.
"""

from __future__ import annotations

import ctypes
import datetime as dt
import gc
import json
import os
import platform
import random
import signal
import socket
import sys
import time
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any

from quorate.replication.state_machine import ApplyContext
from quorate.simulation.forks import answer_and_exit
from quorate.simulation.machines.fields import fields_of, text_of
from quorate.simulation.machines.references import resolve
from quorate.simulation.machines.tracing import Tracer
from quorate.simulation.machines.user_code import subject_of, where

COMMANDS_TRACED = 12
ORIGIN_S = 1_700_000_000
APART_S = 401 * 86_400 + 5 * 3_600 + 7 * 60 + 11.25
"""Between the clocks of two interpreters: every part of a date differs."""
FAST_TICK_S = 100_003.5


class Surroundings:
    """Replaces the clocks, random sources and ids of this process, repeatably.

    The replacements are installed before the user's imports, which may bind them by name, and
    pass calls through until ``enter``.
    """

    def __init__(self, number: int) -> None:
        self._number = number
        self._now_s = ORIGIN_S + (number - 1) * APART_S
        self._is_entered = False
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
        self._replace(os, "getpid", lambda _: 1_000 + number)
        self._replace(os, "urandom", lambda _, size: random.randbytes(size))  # noqa: S311
        self._replace(socket, "gethostname", lambda _: f"host-{number}")
        self._replace(platform, "node", lambda _: f"host-{number}")

    def _replace(self, module: Any, name: str, instead: Callable[..., Any]) -> None:
        setattr(module, name, partial(self._call, getattr(module, name), instead))

    def _call(self, real: Callable[..., Any], instead: Callable[..., Any], *arguments: Any) -> Any:
        return instead(real, *arguments) if self._is_entered else real(*arguments)

    def _read(self) -> float:
        """All clocks but the first run fast, so that durations differ as well as dates."""
        self._now_s += 0.001 if self._number == 1 else FAST_TICK_S
        return self._now_s

    def _now(self, kind: type[dt.datetime], tz: dt.tzinfo | None = None) -> dt.datetime:
        return kind.fromtimestamp(self._read(), tz)

    def enter(self, seed: str) -> None:
        """Switch the replacements on, for the rest of this process's life."""
        self._is_entered = True
        random.seed(f"{seed}/{self._number}")
        changes: list[tuple[type, str, Callable[..., Any]]] = [
            (dt.date, "today", lambda kind: kind.fromtimestamp(self._read())),
            (dt.datetime, "now", partial(self._now)),
            (dt.datetime, "utcnow", lambda kind: kind.now(dt.UTC).replace(tzinfo=None)),
        ]
        # The types are changed in place, because encoders refuse subclasses of them.
        for kind, name, instead in changes:
            gc.get_referents(vars(kind))[0][name] = classmethod(instead)
            ctypes.pythonapi.PyType_Modified(ctypes.py_object(kind))


def replay(make: Callable[[], Any], log: list[Any], *, explain: bool) -> dict[str, Any]:
    """Apply a log to a new machine; return result and digest at the start and after each step."""
    tracer = Tracer(make)
    with tracer.step(is_on=explain):
        machine = make()
        steps = [["", int(machine.digest())]]
    for position, (command, context) in enumerate(log):
        try:
            with tracer.step(is_on=explain and position >= len(log) - COMMANDS_TRACED):
                result = machine.apply(bytes.fromhex(command), ApplyContext(*context))
                digest = int(machine.digest())
        except Exception as error:
            steps.append([f"{type(error).__name__}{where(error)}", None])
            break
        steps.append([text_of(result), digest])
    fields = fields_of(subject_of(machine)) if explain else {}
    return {"steps": steps, "fields": fields, "trace": tracer.steps}


@lru_cache(maxsize=8)
def _load(reference: str) -> Any:
    try:
        return resolve(json.loads(reference))
    except BaseException as error:  # pytest.skip() and sys.exit() at import are not Exceptions
        return error


def _answer(target: Any, request: dict[str, Any], surroundings: Surroundings) -> Any:
    if isinstance(target, BaseException):
        raise target
    if "log" not in request:
        return target()
    surroundings.enter(request["seed"])
    before = random.getstate()
    answer = replay(target, request["log"], explain=request["explain"])
    return answer | {"is_random": random.getstate() != before}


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
