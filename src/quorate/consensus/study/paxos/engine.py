"""Multi-Paxos: one instance of ``synod.py`` per slot of the log.

Every node is proposer, acceptor and learner. The leader runs phase 1 once for all slots, proposes
again what it finds, fills the gaps with no-ops, and from then on needs only phase 2. It holds the
master lease of Paxos Made Live §5.2 (``raft/leases.py``). The promised ballot is ``state.term``.

Three rules add primary order, which plain Multi-Paxos lacks:
    * an acceptor accepts slots in order, and drops the successors of a value that it replaces
    * a new leader does not propose a value whose predecessor is lost (``recovery.py``)
    * it proposes nothing new until a no-op after the recovered slots is chosen; any older value
      that turns up later is then an orphan

Source: Lamport 2001, Paxos Made Simple (section numbers without a name); Chandra, Griesemer and
Redstone 2007, Paxos Made Live.
"""

from collections import deque

from quorate.consensus.engine import Effects, Message
from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft import follower
from quorate.consensus.raft.messages import Append, Heartbeat
from quorate.consensus.raft.state import Role
from quorate.consensus.study.codec import as_append, from_append
from quorate.consensus.study.engine import Adoption, StudyEngine
from quorate.consensus.study.history import History
from quorate.consensus.study.paxos import recovery, synod
from quorate.consensus.study.paxos.acceptances import (
    Mark,
    acceptances,
    durably_accepted,
    still_needed,
)
from quorate.consensus.study.paxos.messages import (
    CODEC,
    Accept,
    Accepted,
    Chosen,
    Prepare,
    Promise,
    Support,
)

WINDOW = 16
"""The paper's alpha (§3): maximum number of batches that are proposed and not yet chosen."""

WAITING_MAX = 1024
"""Maximum number of batches that wait for the window; further ones are ignored."""


class PaxosEngine(StudyEngine):
    """One node's Multi-Paxos."""

    name = "paxos"

    def load(self, saved: tuple[int, ...]) -> None:
        """Read the marks."""
        self.marks = [Mark(*saved[at : at + 3]) for at in range(0, len(saved), 3)]
        self.last_used = 0  # the last slot for which phase 1 found a value
        self.waiting: deque[bytes] = deque()

    def to_save(self) -> list[int]:
        """The marks."""
        return [number for mark in self.marks for number in mark]

    def receive(self, sender: int, message: Message) -> None:
        """Dispatch a message."""
        match message:
            case Support():
                self.on_support(sender, message.ballot, message.number)
            case Prepare():
                self.on_prepare(sender, message)
            case Promise() if self.is_current(message.ballot):
                self.on_report(sender, message)
            case Accept():
                self.on_accept(sender, message)
            case Accepted() if self.is_current(message.ballot):
                self.on_accepted(sender, message)
            case Chosen() if self.is_current(message.ballot, tell=sender):
                notice = Heartbeat(message.ballot, message.commit_index, 0)
                follower.on_heartbeat(self.state, sender, notice)

    # ---- phase 1 -------------------------------------------------------------------------------

    def support(self, number: int) -> Support:
        """§2.4: help to select a distinguished proposer."""
        return Support(self.state.term, number)

    def next_epoch(self, highest: int) -> int:
        """§2.5: a ballot from our own set, above all that we have tried."""
        voters = self.state.configuration.voters
        return synod.next_ballot(highest, voters.index(self.state.node_id) + 1, len(voters))

    def request(self) -> Prepare:
        """Phase 1a."""
        return Prepare(self.state.term, self.state.campaign.is_forced)

    def on_prepare(self, sender: int, message: Prepare) -> None:
        """Phase 1b: promise, unless a higher ballot or a lease forbids it."""
        is_repeated = message.ballot == self.state.term  # a ballot has only one proposer
        if not is_repeated and not synod.may_promise(self.state.term, message.ballot):
            self.refuse(sender)
        elif self.may_follow(sender, is_forced=message.is_forced):
            self.promise(sender, message.ballot)

    def report(self) -> Promise:
        """Phase 1b: for every slot, the highest-numbered proposal accepted."""
        log = self.state.log
        return Promise(
            self.state.term, History.of(log), acceptances(self.marks, log, log.last_index)
        )

    # ---- recovery ------------------------------------------------------------------------------

    def select(self) -> Adoption | None:
        """§3: find the value of each slot that an earlier leader may have had chosen."""
        state = self.state
        promises: dict[int, Promise] = self.reports
        # Our own values stand up to the first slot for which an acceptor reports another one.
        undisputed, chosen = state.log.last_index, state.commit_index
        for promise in promises.values():
            history = promise.history
            shared = self.shared_with(history)
            if shared < history.base_index:
                return None
            chosen = max(chosen, history.base_index)
            if shared < history.last_index:
                undisputed = min(undisputed, shared)
        settled = max(undisputed, chosen)
        accepted = [recovery.accepted_by(node, promises[node], settled + 1) for node in promises]
        values = recovery.recover(settled + 1, accepted)
        kept = recovery.without_orphans(state.log.epoch_at(settled), values)
        self.last_used = settled + len(values)
        source = kept[-1].acceptor if kept else state.node_id  # it has all predecessors too
        return Adoption(source, promises[source].history, settled + len(kept))

    def adopt(self, index: int, entries: list[Entry]) -> None:
        """The proposer's own acceptor accepts the recovered values first."""
        super().adopt(index, entries)
        self.mark_accepted(self.state.log.last_index)

    def on_adopted(self) -> None:
        """§3: fill the gaps with no-ops, then propose one more to close the earlier ballots."""
        self.become_leader()
        self.waiting.clear()
        while self.state.log.last_index <= self.last_used:
            self.append(EntryKind.NOOP)

    # ---- phase 2 -------------------------------------------------------------------------------

    def propose(self, payload: bytes) -> None:
        """Queue a batch for the next free slot."""
        if len(self.waiting) < WAITING_MAX:
            self.waiting.append(payload)
        else:
            self.state.ignore("proposal beyond the window")

    def take(self) -> Effects:
        """§3: propose waiting batches, at most ``WINDOW`` slots ahead of the last one chosen."""
        state = self.state
        if state.is_established and not state.disk.is_full:
            while self.waiting and state.log.last_index < state.commit_index + WINDOW:
                self.append(EntryKind.BATCH, self.waiting.popleft())
        return super().take()

    def carry(self, peer: int, append: Append) -> Message:
        """Phase 2a. A member that lags catches up by the same message."""
        del peer
        return from_append(Accept, append)

    def on_accept(self, sender: int, message: Accept) -> None:
        """Phase 2b: accept, unless a higher ballot was promised or a predecessor is missing."""
        state = self.state
        if not synod.may_accept(state.term, message.ballot):
            self.refuse(sender)
            return
        if message.ballot > state.term:
            state.become_follower(message.ballot, sender)  # accepting a ballot also promises it
        before = state.following.verified_index
        follower.on_append(state, sender, as_append(message))
        if state.following.verified_index > before:
            self.mark_accepted(state.following.verified_index)

    def mark_accepted(self, slot: int) -> None:
        """§2.5: record that the log up to ``slot`` is accepted in the current ballot."""
        state = self.state
        epoch = state.log.epoch_at(slot)
        if epoch is not None and state.log.last_epoch < state.term:
            self.marks.append(Mark(state.term, slot, epoch))
            self.save()

    def acknowledgement(self) -> Accepted:
        """Phase 2b: what is accepted on disk. Slots that are already chosen need no mark."""
        state = self.state
        accepted = max(durably_accepted(self.marks, state), state.commit_index)
        return Accepted(
            state.term, min(accepted, state.following.verified_index, state.disk.durable_index)
        )

    def on_durable(self) -> None:
        """Count the leader's own acceptance, and drop superseded marks."""
        state = self.state
        if state.role is Role.LEADER:
            self.count(state.node_id, durably_accepted(self.marks, state))
        if self.marks:
            self.marks = still_needed(self.marks, state)
            self.update_hard_state()
            if not self.marks and state.role is Role.FOLLOWER:
                self.save()  # storage repeats the hard state in every write

    # ---- learning ------------------------------------------------------------------------------

    def on_accepted(self, sender: int, message: Accepted) -> None:
        """§2.3: a slot is chosen once a majority has accepted it in our ballot.

        Unlike in Raft, that includes entries of earlier epochs: they now carry our ballot.
        """
        if self.note_progress(sender, message.match_index):
            self.count(sender, message.match_index)

    def commit_notice(self, commit_index: int) -> Chosen:
        """§2.3: the leader is the distinguished learner, and informs the others."""
        return Chosen(self.state.term, commit_index)

    # ---- encoding and description --------------------------------------------------------------

    def encode(self, message: Message) -> bytes:
        """Turn one of this engine's messages into bytes for the wire."""
        return CODEC.encode(message)

    def decode(self, data: bytes) -> Message:
        """Turn bytes from the wire into a message, or raise RemoteProtocolError."""
        return CODEC.decode(data)

    def unlike_raft(self) -> list[str]:
        """Also whether it filled slots with no-ops."""
        has_gaps = self.adoption is not None and self.last_used > self.adoption.last_index
        return [*super().unlike_raft(), *(["orphan"] if has_gaps else [])]

    def describe_promises(self) -> str:
        """The promised ballot, and the last slot accepted in each ballot."""
        accepted = ",".join(f"b{ballot}:{slot}" for ballot, slot in self.report().acceptances)
        return f"promised={self.state.term} accepted={accepted}"
