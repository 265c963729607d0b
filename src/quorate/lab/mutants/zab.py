"""Mutants of the ZAB engine.

The rules that it shares with Raft (``consensus/raft/``) have their mutants in the other groups.
"""

from __future__ import annotations

from quorate.consensus.engine import Message
from quorate.consensus.study.zab import engine
from quorate.consensus.study.zab.engine import ZabEngine
from quorate.consensus.study.zab.messages import Proposal
from quorate.lab.mutants.mutant import Group, Patches
from quorate.lab.mutants.paxos import LATE, OVERWRITTEN, break_promise, own_log

GROUP = Group("zab", engine="zab", faults=("ambush", "unrest", "distance"))


@GROUP.mutant("ZAB step f.1.2", faults=("ambush:rivals",))
def zab_promises_an_epoch_twice(patches: Patches) -> None:
    """A follower promises an epoch to one prospective leader."""
    patches.put(ZabEngine, "is_new", lambda self, epoch, _: epoch >= self.state.term)


@GROUP.mutant("ZAB step f.1.2", faults=LATE)
def zab_accepts_below_its_promise(patches: Patches) -> None:
    """A follower accepts no proposal of an epoch before f.p."""

    def receive(self: ZabEngine, sender: int, message: Message) -> None:
        if isinstance(message, Proposal):
            break_promise(self, message.epoch)
        original(self, sender, message)

    original = patches.put(ZabEngine, "receive", receive)


@GROUP.mutant("ZAB step l.1.2")
def zab_keeps_its_own_history(patches: Patches) -> None:
    """The initial history is the most recent one of a quorum."""
    patches.put(ZabEngine, "select", own_log)


@GROUP.mutant("ZAB step l.1.2", faults=OVERWRITTEN)
def zab_ranks_by_zxid_alone(patches: Patches) -> None:
    """A history with a later f.a is more recent, whatever its last zxid."""
    recency = engine.recency
    patches.put(engine, "recency", lambda report: recency(report)[1:])


@GROUP.mutant("ZAB step l.1.2")
def zab_ranks_by_epoch_alone(patches: Patches) -> None:
    """Of histories with the same f.a, the one with the last zxid is the most recent."""
    patches.put(engine, "recency", lambda report: report.accepted_epoch)


@GROUP.mutant("ZAB step f.2.1")
def zab_forgets_the_accepted_epoch(patches: Patches) -> None:
    """A node's f.a survives a restart."""
    patches.put(ZabEngine, "to_save", lambda _: [0])


@GROUP.mutant("ZAB step f.2.1")
def zab_accepts_the_epoch_before_the_history(patches: Patches) -> None:
    """A follower sets f.a only when it has the initial history."""

    def promise(self: ZabEngine, candidate: int, epoch: int) -> None:
        original(self, candidate, epoch)
        self.accept_epoch()

    original = patches.put(ZabEngine, "promise", promise)


@GROUP.mutant("ZAB step l.2.2", faults=OVERWRITTEN)
def zab_commits_without_new_leader(patches: Patches) -> None:
    """A follower counts for a commit only after it has acknowledged NEWLEADER."""
    patches.put(ZabEngine, "on_ack_diff", ZabEngine.on_ack)


@GROUP.mutant("ZAB step f.3.1, ready(e)")
def zab_broadcasts_before_it_is_ready(patches: Patches) -> None:
    """A leader broadcasts only after the initial history is committed."""

    def become_leader(self: ZabEngine) -> None:
        original(self)
        self.leading.is_term_committed = True

    original = patches.put(ZabEngine, "become_leader", become_leader)


@GROUP.mutant("ZAB step f.3.2")
def zab_acknowledges_before_its_disk(patches: Patches) -> None:
    """A proposal is on disk before the follower acknowledges it."""
    patches.put(ZabEngine, "_stored_index", lambda self: self.state.following.verified_index)
