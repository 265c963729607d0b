"""ZAB: discovery, synchronisation and broadcast.

A node keeps three things on disk: f.p, the last epoch that it promised (``state.term``); f.a, the
last epoch whose leader it accepted; and its history, the log. A new leader commits the history that
it found by having a majority set f.a, and writes no entry for that.

The paper replaces a follower's history and f.a in one atomic step. Here, as in ZooKeeper, the
follower receives only the difference, in parts, and sets f.a once all of it is durable. A crash in
between is harmless: it has removed only entries that the leader lacks, which were never committed.

Invariants:
    * with f.a = e on disk, the disk has held the initial history of e and no other older entry
    * a follower counts for a commit in epoch e only with f.a = e on disk

Source: Junqueira, Reed and Serafini 2011, §IV. Steps are named f.1.1 (follower, phase 1, step 1)
and l.1.1 (leader).
"""

from quorate.consensus.engine import NO_LEADER, Message
from quorate.consensus.raft import follower
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.messages import Append, Heartbeat
from quorate.consensus.raft.state import Role
from quorate.consensus.study.codec import as_append, from_append
from quorate.consensus.study.engine import Adoption, StudyEngine
from quorate.consensus.study.history import History
from quorate.consensus.study.zab.messages import (
    CODEC,
    Ack,
    AckDiff,
    AckEpoch,
    AckNewLeader,
    Commit,
    CurrentEpoch,
    Diff,
    NewEpoch,
    NewLeader,
    Proposal,
)


def recency(report: AckEpoch) -> tuple[int, ...]:
    """Step l.1.2: histories are ordered by f.a, then by their last zxid."""
    return report.accepted_epoch, report.history.last_epoch, report.history.last_index


class ZabEngine(StudyEngine):
    """One node's ZAB."""

    name = "zab"

    def load(self, saved: tuple[int, ...]) -> None:
        """Read f.a."""
        self.accepted_epoch = saved[0] if saved else 0
        # As a follower. After a restart it synchronises again, since its disk may be damaged.
        self.synchronised_epoch = 0
        self.accepting: tuple[int, int] | None = None  # epoch, and the write that f.a waits for
        # As a leader.
        self.new_leader = NewLeader(0, 0, 0)
        self.synchronised: set[int] = set()

    def to_save(self) -> list[int]:
        """f.a."""
        return [self.accepted_epoch]

    def receive(self, sender: int, message: Message) -> None:
        """Dispatch a message. A late follower learns the epoch from any message of its leader."""
        state, epoch = self.state, message.epoch
        match message:
            case CurrentEpoch():
                self.on_support(sender, epoch, message.number)
            case NewEpoch():
                self.on_new_epoch(sender, message)
            case AckEpoch() if self.is_current(epoch):
                self.on_report(sender, message)
            case Diff() | Proposal() if self.is_current(epoch, tell=sender):
                follower.on_append(state, sender, as_append(message))
            case AckDiff() if self.is_current(epoch):
                self.on_ack_diff(sender, message.match_index)
            case NewLeader() if self.is_current(epoch, tell=sender):
                self.on_new_leader(sender, message)
            case AckNewLeader() | Ack() if self.is_current(epoch):
                self.on_ack(sender, message.match_index)
            case Commit() if self.is_current(epoch, tell=sender):
                follower.on_heartbeat(state, sender, Heartbeat(epoch, message.commit_index, 0))

    # ---- phase 1: discovery --------------------------------------------------------------------

    def support(self, number: int) -> CurrentEpoch:
        """Step f.1.1: send the prospective leader our last promise."""
        return CurrentEpoch(self.state.term, number)

    def next_epoch(self, highest: int) -> int:
        """Step l.1.1: an epoch later than any that a quorum has promised."""
        return highest + 1

    def request(self) -> NewEpoch:
        """Step l.1.1: propose it."""
        return NewEpoch(self.state.term, self.state.campaign.is_forced)

    def on_new_epoch(self, sender: int, message: NewEpoch) -> None:
        """Step f.1.2: promise a new epoch."""
        if not self.is_new(message.epoch, sender):
            self.refuse(sender)
        elif self.may_follow(sender, is_forced=message.is_forced):
            self.promise(sender, message.epoch)

    def is_new(self, epoch: int, candidate: int) -> bool:
        """Step f.1.2: f.p < e', or e' is promised to no other node. Two may propose the same."""
        state = self.state
        return epoch > state.term or (epoch == state.term and state.voted_for in (0, candidate))

    def report(self) -> AckEpoch:
        """Step f.1.2: acknowledge with f.a and our history."""
        return AckEpoch(self.state.term, self.accepted_epoch, History.of(self.state.log))

    def select(self) -> Adoption | None:
        """Step l.1.2: the most recent history of a quorum becomes the initial history."""
        source = max(self.reports, key=lambda node: recency(self.reports[node]))
        history: History = self.reports[source].history
        if self.shared_with(history) < history.base_index:
            return None
        return Adoption(source, history, history.last_index)

    # ---- phase 2: synchronisation --------------------------------------------------------------

    def on_adopted(self) -> None:
        """Accept the initial history as our own follower, then send it to the others."""
        state, log = self.state, self.state.log
        self.accept_epoch()
        if not state.disk.is_hard_durable:
            return
        self.new_leader = NewLeader(state.term, log.last_index, log.last_epoch)
        self.synchronised = set()
        self.become_leader()
        self.leading.term_start_index = log.last_index  # ready(e) once this is committed
        self.count(state.node_id, state.disk.durable_index)

    def accept_epoch(self) -> None:
        """Set f.a to the current epoch."""
        if self.accepted_epoch != self.state.term:
            self.accepted_epoch = self.state.term
            self.save()

    def on_ack_diff(self, sender: int, match: int) -> None:
        """Step l.2.1: propose NEWLEADER to a follower that has the initial history."""
        if self.note_progress(sender, match):
            self.synchronised.discard(sender)
            self._propose_new_leader(sender)

    def _propose_new_leader(self, node: int) -> None:
        if self.leading.progress[node].match_index >= self.new_leader.last_index:
            self.state.send(node, self.new_leader)

    def on_leader_tick(self, leading: LeaderState) -> None:
        """Repeat NEWLEADER with each heartbeat until it is acknowledged."""
        if self.state.now_ms >= leading.heartbeat_deadline_ms:
            for node in leading.progress:
                if node not in self.synchronised:
                    self._propose_new_leader(node)
        super().on_leader_tick(leading)

    def on_new_leader(self, sender: int, message: NewLeader) -> None:
        """Step f.2.1: make our history the initial history."""
        state, last = self.state, message.last_index
        follower.on_append(state, sender, Append(message.epoch, last, message.last_epoch, 0, []))
        if state.following.verified_index < last or state.installing is not None:
            return
        if self.accepting is None or self.accepting[0] != state.term:
            self.truncate_after(last)
            self.accepting = (state.term, self.log_sequence())
        self.accept_if_stored()

    def truncate_after(self, last: int) -> None:
        """Step f.2.1: drop proposals of earlier epochs that are not in the initial history."""
        if self.state.log.epoch_at(last + 1) not in (None, self.state.term):
            self.state.truncate(last + 1)

    def accept_if_stored(self) -> None:
        """Step f.2.1: set f.a once the history is durable; acknowledge once f.a is."""
        state = self.state
        if self.accepting is None or self.accepting[0] != state.term:
            return
        state.following.is_ack_due = False  # an AckDiff would only bring another NEWLEADER
        if state.disk.persisted_sequence < self.accepting[1]:
            return
        self.accepting = None
        self.accept_epoch()
        self.synchronised_epoch = state.term
        if state.leader != NO_LEADER:
            state.following.acknowledged_index = self._stored_index()
            state.send(state.leader, AckNewLeader(state.term, state.following.acknowledged_index))

    # ---- phase 3: broadcast --------------------------------------------------------------------

    def carry(self, peer: int, append: Append) -> Message:
        """Step l.3.1: propose in the order of zxids."""
        return from_append(Proposal if peer in self.synchronised else Diff, append)

    def acknowledgement(self) -> Ack | AckDiff:
        """Step f.3.2: acknowledge the proposals that are on disk."""
        cls = Ack if self.synchronised_epoch == self.state.term else AckDiff
        return cls(self.state.term, self._stored_index())

    def _stored_index(self) -> int:
        return min(self.state.following.verified_index, self.state.disk.durable_index)

    def on_ack(self, sender: int, match: int) -> None:
        """Steps l.2.2 and l.3.2: commit what a quorum of synchronised nodes has acknowledged."""
        if self.note_progress(sender, match):
            self.synchronised.add(sender)
            self.count(sender, match)

    def on_durable(self) -> None:
        """The leader acknowledges to itself; a follower may complete its synchronisation."""
        if self.state.role is Role.LEADER:
            self.count(self.state.node_id, self.state.disk.durable_index)
        else:
            self.accept_if_stored()

    def commit_notice(self, commit_index: int) -> Commit:
        """Steps l.2.2 and l.3.2: tell the followers, which deliver in order (f.2.2, f.3.3)."""
        return Commit(self.state.term, commit_index)

    # ---- encoding and description --------------------------------------------------------------

    def encode(self, message: Message) -> bytes:
        """Turn one of this engine's messages into bytes for the wire."""
        return CODEC.encode(message)

    def decode(self, data: bytes) -> Message:
        """Turn bytes from the wire into a message, or raise RemoteProtocolError."""
        return CODEC.decode(data)

    def describe_promises(self) -> str:
        """f.p and f.a."""
        return f"f.p={self.state.term} f.a={self.accepted_epoch}"
