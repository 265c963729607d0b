"""Applies a run's commands again in separate processes, as the nodes of a real cluster would.

Simulated nodes share one hash seed, date and address space. A hash seed is fixed when Python
starts, so this takes new interpreters (``replay_interpreter.py``). They are compared with
each other and not with the test's process, whose hash seed is random and whose code fixtures may
have patched.

Invariants:
    * the seed of a run decides which two interpreters are compared
    * at most ``INTERPRETERS`` run at a time, and none outlives this process
"""

import atexit
import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from quorate.errors import QuorateError
from quorate.lab.campaigns.pool import answer_of, import_path
from quorate.lab.user_classes.import_references import refer
from quorate.platforms import require_posix

INTERPRETERS = 5
"""Five hash seeds give a set of two strings the same order once in 16 times."""
SEEDS_PER_PAIR = 10
DRAWS = 10
"""How often a log is applied if the user's code uses random numbers, which can agree by chance."""
RESTARTS_MAX = 12
SECONDS_MAX = 120


class _Interpreters:
    """The interpreters, started on demand. Forks of this process share those that run."""

    def __init__(self) -> None:
        self._running: dict[int, tuple[subprocess.Popen[bytes], socket.socket]] = {}
        self._owner: object = None
        atexit.register(self.close)

    def use_for(self, owner: object) -> None:
        """Start over for another module or directory: earlier imports may be out of date."""
        if owner != self._owner:
            self.close()
            self._owner = owner

    def start(self, number: int) -> socket.socket:
        require_posix("a second interpreter")
        if number not in self._running:
            ours, theirs = socket.socketpair()
            settings = {
                "PYTHONPATH": os.pathsep.join(import_path()),
                "PYTHONHASHSEED": str(number),
                "TZ": _zone(number),
            }
            with theirs:
                process = subprocess.Popen(
                    [sys.executable, "-m", "quorate.lab.user_classes.replay_interpreter"],
                    stdin=theirs.fileno(),
                    stdout=subprocess.DEVNULL,  # the simulated nodes have printed the same
                    stderr=subprocess.DEVNULL,
                    env=os.environ | settings,
                    start_new_session=True,
                )
            self._running[number] = process, ours
        return self._running[number][1]

    def ask(self, number: int, target: str, **request: Any) -> Any:
        requests = self.start(number)
        ours, theirs = socket.socketpair()
        with ours:
            with theirs:
                socket.send_fds(requests, [b"?"], [theirs.fileno()])
            ours.settimeout(SECONDS_MAX)
            ours.sendall(
                json.dumps({"target": target, "path": import_path(), **request}).encode() + b"\n"
            )
            return answer_of(ours)

    def close(self) -> None:
        while self._running:
            _, (process, requests) = self._running.popitem()
            requests.close()
            process.kill()
            process.wait()


_interpreters = _Interpreters()


def _zone(number: int) -> str:
    return "WEST+12" if number == 1 else "EAST-13:45"  # never the same date


def _pair(seed: int) -> tuple[int, int]:
    return 1, 2 + seed // SEEDS_PER_PAIR % (INTERPRETERS - 1)


def _first_difference(one: dict[str, Any], other: dict[str, Any]) -> int | None:
    pairs = enumerate(zip(one["steps"], other["steps"], strict=False))
    return next((count for count, (ours, theirs) in pairs if ours != theirs), None)


def _explained(ways: list[Any], answers: list[Any], log: list[Any]) -> list[dict[str, Any]]:
    """Trace the log up to the difference, and keep the step in which that was first seen."""
    pairs = zip(ways, answers, strict=True)
    return [way(log, explain=True) | {"last": seen["steps"][len(log)]} for way, seen in pairs]


class Comparison(NamedTuple):
    """What two processes made of one log.

    Attributes:
        commands: how many both applied, up to the first difference.
        differing: if they differ, the answer of ``interpreter.replay`` in each; else empty.
        is_restart: they differ only in that the second was restarted.
    """

    commands: int
    differing: list[dict[str, Any]]
    is_restart: bool = False


class Processes:
    """Runs one state machine in other processes.

    Args:
        state_machine: makes an empty state machine.
        module: name of the module that defines it.
        restarts: also compare with a process that is restarted from snapshots.

    Attributes:
        problem: why other processes cannot run it; "" if they can. Known after ``prepare``.
    """

    def __init__(self, state_machine: Callable[[], Any], module: str, *, restarts: bool) -> None:
        self.problem = ""
        self._state_machine, self._module, self._restarts = state_machine, module, restarts
        self._owner = sys.modules.get(module), Path.cwd()
        self._target = ""

    def prepare(self, seed: int) -> None:
        """Start the interpreters for a seed. Call it before a fork, which then shares them."""
        if self.problem:
            return
        _interpreters.use_for(self._owner)
        try:
            is_new = not self._target
            self._target = self._target or json.dumps(refer(self._state_machine))
            for number in _pair(seed):
                _interpreters.start(number)
            if is_new:
                for number in _pair(seed):
                    self._replay(number, f"{seed}/0", [])
        except (QuorateError, OSError) as error:
            self.problem = str(error)

    def compare(self, seed: int, log: list[Any]) -> Comparison:
        """Apply a log of (command in hexadecimal, fields of its context) in two processes."""
        self.prepare(seed)
        if self.problem:
            return Comparison(0, [])
        for draw in range(DRAWS):
            ways = [partial(self._replay, each, f"{seed}/{draw}") for each in _pair(seed)]
            first = ways[0](log)
            second = ways[1](log)
            if (count := _first_difference(first, second)) is not None:
                one, other = _explained(ways, [first, second], log[:count])
                is_zone = ways[1](log[:count], zone=_zone(1))["steps"] == one["steps"]
                return Comparison(count, [one | {"is_zone": is_zone}, other])
            if not first["is_random"]:
                break
        if self._restarts and log:
            ways[1] = partial(ways[0], stride=-(-len(log) // RESTARTS_MAX))
            second = ways[1](log)
            if count := _first_difference(first, second):
                return Comparison(count, _explained(ways, [first, second], log[:count]), True)
        return Comparison(sum(digest is not None for _, digest in first["steps"][1:]), [])

    def _replay(self, number: int, seed: str, log: list[Any], **how: Any) -> dict[str, Any]:
        usual = {"module": self._module, "zone": _zone(number), "stride": 0, "explain": False}
        answer: dict[str, Any] = _interpreters.ask(
            number, self._target, seed=seed, log=log, **usual | how
        )
        return answer

    def call(self, function: Callable[[], Any]) -> Any:
        """Call a function in an interpreter that has only imported it; it must return JSON.

        Raises:
            QuorateError: the function cannot be found there, or raised.
            OSError: the interpreter does not answer.
        """
        _interpreters.use_for(self._owner)
        return _interpreters.ask(1, json.dumps(refer(function)))
