"""The state of one node's engine, and the primitive operations on it.

The modules beside this one, and each engine's own, hold the rules as functions over this state.
This module has the operations that they share: changing term and role, changing the log, and
handing work to the disk.

Memory is ahead of the disk. ``handed_index`` is how much of the log was submitted to the disk,
``durable_index`` how much the disk has confirmed. Each persistence step records the last index it
makes durable; a truncation lowers that index in all unconfirmed steps, so that a late confirmation
never covers removed entries.

Invariants (all of them checked by ``invariants.py`` after every step of every test):
    * term and vote reach the disk before any message that reveals them (``send``)
    * ``delivered_index <= commit_index <= log.last_index``, ``durable_index <= handed_index``
    * the configuration in force is the latest in the log, committed or not (dissertation §4.1)
"""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable
from dataclasses import dataclass, field
from enum import Enum

from quorate.consensus.engine import (
    NO_LEADER,
    ConfigurationInForce,
    Draw,
    Effects,
    Leadership,
    Message,
    RoleChange,
)
from quorate.consensus.entry import (
    Entry,
    EntryKind,
    Persist,
    Recovered,
    SnapshotChunk,
    SnapshotMeta,
)
from quorate.consensus.log import Log, agrees_with_snapshot
from quorate.consensus.membership import Configuration
from quorate.consensus.progress import Progress
from quorate.consensus.quorum import Quorum
from quorate.consensus.raft.codec import decode_hard_state, encode_hard_state, split_hard_state
from quorate.consensus.raft.configurations import (
    Configurations,
    configuration_at,
    forget_before,
    roll_back,
)
from quorate.consensus.raft.leader_state import ChangeState
from quorate.consensus.raft.lease_restart import may_have_promised
from quorate.consensus.raft.leases import Lease, Promise, lease_ms
from quorate.consensus.raft.messages import Append, ReadReply
from quorate.consensus.settings import EngineSettings
from quorate.errors import CorruptData, InvariantBroken

NEWER_EPOCH = "another node has a newer epoch"
_CAMPAIGN_CAUSES = (
    *("cold start", "connection of the leader closed", "election timeout"),
    *("leadership handed over", NEWER_EPOCH),
)
ROLE_CHANGES = (
    *(("candidate", cause) for cause in _CAMPAIGN_CAUSES),
    *(("leader", cause) for cause in _CAMPAIGN_CAUSES),
    ("follower", "no majority answers"),
    ("follower", NEWER_EPOCH),
    ("follower", "leadership handed over"),
    ("follower", "removed from the cluster"),
)
"""Counted from 0: a counter that appears with its first event hides that event from a rate."""


class Role(Enum):
    """A node's role in its term."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre_candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


@dataclass(slots=True)
class IncomingSnapshot:
    """A partly received snapshot; ``sender`` sent its latest chunk."""

    meta: SnapshotMeta
    identity: bytes
    term: int  # of the latest chunk
    sender: int
    next_offset: int = 0


@dataclass(slots=True)
class Installing:
    """A fully received snapshot being persisted; the log is frozen until it is durable."""

    meta: SnapshotMeta
    sequence: int  # the persistence step that completes it
    discard_log: bool
    sender: int


@dataclass(slots=True)
class Repair:
    """Progress of this node's repair."""

    number: int  # nonce: replies to queries from before the restart do not match
    is_term_known: bool
    heard: set[int] = field(default_factory=set)  # voters that reported their term since start
    ask_at_ms: int = 0
    goal_term: int = 0  # of the leader whose log we must have
    goal_leader: int = 0
    goal_index: int = 0  # up to here


@dataclass(slots=True)
class TransferState:
    """State for transfers that the leader starts on its own.

    Attributes:
        is_resigning: this leader is removed, and leads only until a successor can take over.
        is_resigned: it stops leading in this turn.
        durable_mark: our durable index when it last moved, and when that was.
        preferred: the higher-priority member, and since when it has been eligible.
        declined: voters that did not take over from this leader while its disk was full.
        not_before_ms: earliest time of the next automatic transfer after a failed one.
    """

    is_resigning: bool = False
    is_resigned: bool = False
    durable_mark: tuple[int, int] = (0, 0)
    preferred: tuple[int, int] = (0, 0)
    declined: set[int] = field(default_factory=set)
    not_before_ms: int = 0


class RaftState:
    """Everything one node knows, and the primitive changes."""

    def __init__(
        self,
        *,
        node_id: int,
        configuration: Configuration,
        recovered: Recovered,
        settings: EngineSettings,
        draw: Draw,
        now_ms: int,
    ) -> None:
        assert node_id >= 1, "node ids start at 1"
        self.node_id = node_id
        self.settings = settings
        self.draw = draw
        self.now_ms = now_ms
        self.is_stalled = False  # the last tick came after a long pause of this process
        self.out = Effects()
        self.ignored: dict[str, int] = {}
        self.role_changes = dict.fromkeys(ROLE_CHANGES, 0)

        # Hard state: must be durable before it is revealed.
        self.term = 0
        self.voted_for = 0
        self.hard_suffix = b""  # what an engine stores beside them; opaque here
        self.is_hard_dirty = False  # changed since the last persistence step
        self.hard_sequence = 0  # the step that carries the latest hard state

        # The log and its durability.
        self.log = Log()
        self.commit_index = 0
        self.delivered_index = 0
        self.handed_index = 0
        self.durable_index = 0
        self.sequence = 0
        self.persisted_sequence = 0
        self.unconfirmed: deque[list[int]] = deque()  # [sequence, last index it makes durable]
        self.truncate_from: int | None = None
        self.compact_to: int | None = None
        self.compacted_index = 0  # compaction point on disk; memory may have evicted more
        self.snapshot: SnapshotMeta | None = None  # the newest durable snapshot here
        self.repair: Repair | None = None  # set while the disk is missing acknowledged data
        self.is_repair_done = False  # reported to storage with the next step
        self.is_disk_full = False  # ``space.py``
        self.reject_not_before_ms = 0  # limits rejections while the disk is full

        # Configurations in the log: (index, configuration), the first one is the base.
        self.configurations: Configurations = [(0, configuration)]
        self.quorum = Quorum(configuration)
        self.removed_index = 0  # a committed configuration without us, as others told us
        self.change = ChangeState()

        self._init_elections(now_ms)
        self._init_following()
        self._init_leading()

        # Reads: (0, token) of our own driver, (peer, number) of a follower.
        self.reads_waiting: list[tuple[int, Hashable]] = []
        self.read_rounds: deque[tuple[int, int, list[tuple[int, Hashable]]]] = deque()
        self.reads_unsent: list[Hashable] = []  # to be forwarded at the next take
        self.reads_forwarded: dict[int, tuple[int, list[Hashable]]] = {}  # number -> deadline
        # Random, so that a stale reply from before a restart never matches.
        self.read_number = draw(1 << 62)

        self.announced: Leadership | None = None
        self._recover(recovered)
        self.reset_election_timer()
        is_alone = self.configuration.voters == (node_id,) and not self.configuration.outgoing
        if is_alone:
            self.election_deadline_ms = now_ms  # a sole voter campaigns at once
        if not is_alone or may_have_promised(self, recovered):
            self.promise.give()  # it may have promised before the restart; matters only for leases

    # ---- start ---------------------------------------------------------------------------------

    def _init_elections(self, now_ms: int) -> None:
        """Role, votes and timers."""
        self.role = Role.FOLLOWER
        self.leader = NO_LEADER
        self.is_leader_gone = False  # the leader's connection was closed
        self.heard_leader_ms = now_ms
        self.is_fresh = True  # no leader was heard since start-up
        self.votes: dict[int, bool] = {}
        self.fast_retries_left = 0  # rounds left with short timeouts
        self.fast_retry_ms = 0  # minimum timeout of the next such round
        self.is_campaign_forced = False
        self.campaign_cause = ""  # why this node campaigns
        self.election_timeout_ms = 0
        self.election_deadline_ms = 0
        promised_ms = self.settings.election_timeout_ms if self.settings.lease_reads else 0
        self.promise = Promise(promised_ms, now_ms)

    def _init_following(self) -> None:
        """As a follower: what the leader of this term has shown us."""
        self.verified_index = 0  # our log equals the leader's up to here
        self.leader_commit = 0
        self.acknowledged_index = 0
        self.is_ack_due = False
        self.incoming: IncomingSnapshot | None = None
        self.installing: Installing | None = None
        self.pending_chunk: SnapshotChunk | None = None

    def _init_leading(self) -> None:
        """As a leader: what the members have, and what is due to them."""
        self.progress: dict[int, Progress] = {}
        self.peers: list[Progress] = []
        self.matches: dict[int, int] = {}  # node -> durable index, own included
        self.actives: dict[int, int] = {}  # node -> when it last answered
        self.rounds: dict[int, int] = {}  # node -> latest heartbeat round it echoed
        self.shared_append: tuple[Append, int] | None = None  # of this turn, with its size
        self.round = 0  # never reused while this process lives
        self.is_heartbeat_due = False
        self.is_announce_due = False
        self.heartbeat_deadline_ms = 0
        self.term_start_index = 0
        self.is_term_committed = False
        self.transfer_target = 0
        self.transfer_deadline_ms = 0
        self.is_transfer_sent = False
        settings = self.settings
        self.lease = Lease(
            lease_ms(settings.election_timeout_ms, settings.clock_drift_percent)
            if settings.lease_reads
            else 0
        )
        self.promised: dict[int, int] = {}  # node -> latest round it echoed with a promise
        self.transfer = TransferState()
        self.snapshots_waiting: dict[int, None] = {}  # members whose next chunk is throttled
        self.snapshot_budget_millibytes = self.settings.snapshot_send_bytes_per_second * 100
        self.snapshot_budget_ms = self.now_ms

    def _recover(self, recovered: Recovered) -> None:
        """Load the recovered state; a snapshot's index is committed and applied."""
        if recovered.hard_state is not None:
            head, self.hard_suffix = split_hard_state(recovered.hard_state)
            decoded = decode_hard_state(head)
            if decoded is None:
                raise CorruptData("hard state", 0, "not a term and vote; rebuild this node")
            self.term, self.voted_for = decoded
        entries = recovered.entries
        meta = recovered.snapshot
        if meta is not None:
            self.snapshot = meta
            if meta.epoch > self.term:
                # A snapshot of applied entries can be durable before our own log and term are. A
                # vote of that term would have been on disk before another node learned of it.
                self.set_vote(meta.epoch, 0)
            base = self.configurations
            base[0] = (meta.index, Configuration.decode(meta.configuration))
            self.commit_index = self.delivered_index = meta.index
            if not agrees_with_snapshot(entries, meta):
                entries = []  # stopped between storing a snapshot and dropping what it replaces
            if not entries or entries[0].index == meta.index + 1:
                self.log.reset(meta.index, meta.epoch)
            elif entries[0].index > 1:
                # The epoch before the first entry is not known: let that entry be the base.
                self.log.reset(entries[0].index, entries[0].epoch)
                entries = entries[1:]
        for entry in entries:
            if entry.index != self.log.last_index + 1 or entry.epoch < self.log.last_epoch:
                reason = f"entry {entry.index} after {self.log.last_index}; rebuild this node"
                raise CorruptData("log", 0, reason)
            self.log.append(entry)
            if entry.kind == EntryKind.CONFIGURATION and entry.index > self.commit_index:
                self.configurations.append((entry.index, Configuration.decode(entry.payload)))
        if recovered.damage is not None and self.log.last_epoch > self.term:
            assert not recovered.damage.is_hard_state_known, "a known term is as high as the log's"
            self.set_vote(self.log.last_epoch, 0)
        if self.log.last_epoch > self.term:
            reason = f"term {self.term} below the log's last epoch {self.log.last_epoch}"
            raise CorruptData("hard state", 0, reason + "; a vote may be lost, rebuild this node")
        if (partial := recovered.partial) is not None:
            self.incoming = IncomingSnapshot(
                partial.meta, partial.identity, self.term, NO_LEADER, partial.size_bytes
            )
        self.quorum = Quorum(self.configurations[-1][1])
        self.handed_index = self.durable_index = self.log.last_index
        self.compacted_index = self.log.base_index
        assert self.commit_index <= self.log.last_index, "a snapshot beyond the log"

    # ---- queries -------------------------------------------------------------------------------

    @property
    def configuration(self) -> Configuration:
        """The configuration in force: the latest in the log."""
        return self.configurations[-1][1]

    def configuration_at(self, index: int) -> Configuration:
        """The configuration in force at ``index``."""
        return configuration_at(self.configurations, index)[1]

    @property
    def is_hard_durable(self) -> bool:
        """Whether term and vote as they are now are on disk."""
        return not self.is_hard_dirty and self.persisted_sequence >= self.hard_sequence

    @property
    def is_established(self) -> bool:
        """Whether this node leads and accepts proposals."""
        return self.role is Role.LEADER and self.is_term_committed and not self.transfer_target

    @property
    def is_handed_over(self) -> bool:
        """Whether this leader has told the target of its transfer to campaign."""
        return self.transfer_target != 0 and self.is_transfer_sent

    @property
    def is_told_removed(self) -> bool:
        """Whether a peer reported a later committed configuration that excludes us."""
        return self.removed_index > self.configurations[-1][0]

    def ignore(self, reason: str) -> None:
        """Count an event or message that has no effect; the reasons show up in statistics."""
        self.ignored[reason] = self.ignored.get(reason, 0) + 1

    def note_role(self, role: str, cause: str) -> None:
        """Count and report a role change with its cause."""
        self.role_changes[role, cause] = self.role_changes.get((role, cause), 0) + 1
        self.out.role_changes.append(RoleChange(role, self.term, cause))

    # ---- messages ------------------------------------------------------------------------------

    def send(self, to: int, message: Message) -> None:
        """Send, but never before the term and vote that the message reveals are durable."""
        if self.is_hard_dirty or self.persisted_sequence < self.hard_sequence:
            self.out.messages_after_persist.append((to, message))
        else:
            self.out.messages.append((to, message))

    # ---- terms and roles -----------------------------------------------------------------------

    def reset_election_timer(self) -> None:
        """Restart the timer with a new random timeout, by default in [T, 2T) (§5.2)."""
        timeout = self.settings.election_timeout_ms
        spread = self.settings.election_timeout_spread_ms
        if spread is None:
            spread = timeout
        self.election_timeout_ms = timeout + (self.draw(spread) if spread else 0)
        self.election_deadline_ms = self.now_ms + self.election_timeout_ms

    def set_vote(self, term: int, voted_for: int) -> None:
        """Change term and vote together: they are one value on disk."""
        assert term >= self.term, "terms never fall"
        if term == self.term:
            assert self.voted_for in (0, voted_for), "one vote per term"
        self.term = term
        self.voted_for = voted_for
        self.is_hard_dirty = True

    def set_leader(self, leader: int) -> None:
        """Note who leads; reads that were on their way to another leader fail."""
        if leader == self.leader:
            return
        self.leader = leader
        self.is_leader_gone = False
        self.fail_forwarded_reads()

    def become_follower(self, term: int, leader: int, cause: str = NEWER_EPOCH) -> None:
        """Become a follower because of a newer term, a live leader, or a lost majority.

        Only a current leader, a granted vote or a campaign may reset the election timer, so it
        keeps running; a deposed leader had none and starts one. ``cause`` is why a leader stepped
        down.
        """
        assert term >= self.term, "terms never fall"
        was_leader = self.role is Role.LEADER
        if was_leader and self.is_handed_over and term > self.term:
            cause = "leadership handed over"
        if term > self.term:
            self.set_vote(term, 0)
            self.reset_follower_state()
            self.fail_forwarded_reads()
            self.is_leader_gone = False
        self.role = Role.FOLLOWER
        self.votes.clear()
        self.is_campaign_forced = False
        self.set_leader(leader)
        if was_leader:
            self.note_role("follower", cause)
            self._drop_leadership()

    def reset_follower_state(self) -> None:
        """Reset the replication state learned from the previous term's leader."""
        self.verified_index = 0
        self.leader_commit = 0
        self.acknowledged_index = 0
        self.is_ack_due = False

    def _drop_leadership(self) -> None:
        self.out.membership += self.change.lost()
        self.change = ChangeState()
        self.progress.clear()
        self.peers.clear()
        self.matches.clear()
        self.actives.clear()
        self.rounds.clear()
        self.promised.clear()
        self.lease.begin_term()
        self.is_heartbeat_due = False
        self.is_announce_due = False
        self.is_term_committed = False
        self.transfer_target = 0
        self.transfer = TransferState()
        self.snapshots_waiting.clear()
        waiting = self.reads_waiting
        for _, _, readers in self.read_rounds:
            waiting.extend(readers)
        self.reads_waiting = []
        self.read_rounds.clear()
        for reader in waiting:
            self.fail_read(reader)
        self.reset_election_timer()

    # ---- reads that fail -----------------------------------------------------------------------

    def fail_read(self, reader: tuple[int, Hashable]) -> None:
        """Tell a waiting reader to ask again."""
        peer, token = reader
        if peer:
            assert isinstance(token, int), "a follower's reads are numbered"
            self.send(peer, ReadReply(self.term, token, 0))
        else:
            self.out.barriers_failed.append(token)

    def fail_forwarded_reads(self) -> None:
        """The leader we asked is not our leader any more: the driver asks again."""
        failed = self.out.barriers_failed
        failed.extend(self.reads_unsent)
        self.reads_unsent.clear()
        for _, tokens in self.reads_forwarded.values():
            failed.extend(tokens)
        self.reads_forwarded.clear()

    # ---- the log -------------------------------------------------------------------------------

    def append_entry(self, entry: Entry) -> None:
        """Add one entry at the end of the log in memory; ``take`` hands it to the disk."""
        self.log.append(entry)
        if entry.kind == EntryKind.CONFIGURATION:
            self._adopt(entry.index, Configuration.decode(entry.payload))

    def truncate(self, index: int) -> None:
        """Remove a conflicting suffix: from the log, and from what the disk may confirm."""
        if index <= self.commit_index:
            raise InvariantBroken(
                f"node {self.node_id} would truncate at {index}, below its commit index "
                f"{self.commit_index} in term {self.term}"
            )
        self.log.truncate_from(index)
        end = index - 1
        if self.handed_index > end:
            self.handed_index = end
            before = self.truncate_from
            self.truncate_from = index if before is None else min(before, index)
        self.durable_index = min(self.durable_index, end)
        for step in self.unconfirmed:
            step[1] = min(step[1], end)
        if roll_back(self.configurations, end):
            self._act_on_configuration()

    def _adopt(self, index: int, configuration: Configuration) -> None:
        """The latest configuration in the log counts, committed or not."""
        assert index > self.configurations[-1][0], "configurations come in log order"
        self.configurations.append((index, configuration))
        self._act_on_configuration()

    def restart_configurations(self, meta: SnapshotMeta) -> None:
        """A snapshot replaces the log, and with it all configurations that it held (§7)."""
        self.configurations[:] = [(meta.index, Configuration.decode(meta.configuration))]
        self._act_on_configuration()

    def _act_on_configuration(self) -> None:
        """Switch quorums to the latest configuration and notify the driver."""
        index, configuration = self.configurations[-1]
        if configuration != self.quorum.configuration:
            self.out.configuration = ConfigurationInForce(index, configuration)
        self.quorum = Quorum(configuration)
        self.lease.drop()  # it was given by another quorum

    def compact(self, to: int) -> None:
        """Discard the log up to ``to``, which a durable snapshot covers."""
        assert to <= self.delivered_index, "only what was delivered may be forgotten"
        self.log.compact(to)
        if to > self.compacted_index:
            self.compacted_index = self.compact_to = to
            forget_before(self.configurations, to)

    # ---- effects -------------------------------------------------------------------------------

    def hand_to_disk(self) -> None:
        """Gather what changed since the last turn into one step of persistence."""
        last = self.log.last_index
        handed = self.handed_index
        if (
            last == handed
            and not self.is_hard_dirty
            and self.truncate_from is None
            and self.pending_chunk is None
            and self.compact_to is None
            and not self.is_repair_done
        ):
            return
        self.sequence += 1
        entries = self.log.since(handed + 1) if last > handed else []
        persist = Persist(self.sequence, entries=entries)
        self.handed_index += len(entries)
        if self.is_hard_dirty:
            persist.hard_state = encode_hard_state(self.term, self.voted_for) + self.hard_suffix
            self.is_hard_dirty = False
            self.hard_sequence = self.sequence
        persist.truncate_from = self.truncate_from
        persist.chunk = self.pending_chunk
        persist.compact_to = self.compact_to
        persist.is_repaired = self.is_repair_done
        self.truncate_from = self.pending_chunk = self.compact_to = None
        self.is_repair_done = False
        self.unconfirmed.append([self.sequence, last])
        self.out.persist = persist

    def confirm_hard_state(self, sequence: int) -> bool:
        """Note a hard state written ahead of its step; return whether ours became durable by it."""
        assert sequence <= self.sequence, "confirmed a step that was never handed out"
        if self.is_hard_durable:
            return False
        if self.is_hard_dirty or sequence < self.hard_sequence:
            self.ignore("an older hard state became durable ahead of its step")
            return False
        self.hard_sequence = self.persisted_sequence  # as if a step that is durable had carried it
        return True

    def deliver(self) -> None:
        """Deliver newly committed entries, in order, each once."""
        delivered = self.delivered_index
        if self.commit_index > delivered:
            self.out.committed = self.log.between(delivered + 1, self.commit_index)
            self.delivered_index = self.commit_index

    def announce(self) -> None:
        """Tell the driver who leads, when that changed."""
        established = self.is_established
        told = self.announced
        if (
            told is None
            or told.established != established
            or told.leader != self.leader
            or told.epoch != self.term
        ):
            self.announced = self.out.leadership = Leadership(self.term, self.leader, established)
