"""Rules of the engines, taken out one by one, that scripted tests must notice.

Each function is a mutant: it patches one rule away. ``known_bugs.Mutants`` and the tests that use
it say which scenario has to fail then.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from quorate.consensus.membership import Configuration
from quorate.consensus.quorum import Quorum
from quorate.consensus.raft import leader, membership, reads, snapshots
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState
from quorate.consensus.study.engine import StudyEngine
from quorate.consensus.study.history import History
from quorate.consensus.study.messages import Fetched
from quorate.consensus.study.paxos import engine as paxos
from quorate.consensus.study.paxos.acceptances import Mark, still_needed
from quorate.consensus.study.zab.engine import ZabEngine


def carry_over(patch: pytest.MonkeyPatch, name: str) -> None:
    """Let a field of ``LeaderState`` pass to the same node's next leadership."""
    stop, begin = RaftState._stop_leading, RaftState.become_leader
    kept: dict[RaftState, Any] = {}

    def keep(self: RaftState, leading: LeaderState) -> None:
        kept[self] = getattr(leading, name)
        setattr(leading, name, type(kept[self])())
        stop(self, leading)

    def take_up(self: RaftState) -> LeaderState:
        leading = begin(self)
        if self in kept:
            setattr(leading, name, kept[self])
        return leading

    patch.setattr(RaftState, "_stop_leading", keep)
    patch.setattr(RaftState, "become_leader", take_up)


def commits_old_terms_by_counting(patch: pytest.MonkeyPatch) -> None:
    def advance(state: RaftState, leading: LeaderState) -> None:
        index = min(state.quorum.committed(leading.matches), state.log.last_index)
        if index > state.commit_index:
            state.commit_index = index
            leading.is_term_committed = True

    patch.setattr(leader, "advance_commit", advance)


def starts_a_term_without_an_entry(patch: pytest.MonkeyPatch) -> None:
    def no_entry(state: RaftState, leading: LeaderState) -> None:
        leading.is_term_committed = True

    patch.setattr(leader, "append_first_entry", no_entry)


def keeps_the_vote_in_memory(patch: pytest.MonkeyPatch) -> None:
    def set_vote(self: RaftState, term: int, voted_for: int) -> None:
        self.term, self.voted_for = term, voted_for

    patch.setattr(RaftState, "set_vote", set_vote)


def speaks_before_the_disk(patch: pytest.MonkeyPatch) -> None:
    def send(self: RaftState, to: int, message: Any) -> None:
        self.out.messages.append((to, message))

    patch.setattr(RaftState, "send", send)


def reuses_the_last_round(patch: pytest.MonkeyPatch) -> None:
    begin = reads.begin_round

    def begin_again(state: RaftState, leading: LeaderState) -> None:
        if leading.reads_waiting and state.round:
            state.round -= 1
        begin(state, leading)

    patch.setattr(reads, "begin_round", begin_again)


def counts_learners(patch: pytest.MonkeyPatch) -> None:
    build = Quorum.__init__

    def count_all(self: Quorum, configuration: Configuration) -> None:
        build(self, Configuration.of(configuration.members))

    patch.setattr(Quorum, "__init__", count_all)


def keeps_a_log_that_disagrees_with_the_snapshot(patch: pytest.MonkeyPatch) -> None:
    chunk = snapshots.SnapshotChunk
    patch.setattr(
        snapshots,
        "SnapshotChunk",
        lambda meta, offset, data, last, discard, *rest: chunk(
            meta, offset, data, last, False, *rest
        ),
    )
    on_durable = snapshots.on_durable

    def keep(state: RaftState) -> None:
        if state.installing is not None:
            state.installing.discard_log = False
        on_durable(state)

    patch.setattr(snapshots, "on_durable", keep)


def changes_before_its_term_is_committed(patch: pytest.MonkeyPatch) -> None:
    refusal_reason = membership.refusal_reason

    def early(state: RaftState) -> str:
        reason = refusal_reason(state)
        return "" if "committed nothing yet" in reason else reason

    patch.setattr(membership, "refusal_reason", early)


def leaves_the_joint_state_at_every_commit(patch: pytest.MonkeyPatch) -> None:
    on_commit = membership.on_commit

    def again(state: RaftState, leading: LeaderState) -> None:
        on_commit(state, leading)
        leading.change.is_open = True
        if not state.configuration.is_changing:
            membership.append(state, leading, state.configuration)

    patch.setattr(membership, "on_commit", again)


def forgets_a_change_that_it_finds(patch: pytest.MonkeyPatch) -> None:
    take_over = membership.take_over

    def forget(state: RaftState, leading: LeaderState) -> None:
        take_over(state, leading)
        leading.change.is_open = False

    patch.setattr(membership, "take_over", forget)


# ---- Multi-Paxos and ZAB -----------------------------------------------------------------------


def drops_marks_at_a_promise(patch: pytest.MonkeyPatch) -> None:
    def of_this_ballot(marks: list[Mark], state: RaftState) -> list[Mark]:
        return [mark for mark in still_needed(marks, state) if mark.ballot == state.term]

    patch.setattr(paxos, "still_needed", of_this_ballot)


def adopts_without_a_mark(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(paxos.PaxosEngine, "adopt", StudyEngine.adopt)


def ends_a_repair_without_the_accepted_epoch(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ZabEngine, "may_end_repair", lambda _self: True)


def goes_on_before_the_adopted_log_is_durable(patch: pytest.MonkeyPatch) -> None:
    advance = StudyEngine._advance_campaign

    def hasty(self: StudyEngine) -> None:
        with pytest.MonkeyPatch.context() as meanwhile:
            meanwhile.setattr(StudyEngine, "log_sequence", lambda _self: 0)
            advance(self)

    patch.setattr(StudyEngine, "_advance_campaign", hasty)


def adopts_entries_that_were_not_reported(patch: pytest.MonkeyPatch) -> None:
    on_fetched = StudyEngine._on_fetched

    def unchecked(self: StudyEngine, message: Fetched) -> None:
        with pytest.MonkeyPatch.context() as meanwhile:
            meanwhile.setattr(History, "epoch_at", lambda *_: message.entries[-1].epoch)
            on_fetched(self, message)

    patch.setattr(StudyEngine, "_on_fetched", unchecked)


def adopts_entries_of_an_earlier_campaign(patch: pytest.MonkeyPatch) -> None:
    on_fetched = StudyEngine._on_fetched

    def as_current(self: StudyEngine, message: Fetched) -> None:
        on_fetched(self, replace(message, epoch=self.state.term))

    patch.setattr(StudyEngine, "_on_fetched", as_current)
