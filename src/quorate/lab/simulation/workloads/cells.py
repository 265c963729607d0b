"""The ``cells`` workload: replicated registers, checked for linearizability.

The state machine makes every mistake visible: it remembers the identity of each command that ever
took effect, so that a lost, doubled or reordered one shows (FoundationDB's advice: choose an
invariant that any error breaks). Clients write, compare and set, read with a quorum and read
locally.

``flood`` submits many commands at once without waiting; all other steps wait for their answer.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any
from zlib import crc32

from quorate.checking.history import History, Operation
from quorate.checking.models.catalogue import model_named
from quorate.lab.simulation.properties import safety
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.workloads.replicas import ReplicaWorkload, bursts
from quorate.lab.simulation.workloads.syntax import Syntax
from quorate.lab.simulation.world import Rng
from quorate.replication.state_machine import ApplyContext

KEYS = "abcdefgh"
CHUNK_LINES_MIN = 7
CHUNKS = 8
FLOODS = (1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 60)
"""How many commands at once; the last is many entries, so that a leader cut off has a long tail."""


class Cells:
    """Registers by key, and the identities of all commands that took effect, in order."""

    def __init__(self) -> None:
        self.values: dict[str, str] = {}
        self.identities: list[int] = []
        self._digest = 0

    def apply(self, payload: bytes, context: ApplyContext) -> Any:
        """Carry out ``identity function key arguments``; the result is the client's."""
        assert context.time_ms >= 0
        identity, function, *arguments = payload.decode().split()
        self.identities.append(int(identity))
        self._digest = crc32(payload, self._digest)
        if function == "write":
            key, value = arguments[:2]
            self.values[key] = value
            return True
        if function == "cas":
            key, old, new = arguments[:3]
            if self.values.get(key, "-") != old:
                return False
            self.values[key] = new
        return True

    def snapshot(self) -> Iterator[bytes]:
        """Yield the state as of now in a few chunks."""
        lines = [f"{self._digest}", *(f"{key} {value}" for key, value in self.values.items())]
        lines += ["", *map(str, self.identities)]
        chunk = max(CHUNK_LINES_MIN, len(lines) // CHUNKS)
        return (
            "".join(f"{line}\n" for line in lines[at : at + chunk]).encode()
            for at in range(0, len(lines), chunk)
        )

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Read the state back, whatever the chunk boundaries."""
        lines = b"".join(chunks).decode().split("\n")
        self._digest = int(lines[0])
        split = lines.index("", 1)
        self.values = dict(line.split() for line in lines[1:split])
        self.identities = [int(line) for line in lines[split + 1 : -1]]

    def digest(self) -> int:
        """Running checksum over all commands."""
        return self._digest


class CellsWorkload(ReplicaWorkload):
    """Clients of replicated registers."""

    parse_step = Syntax(
        {"write": "KEY VALUE", "cas": "KEY OLD NEW", "read": "KEY", "local": "KEY"},
        **dict.fromkeys(("KEY", "VALUE", "OLD", "NEW"), ".+"),
    ).extended({"flood": "COUNT"}, COUNT="0*([1-9][0-9]{0,2}|1000)  # 1 to 1000")

    def plan(self, rng: Rng, scenario: Scenario) -> list[Step]:
        """Draw what the clients do: a few keys, every value written once."""
        keys = KEYS[: rng.pick((1, 2, 4, len(KEYS)))]
        floods = rng.pick((0.03, 0.03, 0.3))
        recent = dict.fromkeys(keys, "-")
        count = 0

        def words(rng: Rng) -> tuple[str, ...]:
            nonlocal count
            kind, key = rng.draw(19), rng.pick(keys)
            if rng.chance(floods):
                return ("flood", str(FLOODS[rng.draw(len(FLOODS))]))
            if kind < 6:
                return ("read", key)
            if kind < 9:
                return ("local", key)
            count += 1
            old, recent[key] = recent[key], str(count)
            if kind < 13 and rng.chance(0.9):
                return ("cas", key, old, str(count))
            return ("write", key, str(count))

        return bursts(rng, scenario, words)

    # ---- the state machine ---------------------------------------------------------------------

    def state_machine(self) -> Cells:
        return Cells()

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        """Start a request; a flood does not wait for replies."""
        if step.words[0] != "flood":
            super().begin(step, done)
            return
        client = self._clients[step.client]
        for _ in range(int(step.words[1])):
            super().begin(Step(step.at_us, 0, ("flood", str(client.number))), lambda: None)
        self._clients[0].node = client.node
        done()

    def encode(self, identity: int, words: tuple[str, ...]) -> bytes | None:
        """The command: some are long, so that entries, messages and files fill unevenly."""
        if words[0] in ("read", "local"):
            return None
        padding = "x" * (identity * 37 % 120)
        return f"{identity} {' '.join(words)} {padding}".encode()

    def is_local(self, words: tuple[str, ...]) -> bool:
        return words[0] == "local"

    def read(self, state_machine: Cells, words: tuple[str, ...]) -> str | None:
        return state_machine.values.get(words[1])

    def position(self, state_machine: Cells) -> int:
        return len(state_machine.identities)

    def identities(self, state_machine: Cells) -> list[int]:
        return state_machine.identities

    # ---- the history ---------------------------------------------------------------------------

    def operation(self, call: Any, result: Any, returned: int) -> Operation | None:
        """The history entry of a call; None for local reads and floods."""
        function, *rest = call.words
        if function in ("local", "flood"):
            return None
        argument: Any = rest[1] if function == "write" else None
        if function == "cas":
            argument = (None if rest[1] == "-" else rest[1], rest[2])
        return Operation(
            call.client.process, function, rest[0], argument, result, call.invoked, returned
        )

    def check_history(self, history: History) -> None:
        """Check linearizability, with a last read of every key on every node."""
        operations, position = list(history.operations), self._positions
        for host in self._cluster.members():
            state_machine = host.core.state_machine.inner
            for key in KEYS:
                process = f"last read on node {host.node_id}"
                value = state_machine.values.get(key)
                position += 2
                operations.append(
                    Operation(process, "read", key, None, value, position - 1, position)
                )
        self.answers_are_linearizable(History(operations))

    @safety("Herlihy & Wing 1990")
    def answers_are_linearizable(self, history: History) -> str | None:
        """One order of all operations explains every reply and respects real time."""
        return self._find_no_order(history, model_named("cas-map"))
