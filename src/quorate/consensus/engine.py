"""The Engine interface: events in, effects out, and the order of effects.

An engine makes replicas agree on one order of entries. It is pure: no clock, no I/O, no
randomness of its own (draws are handed in), the same events give the same effects. Its driver
(``replication/``, for the node and for the simulator alike) does

    engine.step(event)      any number of times: the only way in
    effects = engine.take() once per turn: the only way out

and then carries out the effects. What an engine promises is *primary-order atomic broadcast* (the
six properties of ZAB, Junqueira et al. 2011 §II): integrity, total order, agreement, local and
global primary order, primary integrity. In particular ``leadership.established`` becomes true only
after everything of earlier epochs was delivered, and nothing may be proposed before. Any event may
make it false again, so the driver asks ``is_established`` right before it proposes.

Nothing here names Raft. An *epoch* is a leadership's number (Raft: term).

The order of effects
====================

==========================  ====================================================================
effect                      may happen
==========================  ====================================================================
messages                    at once, before anything of the same turn is durable
persist                     in ``sequence`` order; one or several steps per fsync. Only the newest
                            ``hard_state`` may be written ahead of steps for which the disk has no
                            space, and ``HardStatePersisted`` says so
messages_after_persist      only when the persist of the same turn (if none: all persists of
                            earlier turns) is durable, i.e. after its ``Persisted``
configuration               before ``messages`` of the same turn: it says where they go to
committed                   at once, in index order, each entry exactly once; entries may be
                            delivered before this node's own disk has them
barriers                    a read may be answered when the applied index reaches ``index``
read_snapshot               any time; answered by ``SnapshotRead``
read_log                    any time; answered by ``LogRead``
install                     after the persist that completed the snapshot is durable (the engine
                            emits it then) and before any ``committed`` of the same turn
leadership                  after ``committed`` of the same turn
silent_peers                any time: what is still queued for them should be discarded
role_changes                any time; nothing depends on them
denial                      of this node: first; it must stop, and carry out nothing else
membership                  after ``committed`` of the same turn: a change that is done is applied
==========================  ====================================================================

Everything not forbidden here may be reordered; the simulator does. If you add an effect: update
this table and ``replication/replica.py``.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Entry, Persist, SnapshotMeta
from quorate.consensus.member_change import Change

NO_LEADER: Final = 0
"""Neutral node id: node ids start at 1, so "no leader" needs no ``None`` checks."""

Draw: TypeAlias = Callable[[int], int]
"""Source of randomness, handed in: ``draw(n)`` gives an integer in ``0 .. n-1``."""

Message: TypeAlias = Any
"""An engine-specific message, opaque to the driver, which uses ``encode`` and ``decode``.

A message about data loss on its sender's disk has ``reports_data_loss = True``; until then, the
simulator's checkers count what that node once stored.
"""


# ---- events ------------------------------------------------------------------------------------

# Every write makes Received, Propose and Persisted. Their constructors are written out, because
# mypyc leaves generated ones to the interpreter.


class Tick(NamedTuple):
    """Time passed. ``now_ms`` is monotonic, in milliseconds; its origin means nothing."""

    now_ms: int


@dataclass(slots=True, init=False)
class Clock:
    """A monotonic clock reading, taken *after* all previously stepped events arrived.

    It validates leases and runs no timers. Without it, the engine serves no lease reads.
    """

    now_ms: int

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms


class AllowLeases(NamedTuple):
    """Every member knows the messages of read leases, so this node may ask for one."""


@dataclass(slots=True, init=False)
class Received:
    """A message of another node's engine arrived (perhaps late, twice or out of order)."""

    sender: int
    message: Message

    def __init__(self, sender: int, message: Message) -> None:
        self.sender = sender
        self.message = message


@dataclass(slots=True, init=False)
class Propose:
    """Append this payload as a BATCH entry. Ignored (counted) unless leadership is established."""

    payload: bytes

    def __init__(self, payload: bytes) -> None:
        self.payload = payload


@dataclass(slots=True, init=False)
class Persisted:
    """Persistence step ``sequence`` and all before it are durable."""

    sequence: int

    def __init__(self, sequence: int) -> None:
        self.sequence = sequence


class HardStatePersisted(NamedTuple):
    """The hard state of step ``sequence`` is durable, ahead of steps that wait for space.

    It says nothing about entries. ``Persisted`` follows when these steps are durable.
    """

    sequence: int


class ReadBarrier(NamedTuple):
    """Ask for a read barrier. Answered by ``barriers`` or ``barriers_failed``.

    May be asked of any node; a follower's engine asks its leader (Raft dissertation §6.4).
    """

    token: Hashable


class PeerOpened(NamedTuple):
    """A connection to this peer was established: a hint to probe it now, not at a timer."""

    peer: int


class PeerClosed(NamedTuple):
    """The operating system closed this peer's connection: a hint that its process is gone.

    May start a pre-vote at once and lets voters drop their refusal for that leader. Never needed
    for safety, and it may be wrong.
    """

    peer: int


class TransferLeadership(NamedTuple):
    """Transfer leadership to ``to`` (0: the most up-to-date voter). Ignored when not leading.

    A leader also starts a transfer on its own: to a higher-priority member that has caught up, or
    when its disk stalls while the others make progress.
    """

    to: int = 0


class ChangeMembership(NamedTuple):
    """Change the membership. Answered by ``Effects.membership``, under ``token``.

    Only an established leader accepts it, one change at a time. Each step is a log entry, and
    proposals continue meanwhile. If leadership is lost, the next leader either completes the change
    or never sees it; check the configuration to find out.
    """

    token: Hashable
    change: Change


class DiskSpace(NamedTuple):
    """This node's disk became full, or has free space again.

    A full node keeps its data and still votes, but stores no batches. A full leader transfers
    leadership to a member with space, or refuses proposals if there is none.
    """

    is_full: bool


class Mark(NamedTuple):
    """The epoch and index of an entry that a member has acknowledged, and can never drop."""

    epoch: int
    last: int


NO_MARK: Final = Mark(0, 0)


class Marks(NamedTuple):
    """The members' marks according to the log. Only for engines that can use them: Raft."""

    marks: tuple[tuple[int, Mark], ...]


class DeferCommits(NamedTuple):
    """From now on, these followers learn of commits only with entries and heartbeats.

    It holds until the next such event or the end of the leadership. Only for Raft.
    """

    nodes: tuple[int, ...]


class WasBusy(NamedTuple):
    """The node has worked for this long without reading messages. A tick follows. Only for Raft."""

    duration_ms: int


class Arriving(NamedTuple):
    """Data arrives from our leader or from a follower, and may hold up its messages. Only for Raft.

    Never needed for safety, and it may be wrong.
    """

    peer: int


class SnapshotSaved(NamedTuple):
    """Our own snapshot at ``meta.index`` is durable; the log before it may be compacted.

    The tail that is kept for lagging members has no entry before ``keep_from``.
    """

    meta: SnapshotMeta
    size_bytes: int
    keep_from: int = 0


class SnapshotRead(NamedTuple):
    """Answer to ``ReadSnapshot``. ``data is None``: that snapshot is gone; start over.

    ``identity`` is opaque and equal only for chunks of byte-identical snapshots.
    """

    peer: int
    meta: SnapshotMeta
    offset: int
    data: bytes | None
    last: bool
    identity: bytes = b""


class LogRead(NamedTuple):
    """Answer to ``ReadLog``: entries from the first one on, without a gap.

    As many as fit and at least one; nothing when the first one is not on the disk any more.
    """

    peer: int
    first: int
    entries: list[Entry]


Event: TypeAlias = (
    Tick
    | Clock
    | AllowLeases
    | Received
    | Propose
    | Persisted
    | HardStatePersisted
    | ReadBarrier
    | PeerOpened
    | PeerClosed
    | TransferLeadership
    | ChangeMembership
    | DiskSpace
    | Marks
    | DeferCommits
    | WasBusy
    | Arriving
    | SnapshotSaved
    | SnapshotRead
    | LogRead
)


# ---- effects -----------------------------------------------------------------------------------


class Leadership(NamedTuple):
    """Who leads, as far as this node knows.

    ``established`` is only ever true on the leader itself: everything of earlier epochs has been
    delivered and proposals are accepted.
    """

    epoch: int
    leader: int
    established: bool


class RoleChange(NamedTuple):
    """This node campaigned, won or stepped down; for logs and metrics only.

    ``role`` is "candidate", "leader" or "follower" respectively. ``cause`` is one of a few fixed
    phrases, suitable as a metric label.
    """

    role: str
    epoch: int
    cause: str


class Denial(NamedTuple):
    """The log of ``node`` ends at ``last``, but ``by`` knows that it has acknowledged ``held``."""

    node: int
    by: int
    held: int
    last: int


class ChangeOutcome(Enum):
    """The status of a membership change."""

    ACCEPTED = "accepted"  # its first entry is in the leader's log; another answer follows
    DONE = "done"  # its last configuration is committed, at ``index``
    REFUSED = "refused"  # it did not happen and never will
    GIVEN_UP = "given up"  # rolled back to the previous members
    UNKNOWN = "unknown"  # leadership was lost: it may or may not happen


@dataclass(frozen=True, slots=True)
class MembershipAnswer:
    """Answer to ``ChangeMembership``. ``reason`` is human-readable; empty on success."""

    token: Hashable
    outcome: ChangeOutcome
    index: int = 0
    reason: str = ""


@dataclass(frozen=True, slots=True)
class ConfigurationInForce:
    """The configuration that this node acts on now, and the entry it comes from.

    Engines that act on a configuration before it is committed (Raft) may go back to an earlier
    one: then ``index`` is lower than the time before.
    """

    index: int
    configuration: Configuration


class ReadSnapshot(NamedTuple):
    """Read a chunk of our newest snapshot for ``peer``; answer with ``SnapshotRead``."""

    peer: int
    meta: SnapshotMeta
    offset: int
    size_bytes: int


class ReadLog(NamedTuple):
    """Read entries ``first .. last`` back from our disk for ``peer``; answer with ``LogRead``.

    They are committed and durable here; they may be compacted before this is carried out.
    """

    peer: int
    first: int
    last: int
    size_bytes: int


class Effects:
    """Everything that one turn decided; see the table above for the order.

    One is built every turn, usually nearly empty, so unset fields fall back on class attributes.
    """

    messages: list[tuple[int, Message]]
    persist: Persist | None = None
    messages_after_persist: list[tuple[int, Message]]
    install: SnapshotMeta | None = None
    committed: list[Entry]
    leadership: Leadership | None = None
    configuration: ConfigurationInForce | None = None  # when it changed
    membership: tuple[MembershipAnswer, ...] = ()
    barriers: list[tuple[Hashable, int]]
    barriers_failed: list[Hashable]
    read_snapshot: list[ReadSnapshot]
    read_log: tuple[ReadLog, ...] = ()  # rare, so not allocated per turn
    silent_peers: tuple[tuple[int, int], ...] = ()  # each with the last index it is known to hold
    role_changes: list[RoleChange]
    denial: Denial | None = None

    def __init__(self) -> None:
        self.messages = []
        self.messages_after_persist = []
        self.committed = []
        self.barriers = []
        self.barriers_failed = []
        self.read_snapshot = []
        self.role_changes = []

    @property
    def is_empty(self) -> bool:
        """Whether the turn decided nothing."""
        return not (
            self.messages
            or self.persist
            or self.messages_after_persist
            or self.install
            or self.committed
            or self.leadership
            or self.configuration
            or self.membership
            or self.barriers
            or self.barriers_failed
            or self.read_snapshot
            or self.read_log
            or self.silent_peers
            or self.role_changes
            or self.denial
        )


class PeerStatistics(NamedTuple):
    """What a leader knows about one member."""

    node_id: int
    match_index: int
    is_active: bool  # answered within the last election timeout
    state: str  # "probe", "replicate", "snapshot", "disk"
    snapshot_offset: int = 0  # how much of the last snapshot sent it has stored


class CatchUp(NamedTuple):
    """Catch-up progress of a future voter (dissertation §4.2.1)."""

    node_id: int
    round: int  # from 1
    target_index: int  # the round ends when the member reaches this index
    started_ms: int  # when the round began


@dataclass(frozen=True, slots=True)
class MembershipStatistics:
    """Membership status, including any change in progress."""

    index: int  # of the entry that the configuration in force comes from; 0: bootstrap
    is_committed: bool
    standing: str  # of this node: "voter", "witness", "learner", "joining", "removed"
    in_progress: str  # description of the change in progress; empty: none
    catching_up: tuple[CatchUp, ...]  # empty unless leading
    last_failure: str  # why this leader last aborted a change; empty: never


NO_MEMBERSHIP: Final = MembershipStatistics(0, True, "voter", "", (), "")
"""Reported by an engine that does not support membership changes."""


class LeaseStatistics(NamedTuple):
    """Counts of read leases since the engine's start."""

    obtained: int = 0  # by this node, renewals included
    refused: int = 0  # by this node as the leader
    delayed_commits: int = 0  # entries that a quorum had, and that waited a tick for a holder


class EngineStatistics(NamedTuple):
    """Engine-neutral numbers for status pages, metrics and tests."""

    engine: str
    role: str  # "leader", "follower", "candidate", "learner", "witness", "repairing" (its disk)
    epoch: int
    leader: int
    commit_index: int
    first_index: int
    last_index: int
    durable_index: int
    peers: tuple[PeerStatistics, ...]  # empty unless leading
    ignored: dict[str, int]  # reason -> count of events and messages ignored
    role_changes: dict[tuple[str, str], int]  # (role, cause) -> count; see RoleChange
    commit_heard: int  # the leader's commit index, as far as this node has heard
    lease_until_ms: int = 0  # lease expiry on this node's clock; 0: no lease
    membership: MembershipStatistics = NO_MEMBERSHIP
    start_wait_ms: int = 0  # the longest that it still waits after its start, before it takes part
    leases: LeaseStatistics = LeaseStatistics()


class Engine(Protocol):
    """One replica's consensus engine."""

    def step(self, event: Event) -> None:
        """Process one event."""

    def take(self) -> Effects:
        """Return the effects produced since the last call."""

    def is_quiet(self) -> bool:
        """Whether ``take`` would be empty. A hint that saves work; False is always right."""

    def pulses(self) -> list[tuple[int, bytes]]:
        """Encoded signs of life, by peer, that may leave during a long turn. Changes nothing."""

    def is_established(self) -> bool:
        """Whether leadership is established now, after the events since the last ``take``."""

    def leased_index(self, now_ms: int) -> int:
        """The read barrier of reads that came before this clock reading, if a lease gives one.

        Otherwise 0, and the reads need a ``ReadBarrier``. Changes nothing.
        """

    def is_held_back(self) -> bool:
        """Whether this leader should propose no batch for now, to bound what witnesses keep."""

    def encode(self, message: Message) -> bytes:
        """Turn one of this engine's messages into bytes for the wire."""

    def decode(self, data: bytes) -> Message:
        """Turn bytes from the wire into a message.

        Raises:
            RemoteProtocolError: the bytes are not a valid message; nothing happened.
        """

    def snapshot_meta(self, index: int) -> SnapshotMeta:
        """Metadata for a snapshot of the state machine at the applied ``index``."""

    def configuration(self) -> Configuration:
        """The configuration in force."""

    def statistics(self) -> EngineStatistics:
        """Statistics for monitoring, and for the leader's record of marks."""

    def describe(self) -> str:
        """A stable multi-line dump of the state, for traces and failure messages."""
