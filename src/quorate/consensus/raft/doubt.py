"""Elections with a node that cut the last group of its log, and may have acknowledged it.

A torn write and later damage can look the same (``storage/last_group.py``). Such a node is *in
doubt*. Its term and vote are exact, and storage bounds the lost entries: the log ended at most at
``Doubt.index``, in at most the term at this start. A log that ends there or later *covers* them.

The node follows, votes and campaigns. But its vote for a log that does not cover the lost entries,
its own included, is marked as in doubt. A candidate wins

* with a majority of unmarked votes. Each of them would also have been granted with the whole log,
  so Raft's argument holds (§5.4.1); or
* with a majority of any votes, if every voter has granted its vote, or is under repair
  and has no better log. The candidate then has the best log. A committed entry was on a majority,
  so it is lost only if all those copies are damaged.

The second rule lets a cluster start after all nodes were torn at once, and a single node too.
A witness stands aside if it cannot supply what the candidate lacks. The new voters of a planned
change must agree too, because the cut may have held the entry that made them voters.

The doubt ends when the node is elected, or holds a leader's log as after a repair (``repair.py``).
"""

from collections.abc import Mapping

from quorate.consensus.quorum import VoteResult
from quorate.consensus.raft import repair, witness
from quorate.consensus.raft.state import RaftState


def is_uncovered(state: RaftState, last_index: int, last_term: int) -> bool:
    """Whether a log with this end may lack an entry that this node acknowledged and lost."""
    doubt = state.doubt
    return doubt is not None and (last_term, last_index) < (doubt.term, doubt.index)


def is_decisive(state: RaftState, votes: Mapping[int, bool]) -> bool:
    """Whether a majority of granted ``votes`` elects this candidate, though some are in doubt."""
    in_doubt = state.campaign.in_doubt
    if not any(votes.get(voter) for voter in in_doubt):
        return True
    unmarked = {voter: granted and voter not in in_doubt for voter, granted in votes.items()}
    return state.quorum.vote_result(unmarked) is VoteResult.WON or have_all_answered(state, votes)


def have_all_answered(state: RaftState, votes: Mapping[int, bool]) -> bool:
    """Whether every present or planned voter has granted its vote, or stands aside."""
    configuration, in_doubt = state.configuration, state.campaign.in_doubt
    voters = (*configuration.voters, *configuration.outgoing, *configuration.next_voters)
    return all(votes.get(voter) or voter in in_doubt for voter in voters)


def is_bystander(state: RaftState, last_index: int) -> bool:
    """Whether this node cannot lead in place of a candidate, so that nobody may wait for it."""
    if witness.is_witness(state) and not witness.can_supply(state, last_index):
        return True
    return not any(each.is_voter(state.node_id) for each in state.possible_configurations())


def on_tick(state: RaftState) -> None:
    """Ask the leader where its log ends, and end the doubt once ours reaches there."""
    doubt = state.doubt
    assert doubt is not None, "only a node in doubt asks"
    if repair.is_caught_up(state, doubt.repair):
        state.settle_doubt()
    else:
        repair.ask(state, doubt.repair)
