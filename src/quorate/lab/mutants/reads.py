"""Mutants of linearizable reads: when a leader may believe that it still leads."""

from collections.abc import Hashable
from typing import Any

from quorate.consensus.raft import reads
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Group, overriding, replacing
from quorate.replication.replica import Replica
from quorate.replication.turn import Turn

GROUP = Group("reads")
_REPLACED = ("ambush:behind-its-back",)


@GROUP.mutant(Replica, "read_barrier", "dissertation §6.4; ZooKeeper answers reads so")
def reads_whatever_is_here(self: Replica, token: Hashable) -> None:
    """A read barrier comes from the leader, not from the node that was asked."""
    self._out.released.append(token)


@GROUP.mutant(reads, "confirmed_round", "dissertation §6.4, step 3", faults=_REPLACED, clients=12)
def reads_without_a_quorum(state: RaftState, _leading: LeaderState) -> int:
    """A leader answers a read after a quorum confirmed that it still leads."""
    return state.round


@GROUP.mutant(
    reads,
    "begin_round",
    "dissertation §6.4, step 3; known bug of etcd",
    faults=_REPLACED,
    clients=12,
)
def lets_reads_join_a_round_under_way(
    original: Any, state: RaftState, leading: LeaderState
) -> None:
    """A read is confirmed by a round that was sent after the read came."""
    if leading.read_rounds and leading.reads_waiting and leading.is_term_committed:
        number, index, readers = leading.read_rounds.pop()
        readers = readers + leading.reads_waiting
        leading.read_rounds.append((number, max(index, state.commit_index), readers))
        leading.reads_waiting = []
    original(state, leading)


@GROUP.mutant(
    reads, "begin_round", "dissertation §6.4; known bug of etcd", faults=_REPLACED, clients=12
)
def uses_a_round_twice(original: Any, state: RaftState, leading: LeaderState) -> None:
    """A round has a number of its own: an echo of an earlier one confirms nothing later."""
    if leading.reads_waiting and leading.is_term_committed and state.round:
        state.round -= 1
    original(state, leading)


def _release_confirmed(original: Any, state: RaftState, leading: LeaderState) -> None:
    with overriding(leading, "term_start_index", 0):
        original(state, leading)


@GROUP.mutant(
    reads,
    "begin_round",
    "dissertation §6.4, step 1; known bug of etcd",
    also=[replacing(reads, "release_confirmed", _release_confirmed)],
)
def reads_before_its_term_is_committed(
    original: Any, state: RaftState, leading: LeaderState
) -> None:
    """A leader knows what is committed only after an entry of its own term is."""
    # This disarms an assertion too.
    with overriding(leading, "is_term_committed", True), overriding(leading, "term_start_index", 0):
        original(state, leading)


@GROUP.mutant(Replica, "_release_barriers", "dissertation §6.4, step 4")
def reads_before_the_read_point_is_applied(self: Replica, turn: Turn) -> None:
    """A read waits until its read barrier is applied where it is answered."""
    waiting = self._barriers.waiting
    turn.released += [token for _, _, token in sorted(waiting, key=_number)]
    waiting.clear()


def _number(waiting: tuple[int, int, Any]) -> int:
    return waiting[1]


@GROUP.mutant(
    RaftState,
    "__init__",
    "dissertation §6.4",
    faults=("ambush:earlier-lives", "distance"),
    clients=12,
)
def numbers_read_requests_from_zero(original: Any, self: RaftState, **arguments: Any) -> None:
    """A reply to a read from before a restart matches no later read."""
    original(self, **arguments)
    self.forwarded.number = 0


@GROUP.mutant(Replica, "_retry_barriers", "every request ends (liveness)")
def forgets_reads_that_failed(self: Replica) -> None:
    """A read that lost its leader is retried with the next one."""
    self._barriers.unanswered.clear()
