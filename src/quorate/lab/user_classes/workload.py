"""Workload that runs a user's state machine, commands and invariant under faults.

``UserWorkload`` runs the user's production class (``replication/state_machine.py``) unchanged on
simulated replicas. ``instance_checker.py`` makes every call of it, and checks it.

Invariant: the user's ``apply`` sees exactly the bytes that ``commands`` drew; the number that
goes in front of them on the wire is taken off before.
"""

import struct
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import Any

from quorate.checking.history import History, Operation
from quorate.checking.model import Model
from quorate.checking.models.catalogue import model_named
from quorate.consensus.entry import Recovered
from quorate.errors import UsageError
from quorate.lab.campaigns.tracebacks import where
from quorate.lab.campaigns.trial import WorkloadOf
from quorate.lab.simulation.model.host import Host, MakeEngine
from quorate.lab.simulation.properties import safety
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.workloads.replicas import ReplicaWorkload, bursts
from quorate.lab.simulation.workloads.workload import Stage
from quorate.lab.simulation.world import Rng
from quorate.lab.user_classes.instance_checker import InstanceChecker
from quorate.lab.user_classes.replay_processes import Processes
from quorate.lab.user_classes.specification import MachineTest, request_of, words_of
from quorate.replication.replica import Replica
from quorate.replication.state_machine import ApplyContext
from quorate.storage.store import Store

SHARE_OF_QUESTIONS = 0.3
COMMAND_BYTES_MAX = 100_000
_NUMBER = struct.Struct(">Q")
_COUNT = struct.Struct(">I")


# ---- the state machine as it runs ----------------------------------------------------------------


class NumberedStateMachine:
    """Wraps the user's state machine on one node, to track commands by number.

    Attributes:
        instance: the user's state machine.
        identities: numbers of all commands that took effect, in order.
    """

    def __init__(self, checker: InstanceChecker, node: int) -> None:
        self.instance = checker.start(node)
        self.identities: list[int] = []
        self._checker = checker

    def apply(self, payload: bytes, context: ApplyContext) -> Any:
        """Strip the command number and apply the rest."""
        self.identities += _NUMBER.unpack_from(payload)
        return self._checker.apply(self.instance, payload[_NUMBER.size :], context)

    def snapshot(self) -> Iterator[bytes]:
        """Yield the command numbers, then the user's snapshot."""
        numbers = b"".join(_NUMBER.pack(identity) for identity in self.identities)
        return chain(
            [_COUNT.pack(len(self.identities)) + numbers], self._checker.snapshot(self.instance)
        )

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Take the numbers off and restore the user's state machine."""
        data = b"".join(chunks)
        (count,) = _COUNT.unpack_from(data)
        start = _COUNT.size + count * _NUMBER.size
        self.identities = [number for (number,) in _NUMBER.iter_unpack(data[_COUNT.size : start])]
        self._checker.restore(self.instance, data[start:], count)

    def digest(self) -> int:
        """The user's digest."""
        return self._checker.digest(self.instance)


class UserWorkload(ReplicaWorkload):
    """Clients of a user's state machine; with ``processes``, those apply each run's log too."""

    def __init__(self, test: MachineTest, processes: Processes | None = None) -> None:
        super().__init__()
        self._test = test
        self._processes = processes
        self._starting = 0

    def enter(self, stage: Stage) -> None:
        """Set up clients and the checker."""
        super().enter(stage)
        self._checker = InstanceChecker(self._test, stage.scenario.seed, self._processes)

    def build(
        self, host: Host, store: Store, recovered: Recovered, make_engine: MakeEngine
    ) -> Replica:
        """Make a node's replica."""
        self._starting = host.node_id
        return super().build(host, store, recovered, make_engine)

    def check(self) -> None:
        """Check the whole run."""
        self._checker.compare_processes()
        super().check()

    def counters(self) -> dict[str, int]:
        """Counters of the run."""
        return super().counters() | {"compared": self._checker.compared}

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

    def state_machine(self) -> NumberedStateMachine:
        """Make an empty state machine."""
        return NumberedStateMachine(self._checker, self._starting)

    def encode(self, identity: int, words: tuple[str, ...]) -> bytes | None:
        """Prefix the user's command with its number; None for a query."""
        if words[0].startswith("ask"):
            return None
        return _NUMBER.pack(identity) + request_of(words)

    def is_local(self, words: tuple[str, ...]) -> bool:  # noqa: ARG002 - the base class asks
        """All reads go through a quorum."""
        return False

    def read(self, state_machine: NumberedStateMachine, words: tuple[str, ...]) -> Any:
        """Answer a question."""
        return self._checker.read(state_machine.instance, request_of(words))

    def position(self, state_machine: NumberedStateMachine) -> int:
        """How many commands took effect."""
        return len(state_machine.identities)

    def identities(self, state_machine: NumberedStateMachine) -> list[int]:
        """All commands that took effect."""
        return state_machine.identities

    # ---- the history ---------------------------------------------------------------------------

    def operation(self, call: Any, result: Any, returned: int) -> Operation | None:
        """Build the history entry with the user's ``operation``."""
        translate = self._test.operation
        if translate is None:
            return None
        line = self._checker.guarded("operation", lambda: translate(request_of(call.words), result))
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


def workload_of_test(test: MachineTest, processes: Processes | None = None) -> WorkloadOf:
    """Make workloads of a user's state machine, whatever the scenario calls it."""
    return lambda _: UserWorkload(test, processes)
