"""What machines keep in the root group, as JSON below ``/zookeeper/machines``.

    plan           the ``Plan``; the coordinator writes it
    coordinator    ephemeral; the id of its machine
    live/ID        ephemeral; a machine's ``Report``
    requests/N     an operator's ``Wish``, until the plan has it

Invariants of all later versions of a plan, so that acting on an old one does no harm:
    * group numbers and node ids are never used twice
    * a replica that has left the plan never returns to it, and a group's stage only advances
"""

import json
from dataclasses import asdict, dataclass, field, is_dataclass
from enum import StrEnum
from typing import Any, Final, get_args, get_origin, get_type_hints

from quorate.errors import RemoteProtocolError
from quorate.replication.health import FAILING

TOP: Final = "/zookeeper/machines"
PLAN: Final = f"{TOP}/plan"
COORDINATOR: Final = f"{TOP}/coordinator"
LIVE: Final = f"{TOP}/live"
REQUESTS: Final = f"{TOP}/requests"

GROUP_PORTS: Final = 99
"""A machine has this many ports for clients, from its own on; those for peers are 100 higher."""


@dataclass(frozen=True, slots=True)
class Machine:
    """A registration. The id belongs to the data directory, so a wiped machine has another."""

    id: str
    name: str
    zone: str
    host: str
    port: int

    def address(self, group: int, offset: int = 0) -> str:
        """Where its replica of a group listens: for clients, or at offset 100 for peers."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port + offset + (group - 1) % GROUP_PORTS}"

    def peer_address(self, group: int) -> str:
        """Where the other replicas of a group dial its own."""
        return self.address(group, 100)


class Stage(StrEnum):
    """How far a group is in its life."""

    FOUNDING = "founding"
    ADDING = "adding"  # founded, and not yet in the shard map
    SERVING = "serving"
    REMOVING = "removing"


@dataclass(slots=True)
class GroupPlan:
    """Where one group is to run.

    Attributes:
        wanted: the machine's id for each node that is to vote.
        founders: the peer addresses with which its first nodes found it.
        leaving: nodes that were wanted, and run until the group is seen without them.
        last_node: the highest node id so far.
        leader: the node that is to lead; 0: any.
        late: founders that have not caught up since the group was founded, and may not have begun.
        taken_back: nodes that were leaving, and the version of the plan that wants them again.
        restored: the version of the plan that put one new founder in place of all its replicas.
        former: machines that must stop those replicas before that founder starts.
    """

    wanted: dict[int, str]
    founders: dict[int, str]
    last_node: int
    leaving: dict[int, str] = field(default_factory=dict)
    stage: Stage = Stage.FOUNDING
    leader: int = 0
    late: list[int] = field(default_factory=list)
    taken_back: dict[int, int] = field(default_factory=dict)
    restored: int = 0
    former: list[str] = field(default_factory=list)

    @property
    def replicas(self) -> dict[int, str]:
        """All nodes that may be members."""
        return self.leaving | self.wanted

    def is_superseded(self, node: int) -> bool:
        """Whether a node is of a cluster that the group had before it was restored."""
        return bool(self.restored) and node < min(self.founders)


@dataclass(slots=True)
class Plan:
    """Where all replicas are to run.

    Attributes:
        origin: tells one set of machines from another.
        replicas: of each group.
        first_groups: those that were in the shard map from the start.
        last_group: the highest number so far.
        to_add: groups that were asked for, and have no machines yet.
        drained: names of machines that are to hold nothing.
        forgotten: ids of machines that an operator has declared gone.
        waits: what the coordinator cannot do now, in words.
        backup: tells the file that the first groups were restored from; empty if they began empty.
        written_off: groups that have left, and may not have handed over their data.
        founders: their names; empty once 0.3.0 has written the plan: any machine may be one.
    """

    origin: str
    replicas: int
    machines: dict[str, Machine]
    groups: dict[int, GroupPlan]
    first_groups: list[int]
    last_group: int
    version: int = 0
    to_add: int = 0
    drained: list[str] = field(default_factory=list)
    forgotten: list[str] = field(default_factory=list)
    waits: list[str] = field(default_factory=list)
    backup: str = ""
    written_off: list[int] = field(default_factory=list)
    founders: list[str] = field(default_factory=list)

    def servers(self, number: int) -> str:
        """The client addresses of a group."""
        held = sorted(self.groups[number].replicas.items())
        return ",".join(dict.fromkeys(self.machines[at].address(number) for _, at in held))


@dataclass(frozen=True, slots=True)
class Lead:
    """What an established leader knows of its group.

    Attributes:
        is_settled: its configuration is committed, and no change is in progress.
        answering: itself, and the members that it has heard within an election timeout.
        caught_up: those of them that are healthy, and need no snapshot and no old part of the log.
        unhealthy: the condition of each member that has one (``replication/health.py``).
        copied: for each learner, the index of its log and the bytes of a snapshot that it has.
        why_not_serving: why the group gives clients no session, as while it doubts its shard map.
    """

    epoch: int
    voters: list[int]
    learners: list[int]
    is_settled: bool
    answering: list[int]
    caught_up: list[int]
    unhealthy: dict[int, str] = field(default_factory=dict)
    copied: dict[int, list[int]] = field(default_factory=dict, compare=False)
    why_not_serving: str = ""

    @property
    def healthy(self) -> list[int]:
        """The members that answer and are healthy."""
        return [node for node in self.answering if node not in self.unhealthy]

    @property
    def has_healthy_majority(self) -> bool:
        """Whether the healthy voters can change the members."""
        return 2 * len({*self.healthy} & {*self.voters}) > len(self.voters)

    @property
    def working(self) -> list[int]:
        """Those that answer, without the failing ones if the healthy voters can replace them."""
        if not self.has_healthy_majority:
            return self.answering
        return [node for node in self.answering if self.unhealthy.get(node) not in FAILING]


@dataclass(frozen=True, slots=True)
class Replica:
    """A machine's word on one of its replicas; ``failure`` says why it does not run."""

    node: int
    failure: str = ""
    lead: Lead | None = None
    size_bytes: int = 0  # of its group's data, roughly


@dataclass(frozen=True, slots=True)
class Report:
    """A machine that is alive, its replica of each group, and the version of its plan.

    The sizes are its ``Capacity``, rounded up. A stored report may lack them.
    ``offers`` has the node id of each directory from which an operator wants a group to be
    restored.
    """

    machine: Machine
    replicas: dict[int, Replica]
    plan_version: int = 0
    budget_bytes: int = 0
    disk_bytes: int | None = None
    offers: dict[int, int] = field(default_factory=dict)

    @property
    def is_disk_full(self) -> bool:
        """Whether a node there would refuse writes for lack of space."""
        return self.disk_bytes == 0


class Verb(StrEnum):
    """What an operator can ask for."""

    DRAIN = "drain"
    UNDRAIN = "undrain"
    FORGET = "forget"
    ADD = "add"
    REMOVE = "remove"


@dataclass(frozen=True, slots=True)
class Wish:
    """An operator's request, with the name of a machine or the number of a group to remove."""

    verb: Verb
    machine: str = ""
    group: int = 0


def encode(record: Any) -> bytes:
    """A record as JSON."""
    return json.dumps(asdict(record), separators=(",", ":")).encode()


def decode[T](kind: type[T], data: bytes) -> T:
    """The inverse of ``encode``. Fields of later releases are ignored.

    Raises:
        RemoteProtocolError: it is malformed.
    """
    try:
        record: T = _build(kind, json.loads(data))
    except (ValueError, TypeError, AttributeError, RecursionError) as error:
        raise RemoteProtocolError(f"a malformed record ({kind.__name__}): {error}") from None
    return record


def _build(kind: Any, value: Any) -> Any:
    origin, inner = get_origin(kind), get_args(kind)
    if origin is dict:
        return {inner[0](key): _build(inner[1], each) for key, each in value.items()}
    if origin is list:
        return [_build(inner[0], each) for each in value]
    if origin is not None:  # optional
        return None if value is None else _build(inner[0], value)
    if is_dataclass(kind):
        hints = _HINTS.get(kind) or get_type_hints(kind)
        fields = {name: _build(hints[name], each) for name, each in value.items() if name in hints}
        return kind(**fields)  # type: ignore[operator]
    if type(value) is not kind and not issubclass(kind, StrEnum):
        raise TypeError(f"{value!r:.40} is no {kind.__name__}")
    return kind(value)


_HINTS: Final[dict[Any, dict[str, Any]]] = {
    kind: get_type_hints(kind) for kind in (Machine, GroupPlan, Plan, Lead, Replica, Report)
}
