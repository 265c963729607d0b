"""Workload that runs a user's state machine, commands and invariant under faults.

``MachineTest`` describes the test; ``MachineWorkload`` runs the user's production class
(``replication/state_machine.py``) unchanged on simulated replicas.

What clients can do, as scenario files write it:

    do COMMAND | do-hex 0123.. | ask QUESTION | ask-hex 0123..

A command is written as text when it is plain text of single words, otherwise in hexadecimal.

``machine_checker.py`` makes every call of the user's machine, and checks it.

Invariant: the user's ``apply`` sees exactly the bytes that ``commands`` drew; the number that
goes in front of them on the wire is taken off before.
"""

from __future__ import annotations

import importlib
import re
import struct
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import chain
from pathlib import Path
from typing import Any

from quorate.checking.history import History, Operation
from quorate.checking.model import Model
from quorate.checking.models.catalogue import model_named
from quorate.consensus.entry import Recovered
from quorate.errors import UsageError
from quorate.objects.declare import IS_QUERY
from quorate.replication.replica import Replica
from quorate.replication.state_machine import ApplyContext, StateMachine
from quorate.simulation.model.host import Host, MakeEngine
from quorate.simulation.properties import safety
from quorate.simulation.scenario import Scenario, Step
from quorate.simulation.workloads.replicas import ReplicaWorkload, bursts
from quorate.simulation.workloads.workload import Stage
from quorate.simulation.world import Rng
from quorate.storage.store import Store
from quorate.testing.machines.import_references import import_file
from quorate.testing.machines.machine_checker import MachineChecker
from quorate.testing.machines.replay_processes import Processes
from quorate.testing.machines.state_text import clip
from quorate.testing.machines.user_code import subject_of, where

SHARE_OF_QUESTIONS = 0.3
COMMAND_BYTES_MAX = 100_000
_NUMBER = struct.Struct(">Q")
_COUNT = struct.Struct(">I")
_PLAIN = re.compile(r"[!\"$-~]+(?: [!\"$-~]+)*")  # printable, single blanks, no #
_METHODS = ("apply", "snapshot", "restore", "digest")


@dataclass(frozen=True)
class MachineTest:
    """A test of a user's state machine.

    Attributes:
        machine: the class, or a function that returns an empty state machine.
        commands: draws a command.
        invariant: called on every node after every command and restored snapshot. False, a message
            or a failing ``assert`` is a violation; True and None are not.
        questions: draws a query for ``read``; about a third of all requests are queries.
        read: answers a question from a machine. Reads are linearizable: they wait for a quorum.
        operation: ``operation(request, result)`` gives the line of the history for a command or
            question: ``(function, key, argument, result)``, or None to leave it out. The result
            is None while the outcome is unknown.
        model: what the history must fit: a name that ``quorate check --model`` knows, or a Model.
    """

    machine: Callable[[], StateMachine]
    commands: Callable[[Rng], bytes]
    invariant: Callable[[Any], bool | str | None] | None = None
    questions: Callable[[Rng], bytes] | None = None
    read: Callable[[Any, bytes], Any] | None = None
    operation: Callable[[bytes, Any], tuple[str, Any, Any, Any] | None] | None = None
    model: str | Model | None = None

    def __post_init__(self) -> None:
        if (self.questions is None) != (self.read is None):
            raise UsageError("questions and read belong together: give both or none")
        if (self.operation is None) != (self.model is None):
            raise UsageError("operation and model belong together: give both or none")
        if isinstance(self.model, str):
            model_named(self.model)
        fresh = self.machine()
        missing = [name for name in _METHODS if not callable(getattr(fresh, name, None))]
        if missing:
            raise UsageError(
                f"{type(fresh).__name__} is not a state machine: it has no {', '.join(missing)}; "
                "see quorate.replication.state_machine.StateMachine"
            )

    @property
    def name(self) -> str:
        """Name of the machine, for scenarios and reports."""
        return getattr(self.machine, "__name__", type(self.machine).__name__)

    def show(self, request: bytes) -> str:
        """A request for messages: as text if it is text."""
        return repr(clip(" ".join(words_of("do", request)[1:])))

    def advice(self) -> dict[str, str]:
        """What messages recommend in place of clocks and random numbers."""
        return {
            "clock": "context.date_ms or context.time_ms",
            "random": "pass the value in the command",
        }

    def why_invalid(self, request: bytes, *, is_question: bool) -> str | None:  # noqa: ARG002
        """What is wrong with a request in a scenario file; a state machine takes any bytes."""
        return None

    def judge(self, machine: Any, after: str) -> None:
        """Check what else must hold of a new state; for a state machine, nothing."""

    def for_invariant(self, machine: Any) -> Any:
        """What the invariant is given."""
        return subject_of(machine)

    def for_replay(self) -> MachineTest:
        """The test without its generators, which a scenario does not need."""
        return replace(self, commands=_no_request, questions=self.questions and _no_request)

    def processes(self) -> Processes:
        """Runs the machine with other hash seeds, clocks and ids."""
        return Processes(self.machine, type(subject_of(self.machine())).__module__, restarts=False)


def _no_request(_: Rng) -> bytes:
    return b""


def machine_test_of(machine: Any, **test: Any) -> MachineTest:
    """The test of a state machine or a replicated class, from the arguments of ``check``.

    Raises:
        UsageError: the arguments do not fit.
    """
    if isinstance(machine, MachineTest):
        if test:
            raise UsageError(f"a MachineTest is complete: leave {', '.join(sorted(test))} out")
        return machine
    if not callable(machine):
        raise UsageError(f"pass the class {type(machine).__name__}, not an instance of it")
    try:
        if _is_replicated_class(machine):
            # Imported late because it loads msgspec, and builds on this module.
            from quorate.testing.machines.class_machine import class_test  # noqa: PLC0415

            return class_test(machine, **test)
        if "commands" not in test:
            raise UsageError(
                "commands=... is missing: give a function from an Rng to command bytes"
            )
        return MachineTest(machine, **test)
    except TypeError as error:
        raise UsageError(str(error)) from error


def _is_replicated_class(machine: Any) -> bool:
    """A class with several methods of a state machine is meant as one, unless it has commands."""
    if not isinstance(machine, type) or machine.__module__ == "builtins":
        return False
    is_declared = any(hasattr(getattr(machine, name, None), IS_QUERY) for name in dir(machine))
    return is_declared or sum(hasattr(machine, name) for name in _METHODS) < 2


def load_machine_test(where: str) -> MachineTest:
    """Find a MachineTest or a replicated class by ``module:NAME`` or ``path/to/file.py:NAME``.

    Raises:
        UsageError: there is none; the message says what was looked for.
    """
    module_name, colon, name = where.rpartition(":")
    if not colon or not module_name or not name:
        raise UsageError(f"{where!r}: write module:NAME or path/to/file.py:NAME")
    try:
        module = _import(module_name)
    except Exception as error:
        raise UsageError(
            f"{where!r}: cannot import {module_name}: {type(error).__name__}: {error}"
        ) from error
    found = getattr(module, name, None)
    if _is_replicated_class(found):
        return machine_test_of(found)
    if not isinstance(found, MachineTest):
        known = sorted(key for key, value in vars(module).items() if isinstance(value, MachineTest))
        there = f"it has {', '.join(known)}" if known else "it has none: NAME = MachineTest(...)"
        raise UsageError(f"{where!r}: {module_name} has no MachineTest called {name}; {there}")
    return found


def _import(name: str) -> Any:
    return (
        import_file(Path(name).stem, name)
        if name.endswith(".py")
        else importlib.import_module(name)
    )


# ---- bytes in scenario files --------------------------------------------------------------------


def words_of(verb: str, request: bytes) -> tuple[str, ...]:
    """Encode a request as the words of a scenario step."""
    text = request.decode("ascii", "replace")
    if _PLAIN.fullmatch(text):
        return (verb, *text.split(" "))
    return (f"{verb}-hex", request.hex())


def request_of(words: tuple[str, ...]) -> bytes:
    """Decode the words of a scenario step into a request.

    Raises:
        ValueError: invalid hexadecimal.
    """
    if words[0].endswith("-hex"):
        return bytes.fromhex("".join(words[1:]))
    return " ".join(words[1:]).encode()


# ---- the machine as it runs ----------------------------------------------------------------------


class NumberedMachine:
    """Wraps the user's machine on one node, to track commands by number.

    Attributes:
        instance: the user's machine.
        identities: numbers of all commands that took effect, in order.
    """

    def __init__(self, judge: MachineChecker, node: int) -> None:
        self.instance = judge.start(node)
        self.identities: list[int] = []
        self._judge = judge

    def apply(self, payload: bytes, context: ApplyContext) -> Any:
        """Strip the command number and apply the rest."""
        self.identities += _NUMBER.unpack_from(payload)
        return self._judge.apply(self.instance, payload[_NUMBER.size :], context)

    def snapshot(self) -> Iterator[bytes]:
        """Yield the command numbers, then the user's snapshot."""
        numbers = b"".join(_NUMBER.pack(identity) for identity in self.identities)
        return chain(
            [_COUNT.pack(len(self.identities)) + numbers], self._judge.snapshot(self.instance)
        )

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Take the numbers off and restore the user's machine."""
        data = b"".join(chunks)
        (count,) = _COUNT.unpack_from(data)
        start = _COUNT.size + count * _NUMBER.size
        self.identities = [number for (number,) in _NUMBER.iter_unpack(data[_COUNT.size : start])]
        self._judge.restore(self.instance, data[start:], count)

    def digest(self) -> int:
        """The user's digest."""
        return self._judge.digest(self.instance)


class MachineWorkload(ReplicaWorkload):
    """Clients of a user's state machine; with ``processes``, those apply each run's log too."""

    def __init__(self, test: MachineTest, processes: Processes | None = None) -> None:
        super().__init__()
        self._test = test
        self._processes = processes
        self._starting = 0

    def enter(self, stage: Stage) -> None:
        """Set up clients and the judge."""
        super().enter(stage)
        self._judge = MachineChecker(self._test, stage.scenario.seed, self._processes)

    def build(
        self, host: Host, store: Store, recovered: Recovered, make_engine: MakeEngine
    ) -> Replica:
        """Make a node's replica."""
        self._starting = host.node_id
        return super().build(host, store, recovered, make_engine)

    def check(self) -> None:
        """Check the whole run."""
        self._judge.compare_processes()
        super().check()

    def counters(self) -> dict[str, int]:
        """Counters of the run."""
        return super().counters() | {"compared": self._judge.compared}

    def plan(self, rng: Rng, scenario: Scenario) -> list[Step]:
        """Draw what the clients do."""
        test = self._test

        def words(rng: Rng) -> tuple[str, ...]:
            if test.questions is not None and rng.chance(SHARE_OF_QUESTIONS):
                return words_of("ask", self._drawn("questions", test.questions, rng))
            return words_of("do", self._drawn("commands", test.commands, rng))

        return bursts(rng, scenario, words)

    def _drawn(self, what: str, draw: Callable[[Rng], Any], rng: Rng) -> bytes:
        try:
            request = draw(rng)
        except UsageError:
            raise
        except Exception as error:
            raise UsageError(
                f"{what} raised {type(error).__name__}: {error}{where(error)}"
            ) from error
        if not isinstance(request, bytes):
            raise UsageError(f"{what} must return bytes, not {type(request).__name__}")
        if len(request) > COMMAND_BYTES_MAX:
            raise UsageError(
                f"{what} returned {len(request)} bytes; at most {COMMAND_BYTES_MAX} are allowed"
            )
        return request

    def parse_step(self, words: tuple[str, ...]) -> None:
        """Check a step; it is used as it is."""
        verb = words[0].removesuffix("-hex")
        if verb not in ("do", "ask"):
            raise ValueError(
                "a client can: do COMMAND, do-hex 0123.., ask QUESTION, ask-hex 0123.."
            )
        if verb == "ask" and self._test.read is None:
            raise ValueError("this test answers no questions: it has no `read`")
        try:
            request = request_of(words)
        except ValueError:
            raise ValueError("-hex takes pairs of hexadecimal digits") from None
        if reason := self._test.why_invalid(request, is_question=verb == "ask"):
            raise ValueError(reason)

    # ---- the state machine ---------------------------------------------------------------------

    def machine(self) -> NumberedMachine:
        """Make an empty machine."""
        return NumberedMachine(self._judge, self._starting)

    def encode(self, identity: int, words: tuple[str, ...]) -> bytes | None:
        """Prefix the user's command with its number; None for a query."""
        if words[0].startswith("ask"):
            return None
        return _NUMBER.pack(identity) + request_of(words)

    def is_local(self, words: tuple[str, ...]) -> bool:  # noqa: ARG002 - the base class asks
        """All reads go through a quorum."""
        return False

    def read(self, machine: NumberedMachine, words: tuple[str, ...]) -> Any:
        """Answer a question."""
        return self._judge.read(machine.instance, request_of(words))

    def position(self, machine: NumberedMachine) -> int:
        """How many commands took effect."""
        return len(machine.identities)

    def identities(self, machine: NumberedMachine) -> list[int]:
        """All commands that took effect."""
        return machine.identities

    # ---- the history ---------------------------------------------------------------------------

    def operation(self, call: Any, result: Any, returned: int) -> Operation | None:
        """Build the history entry with the user's ``operation``."""
        translate = self._test.operation
        if translate is None:
            return None
        line = self._judge.guarded("operation", lambda: translate(request_of(call.words), result))
        if line is None:
            return None
        function, key, argument, told = line
        return Operation(call.client.process, function, key, argument, told, call.invoked, returned)

    def check_history(self, history: History) -> None:
        """Check the history against the user's model, if any."""
        model = self._test.model
        if model is not None:
            self.answers_fit_your_model(
                history, model_named(model) if isinstance(model, str) else model
            )

    # ---- properties ----------------------------------------------------------------------------

    @safety("Herlihy & Wing 1990")
    def answers_fit_your_model(self, history: History, model: Model) -> str | None:
        """One order of all operations explains every reply and respects real time."""
        return self._find_no_order(history, model)
