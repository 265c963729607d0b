"""Every story under tests/consensus/traces gives what its file says.

``pytest tests/consensus/traces --rewrite-traces`` writes what happens now into the files.
Commit a changed transcript only if you can say why it changed.
"""

from functools import partial
from pathlib import Path

import pytest

from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft import leader, sending, snapshots, voting
from quorate.consensus.raft.state import RaftState, Role
from quorate.lab.mutants.mutant import Patches
from support.known_bugs import goes_as_written
from support.mutants import must_fail
from support.raft_story import compare

STORIES = sorted(Path(__file__).parent.glob("*/*.txt"))


@pytest.mark.parametrize("path", STORIES, ids=lambda path: f"{path.parent.name}/{path.stem}")
def test_story(path: Path, request: pytest.FixtureRequest) -> None:
    """A story's transcript is what the engines do."""
    compare(path, rewrite=request.config.getoption("--rewrite-traces"))


def test_there_are_stories() -> None:
    """A glob that finds nothing must not pass silently."""
    assert len(STORIES) >= 15


def forgets_its_live_leader(patches: Patches) -> None:
    patches.put(voting, "has_live_leader", lambda state, candidate: False)


def begins_every_transfer_again(patches: Patches) -> None:
    patches.put(
        snapshots,
        "_same_snapshot",
        lambda state, message: state.incoming if message.offset else None,
    )


def leads_without_a_majority(patches: Patches) -> None:
    patches.put(sending, "check_quorum", lambda state, leading: None)


def takes_proposals_during_a_transfer(patches: Patches) -> None:
    def propose(state: RaftState, payload: bytes) -> None:
        if state.role is Role.LEADER:
            index = state.log.last_index + 1
            state.append_entry(Entry(index, state.term, EntryKind.BATCH, payload))

    patches.put(leader, "on_propose", propose)


@pytest.mark.parametrize(
    ("story", "mutant"),
    [
        ("check_quorum", leads_without_a_majority),
        ("fig_8_e", "votes-for-outdated-logs"),
        ("learner", "counts-learners"),
        ("old_leader_cut_off", leads_without_a_majority),
        ("old_leader_cut_off", "reads-without-a-quorum"),
        ("peer_closed_was_wrong", forgets_its_live_leader),
        ("read_with_delayed_echo", "reads-without-a-quorum"),
        ("restart_with_lost_write", "acknowledges-before-the-disk"),
        ("slow_leader_disk", "leader-counts-itself-before-its-disk"),
        ("snapshot_resume", begins_every_transfer_again),
        ("split_vote", "votes-for-everybody"),
        ("stickiness", forgets_its_live_leader),
        ("transfer", takes_proposals_during_a_transfer),
    ],
)
def test_a_story_changes_without_its_rule(story, mutant) -> None:
    """A transcript shows the rule that it is about."""
    must_fail(mutant, partial(goes_as_written, story))
