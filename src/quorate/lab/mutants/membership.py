"""Mutants of membership changes: joint quorums and the order of steps."""

from typing import Any

from quorate.consensus import member_change
from quorate.consensus.configuration import Configuration
from quorate.consensus.quorum import Quorum
from quorate.consensus.raft import membership, timers, transfer
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Group

GROUP = Group("membership", faults=("membership",))
"""The membership plan has its own faults; with other kinds enabled, few runs change members."""


@GROUP.mutant(Quorum, "__init__", "Raft §6; dissertation §4.3")
def decides_with_the_new_majority_alone(original: Any, self: Quorum, real: Configuration) -> None:
    """While joint, the old voters decide too."""
    original(self, Configuration(real.voters))
    self.configuration = real


@GROUP.mutant(Quorum, "__init__", "Raft §6; dissertation §4.3")
def decides_with_the_old_majority_alone(original: Any, self: Quorum, real: Configuration) -> None:
    """While joint, the new voters decide too."""
    original(self, Configuration(real.outgoing or real.voters))
    self.configuration = real


@GROUP.mutant(Quorum, "__init__", "dissertation §4.2.1")
def counts_learners(original: Any, self: Quorum, real: Configuration) -> None:
    """Learners count toward no quorum."""
    original(self, Configuration(real.members))
    self.configuration = real


@GROUP.mutant(RaftState, "_act_on_configuration", "dissertation §4.2.2")
def counts_a_removed_leader(original: Any, self: RaftState) -> None:
    """A leader that is no longer a voter does not count itself."""
    original(self)
    voters = {*self.configuration.voters, self.leader or self.configuration.voters[0]}
    if self.leader == self.node_id and not self.configuration.is_voter(self.node_id):
        quorum = Quorum(Configuration(tuple(sorted(voters))))
        quorum.configuration = self.configuration
        self.quorum = quorum


@GROUP.mutant(RaftState, "_act_on_configuration", "dissertation §4.1; etcd #7625")
def counts_by_the_committed_configuration(original: Any, self: RaftState) -> None:
    """The configuration in force is the latest in the log, not the latest that is committed."""
    original(self)
    self.quorum = Quorum(self.configuration_at(self.commit_index))


@GROUP.mutant(RaftState, "truncate", "dissertation §4.1; known bugs 39 and 40")
def keeps_a_truncated_configuration(original: Any, self: RaftState, index: int) -> None:
    """Truncating a configuration entry rolls the configuration back."""
    known, quorum = list(self.configurations), self.quorum
    original(self, index)
    self.configurations[:] = [(min(at, index - 1), each) for at, each in known]
    self.quorum = quorum


@GROUP.mutant(membership, "refusal_reason", "raft-dev, 2015: a bug in single-server changes")
def changes_members_before_its_term_is_committed(original: Any, state: RaftState) -> str:
    """A leader commits an entry of its own term before it changes members."""
    reason: str = original(state)
    return "" if "committed nothing yet" in reason else reason


@GROUP.mutant(membership, "is_committed", "dissertation §4.1")
def takes_two_changes_at_once(_state: RaftState) -> bool:
    """A change waits until the one before it is committed."""
    return True


@GROUP.mutant(member_change, "joint", "Raft §6")
def skips_the_joint_configuration(_current: Configuration, target: Configuration) -> Configuration:
    """Voters change through a configuration in which both halves decide."""
    return target


@GROUP.mutant(transfer, "begin_resigning", "dissertation §4.2.2")
def leads_on_after_its_removal(_state: RaftState, _leading: LeaderState) -> None:
    """A leader that was removed steps down when that is committed."""


@GROUP.mutant(membership, "take_over", "Raft §6; known bug of NuRaft")
def forgets_its_predecessors_change(original: Any, state: RaftState, leading: LeaderState) -> None:
    """A new leader completes the change that it finds in its log."""
    original(state, leading)
    leading.change.is_open = False


@GROUP.mutant(timers, "on_timeout", "Raft §5.2; dissertation §4.2.1")
def follows_a_silent_leader(original: Any, state: RaftState, *, may_campaign: bool) -> bool:
    """A member that may not campaign forgets a silent leader too."""
    if not may_campaign:
        state.reset_election_timer()
    return may_campaign and bool(original(state, may_campaign=True))
