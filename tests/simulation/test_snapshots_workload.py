"""How clients take and share cuts: scripts, and random runs of the workloads with snapshots."""

from itertools import pairwise

import pytest

from quorate.client.core import cuts
from quorate.client.core.groups.cutter import Cutter
from quorate.lab.mutants.catalogue import mutant_named
from quorate.lab.mutants.mutant import Patches
from quorate.lab.mutants.views import trust_no_clock
from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.lab.simulation.properties import Violation
from quorate.tree.groups.cut_turns import TURN_MS
from support.seeded_runs import run_seed
from support.snapshot_scripts import TOTAL, Story


@pytest.mark.long
def test_clients_that_want_snapshots_at_once_share_cuts_and_all_go_on():
    """Eight take five each, in little more than five cuts."""
    steps = [f"{client} 1s snapshot" for client in range(1, 9) for _ in range(5)]
    counts = Story("; ".join(steps)).play().counts
    assert counts["snapshots_read"] == 40
    assert counts["cuts_used"] <= 7


@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_a_client_that_stops_in_its_turn_holds_up_others_only_briefly(fault):
    """It has cut one group of two."""
    story = Story(f"1 1s {fault} when=cutting for=1500ms; 1 1s snapshot; 2 1020ms snapshot").play()
    (answer,) = story.answers[2]
    assert answer.text == TOTAL
    assert answer.at_ms < 1_000 + TURN_MS + 150


def test_a_young_cut_serves_another_client():
    """An older one does not."""
    script = "1 1s snapshot; 2 500ms snapshot age=600ms; 2 2s snapshot age=100ms"
    counts = Story(script).play().counts
    assert (counts["snapshots_read"], counts["cuts_used"]) == (3, 2)


def test_a_client_keeps_a_cut_that_it_has_shared(monkeypatch):
    """Like the client that has made it, it need not ask the root again."""
    ask, asked_ms = Cutter._ask_for_turn, []
    monkeypatch.setattr(
        Cutter, "_ask_for_turn", lambda self: asked_ms.append(self._context.now_ms) or ask(self)
    )
    request = cuts.of_all_groups
    monkeypatch.setattr(cuts, "of_all_groups", lambda _age_ms, due_ms: request(5_000, due_ms))
    story = Story("1 1s snapshot; 2 1s snapshot; 1 2s snapshot; 2 2s snapshot").play()
    assert (story.counts["snapshots_read"], max(asked_ms) < 2_000) == (4, True)


@pytest.mark.sampled
@pytest.mark.parametrize("resumed_ms", [2_001, 2_004, 2_007])
def test_a_cut_is_not_young_because_the_roots_leader_was_paused(resumed_ms):
    """Its first entries afterwards have the time of its last tick. Group 2 has gone on."""
    script = "2 0s settings timeout=10s; 3 0s settings entry=2; 2 500ms snapshot; 1 1s snapshot; "
    script += f"at 1050ms group 1 pause 1; at {resumed_ms}ms group 1 resume 1; "
    story = Story(f"{script}3 1200ms set k2; 2 1500ms snapshot age=300ms").play()
    assert (story.counts["snapshots_read"], story.counts["cuts_used"]) == (3, 3)


def test_the_wait_grows_for_a_slow_group_and_shrinks_again():
    """The time from one snapshot to the next shows it."""
    steps = "; ".join(["1 1s snapshot"] * 25)
    story = Story(
        f"duration 6s; at 1s group 2 slow-disk 1 25; at 2s group 2 slow-disk 1 1; {steps}"
    )
    times_ms = [each.at_ms for each in story.play().answers[1] if each.text == TOTAL]
    gaps_ms = [later - earlier for earlier, later in pairwise(times_ms)]
    assert len(times_ms) == 25
    assert max(gaps_ms) > 3 * min(gaps_ms[-5:])


@pytest.mark.parametrize(
    ("fault", "words"),
    [("slow-disk 1 600", "group 2 is slow"), ("crash 1", "group 2")],
)
def test_a_timeout_names_the_group(fault, words):
    """One that is too slow for any window, or down."""
    script = f"duration 5s; 1 0s settings patience=2s; 1 500ms snapshot; at 1s group 2 {fault}"
    answer = Story(f"{script}; 1 1.1s snapshot").play().answers[1][-1].text
    assert answer.startswith("TimedOutBefore: snapshot: no cut within timeout_ms")
    assert words in answer


@pytest.mark.long
@pytest.mark.parametrize(("lacking", "expected"), [(2, TOTAL), (3, "SnapshotLost")])
def test_a_read_goes_on_to_a_node_that_has_the_view(lacking, expected):
    """The snapshot is lost only if no node has it, whichever the client asks first."""
    for first in range(3):
        story = Story("nodes 3; 1 1s snapshot think=500ms")

        def lose_views(story=story, first=first):
            hosts = list(story.run.clusters[1].hosts.values())
            for host in (hosts * 2)[first : first + lacking]:
                state = host.core.service.tree.state
                state.views.open.clear()
                state.views.loaded_mark = state.mark

        story.run.world.after(1_400_000, lose_views)
        assert story.play().answers[1][0].text.startswith(expected)


def test_the_search_for_a_view_does_not_back_off():
    """Its pauses would outlast the session, and hold up all other calls."""
    story = Story("spares 3; 1 1s snapshot think=500ms")

    def lose_views():
        state = story.run.clusters[1].hosts[1].core.service.tree.state
        state.views.open.clear()
        state.views.loaded_mark = state.mark

    story.run.world.after(1_400_000, lose_views)
    (answer,) = story.play().answers[1]
    assert (answer.text.partition(":")[0], answer.at_ms < 2_500) == ("SnapshotLost", True)


def test_a_cut_far_outside_its_window_still_has_no_half_transfer():
    """The transfer carries the mark to the late group, which then refuses that cut."""
    script = "1 1s straggle for=200ms; 1 1s snapshot; 2 500ms transfer a1 a2 1; "
    script += "2 1.1s transfer a1 a2 5"
    with Patches() as patches:
        trust_no_clock(patches)
        assert [each.text for each in Story(script).play().answers[1]] == [TOTAL]
    with mutant_named("mark-not-carried").applied(), pytest.raises(Violation, match="the sum"):
        Story(script).play()


@pytest.mark.long
def test_the_stat_of_a_spread_path_leaves_out_what_a_move_has_staged():
    """Or has not yet swept. The cuts are at all stages of a move to its owner, and away."""
    moves = "; ".join(f"1 1s move cells {group} {third}" for group in (1, 2) for third in (3, 1))
    story = Story("; ".join(["workload audits", moves, *["2 1s snapshot cells"] * 15])).play()
    assert [each.text for each in story.answers[2]] == [TOTAL] * 15
    assert story.counts["reshards"] > 3


@pytest.mark.long
@pytest.mark.parametrize("workload", ["snapshots", "audits"])
def test_a_random_run_passes(workload):
    """Snapshots are read, and every property holds."""
    figures = run_seed(1, ScenarioOptions(workload=workload, duration_us=3_000_000)).figures
    assert figures["snapshots_read"] > 2
    assert not figures["undecided"]


@pytest.mark.long
@pytest.mark.parametrize("workload", ["snapshots", "audits"])
@pytest.mark.parametrize("first", range(0, 60, 30))
def test_sp_2_sp_7_random_runs_with_snapshots_pass(workload, first, totals):
    """Every snapshot has the same sum and its place in one order, in runs that are not idle."""
    options = ScenarioOptions(workload=workload, duration_us=3_000_000)
    counts = totals(range(first, first + 30), options, cuts_used=60)
    assert counts["snapshots_read"] > counts["cuts_used"]
    assert not counts["undecided"]
