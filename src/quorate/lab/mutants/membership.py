"""Mutants of membership changes: joint quorums and the order of steps."""

from __future__ import annotations

from quorate.consensus import member_change
from quorate.consensus.configuration import Configuration
from quorate.consensus.quorum import Quorum
from quorate.consensus.raft import membership, timers, transfer
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Group, Patches

GROUP = Group("membership", faults=("membership",))
"""The membership plan has its own faults; with other kinds enabled, few runs change members."""


def _count(patches: Patches, voters: str) -> None:
    build = Quorum.__init__

    def some(self: Quorum, configuration: Configuration) -> None:
        build(self, Configuration(getattr(configuration, voters) or configuration.voters))
        self.configuration = configuration

    patches.put(Quorum, "__init__", some)


@GROUP.mutant("Raft §6; dissertation §4.3")
def decides_with_the_new_majority_alone(patches: Patches) -> None:
    """While joint, the old voters decide too."""
    _count(patches, "voters")


@GROUP.mutant("Raft §6; dissertation §4.3")
def decides_with_the_old_majority_alone(patches: Patches) -> None:
    """While joint, the new voters decide too."""
    _count(patches, "outgoing")


@GROUP.mutant("dissertation §4.2.1")
def counts_learners(patches: Patches) -> None:
    """Learners count toward no quorum."""
    _count(patches, "members")


@GROUP.mutant("dissertation §4.2.2")
def counts_a_removed_leader(patches: Patches) -> None:
    """A leader that is no longer a voter does not count itself."""

    def with_leader(self: RaftState) -> None:
        adopt(self)
        voters = {*self.configuration.voters, self.leader or self.configuration.voters[0]}
        if self.leader == self.node_id and not self.configuration.is_voter(self.node_id):
            quorum = Quorum(Configuration(tuple(sorted(voters))))
            quorum.configuration = self.configuration
            self.quorum = quorum

    adopt = patches.put(RaftState, "_act_on_configuration", with_leader)


@GROUP.mutant("dissertation §4.1; etcd #7625")
def counts_by_the_committed_configuration(patches: Patches) -> None:
    """The configuration in force is the latest in the log, not the latest that is committed."""

    def late(self: RaftState) -> None:
        adopt(self)
        self.quorum = Quorum(self.configuration_at(self.commit_index))

    adopt = patches.put(RaftState, "_act_on_configuration", late)


@GROUP.mutant("dissertation §4.1; known bugs 39 and 40")
def keeps_a_truncated_configuration(patches: Patches) -> None:
    """Truncating a configuration entry rolls the configuration back."""

    def keep(self: RaftState, index: int) -> None:
        known, quorum = list(self.configurations), self.quorum
        truncate(self, index)
        self.configurations[:] = [(min(at, index - 1), each) for at, each in known]
        self.quorum = quorum

    truncate = patches.put(RaftState, "truncate", keep)


@GROUP.mutant("raft-dev, 2015: a bug in single-server changes")
def changes_members_before_its_term_is_committed(patches: Patches) -> None:
    """A leader commits an entry of its own term before it changes members."""

    def early(state: RaftState) -> str:
        reason: str = refusal_reason(state)
        return "" if "committed nothing yet" in reason else reason

    refusal_reason = patches.put(membership, "refusal_reason", early)


@GROUP.mutant("dissertation §4.1")
def takes_two_changes_at_once(patches: Patches) -> None:
    """A change waits until the one before it is committed."""
    patches.put(membership, "is_committed", lambda _state: True)


@GROUP.mutant("Raft §6")
def skips_the_joint_configuration(patches: Patches) -> None:
    """Voters change through a configuration in which both halves decide."""
    patches.put(member_change, "joint", lambda _current, target: target)


@GROUP.mutant("dissertation §4.2.2")
def leads_on_after_its_removal(patches: Patches) -> None:
    """A leader that was removed steps down when that is committed."""
    patches.put(transfer, "begin_resigning", lambda _state, _leading: None)


@GROUP.mutant("Raft §6; known bug of NuRaft")
def forgets_its_predecessors_change(patches: Patches) -> None:
    """A new leader completes the change that it finds in its log."""

    def forget(state: RaftState, leading: LeaderState) -> None:
        take_over(state, leading)
        leading.change.is_open = False

    take_over = patches.put(membership, "take_over", forget)


@GROUP.mutant("Raft §5.2; dissertation §4.2.1")
def follows_a_silent_leader(patches: Patches) -> None:
    """A member that may not campaign forgets a silent leader too."""

    def wait(state: RaftState, *, may_campaign: bool) -> bool:
        if not may_campaign:
            state.reset_election_timer()
        return may_campaign and bool(on_timeout(state, may_campaign=True))

    on_timeout = patches.put(timers, "on_timeout", wait)
