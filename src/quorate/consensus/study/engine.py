"""The frame of an engine for study: events, the leader oracle, and adopting a history.

Multi-Paxos and ZAB supply the rules of their papers as the abstract methods below. Everything that
the papers leave open is here or in ``raft/``: timers, flow control, snapshots, reads and repair.

    FOLLOWER --timeout--> PRE_CANDIDATE --a majority would follow--> CANDIDATE
    CANDIDATE --a majority promised, and the history to continue is on our disk--> LEADER

The oracle is a canvass, like Raft's pre-vote: it changes nothing, and a node that hears a leader
does not answer it. Safety never depends on it. Membership is fixed.

Invariants:
    * an epoch is on the candidate's disk before another node learns of it
    * a candidate changes its log only after a majority has promised
    * a node whose disk lost data promises nothing until it is repaired (Paxos Made Live §5.1)
    * the promise of a node in doubt counts only if all voters have answered (``raft/doubt.py``)
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection
from typing import Any, ClassVar, NamedTuple

from quorate.consensus import engine as events
from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import NO_LEADER, Draw, Effects, EngineStatistics, Event, Message
from quorate.consensus.entry import Entry, EntryKind, Recovered, SnapshotMeta
from quorate.consensus.member_change import fixed_membership
from quorate.consensus.progress import DISK, PROBE, SNAPSHOT
from quorate.consensus.quorum import VoteResult
from quorate.consensus.raft import (
    doubt,
    follower,
    leases,
    log_paging,
    reads,
    repair,
    sending,
    snapshots,
    space,
    status,
    timers,
    transfer,
)
from quorate.consensus.raft import messages as raft
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState, Role
from quorate.consensus.settings import EngineSettings
from quorate.consensus.study.codec import pack_numbers, unpack_numbers
from quorate.consensus.study.history import History
from quorate.consensus.study.messages import Abstain, Canvass, Fetch, Fetched
from quorate.errors import SettingsError


class Adoption(NamedTuple):
    """The log that a candidate must continue: that of ``source``, up to ``last_index``."""

    source: int
    history: History
    last_index: int


class StudyEngine(ABC):
    """One node's engine, behind the Engine interface."""

    name: ClassVar[str]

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
        self.state = state = RaftState(
            node_id=node_id,
            configuration=configuration,
            recovered=recovered,
            settings=settings,
            draw=draw,
            now_ms=now_ms,
        )
        if state.configuration.witnesses:
            raise SettingsError(
                f"the {self.name} engine cannot have witnesses, because a new leader fetches "
                "entries from its voters; use the raft engine"
            )
        self.canvass_number = draw(1 << 32)  # random: answers from before a restart do not match
        self.supporters: dict[int, int] = {}  # node -> its epoch
        self.reports: dict[int, Message] = {}  # node -> its promise to this candidate
        self.adoption: Adoption | None = None
        self.ask_at_ms = 0
        self.load(unpack_numbers(state.hard_suffix.partition(b"\0")[2]))
        self.update_hard_state()
        if recovered.damage is not None:
            repair.begin(state, recovered.damage)

    # ---- what a protocol supplies --------------------------------------------------------------

    @abstractmethod
    def load(self, saved: tuple[int, ...]) -> None:
        """Set up the protocol's state from what ``to_save`` returned; empty on a new disk."""

    @abstractmethod
    def to_save(self) -> list[int]:
        """The protocol's durable state, apart from the promised epoch and the log."""

    @abstractmethod
    def receive(self, sender: int, message: Message) -> None:
        """Handle one of the protocol's own messages, of any epoch."""

    @abstractmethod
    def support(self, number: int) -> Message:
        """The answer to a canvass."""

    @abstractmethod
    def next_epoch(self, highest: int) -> int:
        """The epoch to campaign in, given the highest one that supporters have promised."""

    @abstractmethod
    def request(self) -> Message:
        """A candidate's request for promises."""

    @abstractmethod
    def report(self) -> Message:
        """This node's promise, with what it has accepted."""

    @abstractmethod
    def select(self) -> Adoption | None:
        """Choose the log to continue from a majority of ``reports``; None to give up."""

    @abstractmethod
    def on_adopted(self) -> None:
        """The selected log is on our disk. Called after each write until ``become_leader``."""

    @abstractmethod
    def on_durable(self) -> None:
        """A write is durable."""

    @abstractmethod
    def acknowledgement(self) -> Message:
        """What a follower tells its leader about the entries on its disk."""

    @abstractmethod
    def carry(self, peer: int, append: raft.Append) -> Message:
        """The message that takes these entries to a member."""

    @abstractmethod
    def commit_notice(self, commit_index: int) -> Message:
        """The message that tells a member what is committed."""

    @abstractmethod
    def encode(self, message: Message) -> bytes:
        """Turn one of this engine's messages into bytes for the wire."""

    @abstractmethod
    def decode(self, data: bytes) -> Message:
        """Turn bytes from the wire into a message, or raise RemoteProtocolError."""

    @abstractmethod
    def describe_promises(self) -> str:
        """The durable state in the terms of the paper."""

    # ---- events --------------------------------------------------------------------------------

    def step(self, event: Event) -> None:  # noqa: C901 - one case per event
        """Process one event."""
        state = self.state
        leading = state.leading
        match event:
            case events.Received():
                self._on_received(event.sender, event.message)
            case events.Tick():
                self._on_tick(event.now_ms)
            case events.Persisted():
                self._on_persisted(event.sequence)
            case events.Propose() if state.is_established and not state.disk.is_full:
                self.propose(event.payload)
            case events.Propose():
                state.ignore("proposal without established leadership or disk space")
            case events.HardStatePersisted():
                state.confirm_hard_state(event.sequence)  # requests are repeated, so answers are
            case events.ReadBarrier():
                reads.on_read_barrier(state, event.token)
            case events.Clock():
                leases.on_clock(state, event.now_ms, is_for_followers=False)
            case events.AllowLeases():
                state.may_ask_for_leases = state.settings.lease_reads
            case events.PeerOpened():
                self._on_peer_opened(event.peer)
            case events.PeerClosed():
                transfer.on_peer_closed(state, event.peer)
                if not leading and event.peer == state.leader:
                    state.timer.is_leader_gone = True
                    timers.begin_fast_retries(state, "connection of the leader closed")
            case events.TransferLeadership():
                transfer.on_transfer(state, event.to)
            case events.ChangeMembership():
                reason = fixed_membership(self.name)
                refused = events.ChangeOutcome.REFUSED
                state.out.membership += (events.MembershipAnswer(event.token, refused, 0, reason),)
            case events.DiskSpace():
                space.on_disk_space(state, is_full=event.is_full)
            case events.SnapshotSaved():
                snapshots.on_saved(state, event)
            case events.SnapshotRead():
                snapshots.on_read(state, event)
            case events.LogRead():
                sending.on_log_read(state, event)

    def _on_tick(self, now_ms: int) -> None:
        state = self.state
        if not timers.advance(state, now_ms):
            return
        if state.leading is not None:
            self.on_leader_tick(state.leading)
            return
        reads.on_tick(state)
        if state.repair is not None:
            repair.on_tick(state)
        elif state.doubt is not None:
            doubt.on_tick(state)
        if now_ms >= state.timer.deadline_ms and not state.is_stalled:
            if timers.on_timeout(state, may_campaign=self._may_campaign()):
                self.canvass()
        elif state.role is not Role.FOLLOWER and now_ms >= self.ask_at_ms:
            self._ask(state.configuration.voters)

    def on_leader_tick(self, leading: LeaderState) -> None:
        """Run the leader's timers."""
        state = self.state
        sending.schedule_heartbeat(state, leading)
        transfer.on_tick(state, leading)
        snapshots.refill_budget(state, leading)
        sending.serve_waiting(state, leading)
        if not state.is_stalled:
            sending.check_quorum(state, leading)

    def _on_persisted(self, sequence: int) -> None:
        state = self.state
        state.disk.confirm(sequence)
        if state.installing is not None:
            snapshots.on_durable(state)
        follower.on_durable(state)
        self.on_durable()
        if state.role is Role.CANDIDATE:
            self._advance_campaign()

    def _on_peer_opened(self, peer: int) -> None:
        state, leading = self.state, self.state.leading
        state.unlinked.discard(peer)
        if leading is not None:
            sending.on_peer_opened(state, leading, peer)
        elif peer == state.leader:
            state.fail_forwarded_reads()  # they may be lost with the old connection
        elif state.role is not Role.FOLLOWER:
            self._ask([peer])
        elif state.timer.is_fresh:
            timers.begin_fast_retries(state, "cold start")

    # ---- messages ------------------------------------------------------------------------------

    def _on_received(self, sender: int, message: Message) -> None:
        state = self.state
        if sender == state.node_id or sender not in state.configuration.members:
            state.ignore("message from ourselves or from a non-member")
        elif isinstance(message, raft.RepairQuery) and message.term < state.term:
            repair.on_query(state, sender, message)
        elif hasattr(message, "term"):
            is_request = isinstance(message, _REQUESTS)
            if self.is_current(message.term, tell=sender if is_request else 0):
                self._on_raft_message(sender, message)
        elif isinstance(message, Canvass):
            self._on_canvass(sender, message)
        elif isinstance(message, Abstain):
            self._on_abstain(sender, message)
        elif isinstance(message, Fetch):
            self._on_fetch(sender, message)
        elif isinstance(message, Fetched):
            self._on_fetched(message)
        else:
            self.receive(sender, message)

    def is_current(self, epoch: int, *, tell: int = 0) -> bool:
        """Promise a newer epoch; refuse an older one, and ``tell`` its sender ours."""
        state = self.state
        if epoch < state.term:
            self.refuse(tell)
        elif epoch > state.term:
            timers.adopt_epoch(state, epoch)
        return epoch == state.term

    def refuse(self, sender: int) -> None:
        """Drop a message of an older epoch; tell ``sender``, unless 0, so that it gives up."""
        self.state.ignore("older epoch")
        if sender:
            self.state.send(sender, raft.TermNotice(self.state.term))

    def _on_raft_message(self, sender: int, message: Message) -> None:
        state = self.state
        if isinstance(message, raft.TimeoutNow):
            if sender == state.leader and self._may_campaign() and not state.disk.is_full:
                state.timer.cause = "leadership handed over"
                state.note_role("candidate", state.timer.cause)
                self.campaign(state.term, is_forced=True)
        elif isinstance(message, raft.InstallReply):
            if message.is_done:
                self.note_progress(sender, message.index)
            elif (peer := sending.mark_active(state, sender)) and (leading := state.leading):
                snapshots.stored_up_to(state, leading, peer, message.index, message.next_offset)
        elif not isinstance(message, raft.TermNotice):
            _ON_RAFT_MESSAGE[type(message)](state, sender, message)

    # ---- the leader oracle ---------------------------------------------------------------------

    def _may_campaign(self) -> bool:
        state = self.state
        is_whole = state.installing is None and state.repair is None
        return is_whole and state.configuration.may_lead(state.node_id)

    def may_follow(self, candidate: int, *, is_forced: bool = False) -> bool:
        """Whether this node may support a candidate; ``is_forced``: the leader appointed it."""
        state = self.state
        if state.repair is not None:
            state.ignore("vote refused: the disk lost something")
            state.send(candidate, Abstain(state.log.last_index, state.log.last_epoch))
        elif not is_forced and state.promise.is_kept(state.now_ms):
            state.ignore("vote refused: a lease may run")
        elif not is_forced and timers.has_live_leader(state, candidate):
            state.ignore("vote refused: leader is alive")
        else:
            return True
        return False

    def canvass(self) -> None:
        """Ask whether a majority would follow this node."""
        state = self.state
        if state.role is Role.FOLLOWER:
            state.note_role("candidate", state.timer.cause)
        state.role = Role.PRE_CANDIDATE
        state.set_leader(NO_LEADER)
        timers.arm_retry(state)
        self.canvass_number += 1
        self.supporters = {}
        self._ask(state.configuration.voters)
        self.on_support(state.node_id, state.term, self.canvass_number)

    def _ask(self, nodes: Collection[int]) -> None:
        """Send this round's request to the voters among ``nodes`` that have not answered it."""
        state, log = self.state, self.state.log
        if state.role is Role.CANDIDATE:
            request, answered = self.request(), self.reports
        else:
            request = Canvass(state.term, self.canvass_number, log.last_index, log.last_epoch)
            answered = self.supporters
        self.ask_at_ms = state.now_ms + state.settings.heartbeat_ms
        for node in state.configuration.voters:
            if node in nodes and node != state.node_id and node not in answered:
                state.send(node, request)

    def _on_canvass(self, sender: int, message: Canvass) -> None:
        state, log = self.state, self.state.log
        if not self.may_follow(sender):
            return
        end = (message.last_epoch, message.last_index)
        if end < (log.epoch_at(state.commit_index) or 0, state.commit_index):
            # It could lead, but only after fetching what may already be compacted.
            state.ignore("vote refused: the candidate lacks committed entries")
            has_given_up = sender == state.voted_for and state.role is Role.FOLLOWER
            if has_given_up and state.timer.fast_retries_left:
                timers.arm_retry(state)  # our promise to it has postponed them by a whole timeout
            return
        state.send(sender, self.support(message.number))
        is_better = (*end, -sender) > (log.last_epoch, log.last_index, -state.node_id)
        if is_better and state.role is Role.PRE_CANDIDATE and state.timer.fast_retries_left:
            state.become_follower(state.term, NO_LEADER)  # avoids a duel
            timers.arm_retry(state)

    def on_support(self, sender: int, epoch: int, number: int) -> None:
        """Count an answer to our canvass."""
        if self.state.role is not Role.PRE_CANDIDATE or number != self.canvass_number:
            return
        self.supporters[sender] = epoch
        if self.is_majority(self.supporters):
            self.campaign(max(self.supporters.values()), is_forced=False)

    def is_majority(self, nodes: Collection[int]) -> bool:
        """Whether these nodes include a majority of the voters."""
        return self.state.quorum.vote_result(dict.fromkeys(nodes, True)) is VoteResult.WON

    # ---- from candidate to leader --------------------------------------------------------------

    def campaign(self, highest: int, *, is_forced: bool) -> None:
        """Promise a new epoch to ourselves and, once that is durable, ask the others."""
        state = self.state
        state.become_candidate(self.next_epoch(highest), is_forced=is_forced)
        timers.arm_retry(state)
        self.reports, self.adoption = {}, None
        self._ask(state.configuration.voters)

    def promise(self, candidate: int, epoch: int) -> None:
        """Promise ``epoch`` and report what we have accepted, once the promise is durable."""
        state = self.state
        if epoch > state.term:
            state.become_follower(epoch, NO_LEADER)
        if not state.voted_for:
            state.set_vote(epoch, candidate)
        state.reset_election_timer()
        report = self.report()
        report.is_in_doubt = state.doubt is not None
        state.send(candidate, report)

    def on_report(self, sender: int, report: Message) -> None:
        """Count a promise for the current epoch."""
        if self.state.role is Role.CANDIDATE:
            self.reports[sender] = report
            if report.is_in_doubt:
                self.state.campaign.in_doubt.add(sender)
            self._advance_campaign()

    def _on_abstain(self, sender: int, message: Abstain) -> None:
        log = self.state.log
        is_better = (message.last_epoch, message.last_index) > (log.last_epoch, log.last_index)
        if self.state.role is Role.CANDIDATE and not is_better:
            self.state.campaign.in_doubt.add(sender)
            self._advance_campaign()

    def _advance_campaign(self) -> None:
        state = self.state
        if not state.disk.is_hard_durable:
            return
        if self.adoption is None:
            promised = dict.fromkeys([state.node_id, *self.reports], True)
            if state.doubt is not None:
                state.campaign.in_doubt.add(state.node_id)
            if not self.is_majority(promised) or not doubt.is_decisive(state, promised):
                return
            self.reports[state.node_id] = self.report()
            self.adoption = self.select()
            if self.adoption is None:
                state.ignore("campaign given up: the entries that we lack are compacted")
                state.become_follower(state.term, NO_LEADER)
                return
            self._continue_adoption(self.adoption)
        is_complete = self.shared_with(self.adoption.history) >= self.adoption.last_index
        if is_complete and state.disk.persisted_sequence >= self.log_sequence():
            self.on_adopted()

    def shared_with(self, history: History) -> int:
        """The last index up to which our log needs nothing from this history."""
        return max(self.state.commit_index, history.shared_with(self.state.log))

    def _continue_adoption(self, adoption: Adoption) -> None:
        """Ask for the next missing entries; with none missing, drop ours that go beyond."""
        state = self.state
        state.reset_election_timer()  # a lost Fetch is not repeated: the next campaign resumes
        shared = self.shared_with(adoption.history)
        if shared < adoption.last_index:
            state.send(adoption.source, Fetch(state.term, shared + 1, adoption.last_index))
        elif state.log.last_index > adoption.last_index:
            self.adopt(adoption.last_index, [])

    def _on_fetch(self, sender: int, message: Fetch) -> None:
        state, previous = self.state, message.first - 1
        epoch = state.log.epoch_at(previous)
        if not self.is_current(message.epoch, tell=sender) or epoch is None:
            return
        entries, _ = state.log.slice(message.first, state.settings.append_bytes_max)
        wanted = [entry for entry in entries if entry.index <= message.last]
        state.reset_election_timer()
        state.send(sender, Fetched(state.term, previous, epoch, state.commit_index, wanted))

    def _on_fetched(self, message: Fetched) -> None:
        state, adoption, entries = self.state, self.adoption, message.entries
        if (
            not self.is_current(message.epoch)
            or state.role is not Role.CANDIDATE
            or adoption is None
            or message.prev_index != self.shared_with(adoption.history)
            or not entries
            or adoption.history.epoch_at(entries[-1].index) != entries[-1].epoch
        ):
            state.ignore("fetched entries that are not awaited")
        elif not state.disk.is_full or space.storable_count(state, entries) == len(entries):
            self.adopt(message.prev_index, entries)
            self._continue_adoption(adoption)

    def adopt(self, index: int, entries: list[Entry]) -> None:
        """Replace what follows ``index`` in a candidate's log."""
        if self.state.log.last_index > index:
            self.state.truncate(index + 1)
        for entry in entries:
            self.state.append_entry(entry)

    def become_leader(self) -> None:
        """Begin to send our log to the members."""
        state = self.state
        leading = state.become_leader()
        for node in state.configuration.members:
            if node != state.node_id:
                sending.add_member(state, leading, node, state.log.last_index + 1)
        leading.matches[state.node_id] = 0
        if state.log.last_index == 0:  # a log begins with the members
            self.append(EntryKind.CONFIGURATION, state.configuration.encode())

    # ---- leading -------------------------------------------------------------------------------

    @property
    def leading(self) -> LeaderState:
        """The leader's state, for the rules that only a leader runs."""
        assert self.state.leading is not None, "this node does not lead"
        return self.state.leading

    def propose(self, payload: bytes) -> None:
        """Broadcast a batch; leadership is established."""
        self.append(EntryKind.BATCH, payload)

    def append(self, kind: EntryKind, payload: bytes = b"") -> None:
        """Add an entry of our epoch to the log; ``take`` sends and stores it."""
        state = self.state
        state.append_entry(Entry(state.log.last_index + 1, state.term, kind, payload))

    def note_progress(self, sender: int, match: int) -> bool:
        """Flow control: a member has stored our log up to ``match``. False if that cannot be."""
        state = self.state
        leading, peer = state.leading, sending.mark_active(state, sender)
        if leading is None or peer is None or match > state.log.last_index:
            return False
        if peer.acknowledged(match) and peer.state is DISK:
            log_paging.on_acknowledged(state, leading, peer)
        is_installed = peer.state is SNAPSHOT and match >= state.compacted_index
        if is_installed or (peer.state is PROBE and match >= peer.next_index - 1):
            peer.become_replicate()
        if leading.transfer.target == sender:
            transfer.transfer_if_ready(state, leading)
        return True

    def count(self, node: int, match: int) -> None:
        """A node has accepted our log up to ``match`` in our epoch; commit what a majority has."""
        state, leading = self.state, self.leading
        leading.matches[node] = max(leading.matches[node], match)
        index = state.quorum.committed(leading.matches)
        state.commit_index = max(state.commit_index, index)
        leading.is_term_committed |= index >= leading.term_start_index

    # ---- the disk ------------------------------------------------------------------------------

    def update_hard_state(self) -> None:
        """Make ``to_save`` part of the next hard state that is written."""
        self.state.hard_suffix = self.name.encode() + b"\0" + pack_numbers(self.to_save())

    def save(self) -> None:
        """Write the hard state in this turn; until it is durable, ``send`` holds messages back."""
        self.update_hard_state()
        self.state.disk.is_hard_dirty = True

    def log_sequence(self) -> int:
        """The persistence step after which the disk holds the log as it is now."""
        state = self.state
        is_changed = (
            state.disk.submitted_index < state.log.last_index
            or state.disk.truncate_from is not None
        )
        return state.disk.sequence + is_changed

    # ---- effects -------------------------------------------------------------------------------

    def take(self) -> Effects:
        """Return the effects produced since the last call."""
        state, leading = self.state, self.state.leading
        if leading is not None:
            sending.flush(state, leading)
        else:
            if state.repair is not None:
                repair.advance(state)
            if state.following.is_ack_due and state.leader != NO_LEADER:
                ack = self.acknowledgement()
                state.following.acknowledged_index = ack.match_index
                state.send(state.leader, ack)
            state.following.is_ack_due = False
            reads.forward(state)
        state.submit_to_disk()
        state.deliver()
        state.announce()
        out, state.out = state.out, Effects()
        for position, (peer, message) in enumerate(out.messages):
            if isinstance(message, raft.Append):
                out.messages[position] = (peer, self.carry(peer, message))
            elif isinstance(message, raft.Heartbeat) and not message.round:
                out.messages[position] = (peer, self.commit_notice(message.commit_index))
        return out

    def is_quiet(self) -> bool:
        """False, which is always right."""
        return False

    def pulses(self) -> list[tuple[int, bytes]]:
        """None: these engines are silent during a long turn."""
        return []

    def is_established(self) -> bool:
        """Whether leadership is established now, after the events since the last ``take``."""
        return self.state.is_established

    def leased_index(self, now_ms: int) -> int:
        """The read barrier that the master's lease gives without a message; changes nothing."""
        return leases.leased_index(self.state, now_ms)

    def is_held_back(self) -> bool:
        """Never, since these engines have no witnesses."""
        return False

    def snapshot_meta(self, index: int) -> SnapshotMeta:
        """Metadata for a snapshot of the state machine at the applied ``index``."""
        return snapshots.meta_at(self.state, index)

    def configuration(self) -> Configuration:
        """The members."""
        return self.state.configuration

    def statistics(self) -> EngineStatistics:
        """Statistics for monitoring; never used for a decision."""
        state = self.state
        index, configuration = state.configurations[-1]
        standing = configuration.role(state.node_id)
        members = events.MembershipStatistics(
            index, index <= state.commit_index, standing, "", (), ""
        )
        return status.statistics(state, self.name, members)

    def unlike_raft(self) -> list[str]:
        """How this leader's recovery differed from an election in Raft; never used for a decision.

        Raft elects the node whose log ends in the latest epoch and index, and keeps that log whole.
        """
        assert self.adoption is not None
        ends = {node: report.history.ends[-1][::-1] for node, report in self.reports.items()}
        _, history, last_index = self.adoption
        latest = max(ends.values())
        differences = {
            "behind": ends[self.state.node_id] < latest,
            "older log": (history.epoch_at(last_index) or 0, last_index) < latest,
        }
        return [name for name, is_so in differences.items() if is_so]

    def describe(self) -> str:
        """A stable multi-line dump of the state, for traces and failure messages."""
        state = self.state
        head = (
            f"n{state.node_id} {state.role.value} {self.describe_promises()} "
            f"commit={state.commit_index} durable={state.disk.durable_index}"
        )
        peers = state.leading.peers if state.leading else []
        lines = [f"  n{peer.node_id} {peer.describe()}" for peer in peers]
        return "\n".join([head, f"  log {state.log.describe()}", *lines])


_REQUESTS = (raft.Heartbeat, raft.InstallChunk, raft.ReadRequest)

_ON_RAFT_MESSAGE: dict[type[Any], Callable[[RaftState, int, Any], None]] = {
    raft.AppendRejected: sending.on_append_rejected,
    raft.Heartbeat: follower.on_heartbeat,
    raft.HeartbeatReply: sending.on_heartbeat_reply,
    raft.LeasePromise: sending.on_lease_promise,
    raft.PromiseRequest: leases.on_promise_request,
    raft.Promised: leases.on_promised,
    raft.ReadRequest: reads.on_read_request,
    raft.ReadReply: reads.on_read_reply,
    raft.InstallChunk: snapshots.on_chunk,
    raft.RepairQuery: repair.on_query,
    raft.RepairAnswer: repair.on_answer,
}
