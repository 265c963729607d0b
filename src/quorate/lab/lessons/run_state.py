"""The current state of a run, read from its recording.

The conditions of a story and its tables in the terminal both come from here, so they agree with
the run page, which reads the same lines.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from quorate.runpage.writer import GROUP_STRIDE, RunWriter

_ROLES = {"F": "follower", "P": "pre-candidate", "C": "candidate", "L": "leader"}
_FIELDS = {"t": "epoch", "v": "vote", "l": "leader", "c": "commit", "k": "accepted"}


@dataclass(slots=True)
class Node:
    """One node; ``log`` is the epoch of each entry, and ``due_us`` its election deadline."""

    id: int
    role: str = "down"
    epoch: int = 0
    vote: int = 0
    leader: int = 0
    commit: int = 0
    accepted: int = 0  # Paxos: the highest ballot of a value; ZAB: the epoch of its history
    due_us: int = 0
    is_paused: bool = False
    log: list[int] = field(default_factory=list)


def node_name(node: int) -> str:
    """As people write it: "3", or "2.3" for node 3 of group 2."""
    group, number = divmod(node, GROUP_STRIDE)
    return f"{group}.{number}" if group else str(number)


@dataclass(slots=True)
class Request:
    """A client's request; ``answer`` stays None if its outcome is unknown."""

    who: str
    text: str
    is_waiting: bool = True
    answer: str | None = None

    @property
    def outcome(self) -> str:
        """The answer, or why there is none."""
        if self.is_waiting:
            return "waiting"
        return "no value" if self.answer == "None" else self.answer or "outcome unknown"


class RunState:
    """Follows a recording.

    Attributes:
        nodes: by id; the objects change in place.
        labels: of the entries, by index, epoch and, if there are several, group.
        requests: in the order of the recording; the caller adds them.
        messages: in the order of the recording; ``fate`` is empty while one is in flight.
        transactions: the steps of each, as group, step and who asked for it.
    """

    def __init__(self, writer: RunWriter, nodes: Iterable[int]) -> None:
        self.writer = writer
        self.nodes = {node: Node(node) for node in nodes}
        self.labels: dict[tuple[int, ...], str] = {}
        self.requests: list[Request] = []
        self.messages: list[dict[str, Any]] = []
        self.transactions: dict[str, list[tuple[int, str, str]]] = {}
        self._read = 0

    def update(self) -> bool:
        """Read the new lines; return whether there were any."""
        lines, self._read = self.writer.events[self._read :], len(self.writer.events)
        for line in lines:
            match line:
                case (at_us, "n", node, changes):
                    _change(self.nodes[node], changes, at_us)
                case (_, "down", node, *_):
                    self.nodes[node].role, self.nodes[node].is_paused = "down", False
                case (_, "halt" | "go" as kind, node):
                    self.nodes[node].is_paused = kind == "halt"
                case (_, "e", index, epoch, label, *group):
                    self.labels[index, epoch, *group] = label
                case (_, "m", sender, to, kind, epoch, *values):
                    route = {"kind": kind, "sender": sender, "to": to, "epoch": epoch}
                    rest = {"values": values, "granted": any(values[:1]), "fate": ""}
                    self.messages.append(route | rest)
                case (_, "a" | "x" as fate, ago, *_):
                    self.messages[-1 - ago]["fate"] = fate
                case (_, "t", txn, _, group, step, who, *_):
                    self.transactions.setdefault(txn, []).append((group, step, who))
                case (_, "w", number, answer):
                    request = self.requests[number - 1]
                    request.is_waiting = False
                    request.answer = "ok" if answer == "True" else answer and answer.strip("'")
        return bool(lines)

    def in_role(self, role: str) -> list[int]:
        """The nodes that have this role."""
        return [node.id for node in self.nodes.values() if node.role == role]

    def leads(self, node: int, epoch: int) -> bool:
        """Whether the node considers itself leader of this epoch."""
        return (self.nodes[node].role, self.nodes[node].epoch) == ("leader", epoch)

    def committed(self, index: int) -> list[int]:
        """The running nodes that know this index to be committed."""
        return [n.id for n in self.nodes.values() if n.role != "down" and n.commit >= index]

    def holders(self, index: int, epoch: int) -> list[int]:
        """The nodes, running or not, whose logs hold this entry."""
        return [node.id for node in self.nodes.values() if node.log[index - 1 : index] == [epoch]]

    def sent(self, kind: str, **wanted: object) -> int:
        """Count messages of a kind; filter by ``sender``, ``to``, ``epoch`` and ``granted``."""
        wanted["kind"] = kind
        return sum(wanted.items() <= message.items() for message in self.messages)

    def arrived(self, kind: str, **wanted: object) -> int:
        """Like ``sent``, for the messages that have arrived."""
        return self.sent(kind, fate="a", **wanted)

    def lost(self) -> int:
        """Count the messages that were dropped."""
        return sum(message["fate"] == "x" for message in self.messages)


def _change(node: Node, changes: dict[str, Any], at_us: int) -> None:
    for key, value in changes.items():
        if key in _FIELDS:
            setattr(node, _FIELDS[key], value)
        elif key == "r":
            node.role = _ROLES[value]
        elif key == "d":
            node.due_us = at_us + value * 1_000
        elif key == "log":
            del node.log[value[0] :]
            for epoch, last in zip(value[1::2], value[2::2], strict=True):
                node.log += [epoch] * (last - len(node.log))
