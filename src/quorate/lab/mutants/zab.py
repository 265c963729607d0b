"""Mutants of the ZAB engine.

The rules that it shares with Raft (``consensus/raft/``) have their mutants in the other groups.
"""

from typing import Any

from quorate.consensus.engine import Message
from quorate.consensus.study.zab import engine
from quorate.consensus.study.zab.engine import ZabEngine
from quorate.consensus.study.zab.messages import Proposal
from quorate.lab.mutants.mutant import Group
from quorate.lab.mutants.paxos import LATE, OVERWRITTEN, break_promise, own_log

GROUP = Group("zab", engine="zab", faults=("ambush", "unrest", "distance"))


@GROUP.mutant(ZabEngine, "is_new", "ZAB step f.1.2", faults=("ambush:rivals",))
def zab_promises_an_epoch_twice(self: ZabEngine, epoch: int, _: int) -> bool:
    """A follower promises an epoch to one prospective leader."""
    return epoch >= self.state.term


@GROUP.mutant(ZabEngine, "receive", "ZAB step f.1.2", faults=LATE)
def zab_accepts_below_its_promise(
    original: Any, self: ZabEngine, sender: int, message: Message
) -> None:
    """A follower accepts no proposal of an epoch before f.p."""
    if isinstance(message, Proposal):
        break_promise(self, message.epoch)
    original(self, sender, message)


@GROUP.mutant(ZabEngine, "select", "ZAB step l.1.2")
def zab_keeps_its_own_history(self: ZabEngine) -> Any:
    """The initial history is the most recent one of a quorum."""
    return own_log(self)


@GROUP.mutant(engine, "recency", "ZAB step l.1.2", faults=OVERWRITTEN)
def zab_ranks_by_zxid_alone(original: Any, report: Any) -> Any:
    """A history with a later f.a is more recent, whatever its last zxid."""
    return original(report)[1:]


@GROUP.mutant(engine, "recency", "ZAB step l.1.2")
def zab_ranks_by_epoch_alone(report: Any) -> Any:
    """Of histories with the same f.a, the one with the last zxid is the most recent."""
    return report.accepted_epoch


@GROUP.mutant(ZabEngine, "to_save", "ZAB step f.2.1")
def zab_forgets_the_accepted_epoch(_: ZabEngine) -> list[int]:
    """A node's f.a survives a restart."""
    return [0]


@GROUP.mutant(ZabEngine, "promise", "ZAB step f.2.1")
def zab_accepts_the_epoch_before_the_history(
    original: Any, self: ZabEngine, candidate: int, epoch: int
) -> None:
    """A follower sets f.a only when it has the initial history."""
    original(self, candidate, epoch)
    self.accept_epoch()


@GROUP.mutant(ZabEngine, "on_ack_diff", "ZAB step l.2.2", faults=OVERWRITTEN)
def zab_commits_without_new_leader(self: ZabEngine, *rest: Any) -> Any:
    """A follower counts for a commit only after it has acknowledged NEWLEADER."""
    return ZabEngine.on_ack(self, *rest)


@GROUP.mutant(ZabEngine, "become_leader", "ZAB step f.3.1, ready(e)")
def zab_broadcasts_before_it_is_ready(original: Any, self: ZabEngine) -> None:
    """A leader broadcasts only after the initial history is committed."""
    original(self)
    self.leading.is_term_committed = True


@GROUP.mutant(ZabEngine, "_stored_index", "ZAB step f.3.2")
def zab_acknowledges_before_its_disk(self: ZabEngine) -> int:
    """A proposal is on disk before the follower acknowledges it."""
    return self.state.following.verified_index
