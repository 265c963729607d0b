"""The groups workload: scripted commits, random runs, and scenarios of several clusters."""

import re
from collections import Counter
from dataclasses import replace

import pytest

from quorate.errors import BadInput
from quorate.lab.campaigns.shrink import shrink
from quorate.lab.campaigns.trial import Failure, attempt
from quorate.lab.mutants.catalogue import mutant_named
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.timeline import Timeline
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.lab.simulation.workloads.groups.namespace import Namespace
from support.seeded_runs import must_break, run_seed, scripted

OPTIONS = ScenarioOptions(workload="groups", duration_us=3_000_000)


def scenario(script):
    """Two groups of one node; a client's line is shortened to its number, time and step."""
    return scripted(f"workload groups; groups 2; duration 3s; {script}", seed=1)


def story(script):
    """The counters of a run, and its trace as one text."""
    run, lines = Run(scenario(script)), []
    Timeline(run, lambda line: lines.append(f"{line.who} {line.what}"))
    return Counter(run.run().figures), "\n".join(lines)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("point", "balances"),
    [
        ("prepare", (100, 100)),
        ("prepared", (100, 100)),
        ("decide", (95, 105)),
        ("decided", (95, 105)),
        ("finish", (95, 105)),
    ],
)
def test_supervisors_finish_the_commit_of_a_dead_client(point, balances):
    """It happens in both groups if its decide was sent, and otherwise in neither."""
    counts, text = story(
        f"1 1s crash when={point}; 1 1s transfer a1 a2 5; 2 1.1s balance a1; 2 1.1s balance a2"
    )
    assert tuple(map(int, re.findall(r"balance a.: (\d+)", text))) == balances
    assert counts["waiting_reads"] == (point != "finish")


def test_a_zookeeper_client_only_waits_for_a_lock():
    """Its pipelined writes are parked, and applied in order when the transaction is over."""
    counts, _ = story(
        "1 1s pause when=prepared for=300ms; 1 1s both k1 k2; "
        "2 1.1s zookeeper 1 k1 d1 k2 k1; 3 1.1s zookeeper 2 k2 k1 k2"
    )
    assert (counts["parked_writes"], counts["plain_answers"]) == (1, 9)


def test_a_lock_on_a_spread_folder_is_refused():
    """The refusal is the step's answer, and does not fail the run."""
    _, text = story("1 1s spread d2; 1 1s lock d2 k1")
    assert "/d2 is spread over the groups" in text


def test_an_action_hits_its_own_group_or_all():
    """Without a group it hits that node of each."""
    _, text = story("at 1s group 2 crash 1; at 1.1s restart 1; at 2s kill 1")
    assert re.findall(r"node (\S+) is down", text) == ["2.1", "1.1", "2.1"]


def test_groups_draw_from_streams_of_their_own():
    """Otherwise the directories of nodes with the same number would have the same id."""
    run = Run(scenario("groups 3"))
    run.run()
    assert len({cluster.hosts[1].directory_id for cluster in run.clusters}) == 3


@pytest.mark.long
@pytest.mark.parametrize("seed", [2, 3])
def test_a_random_run_passes(seed):
    """Transactions commit across groups, and every property holds."""
    figures = run_seed(seed, OPTIONS).figures
    assert figures["commits_across"] > 3
    assert not figures["undecided"]


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, 200, 50))
def test_random_runs_pass_and_reach_the_hard_cases(first, totals):
    """Every property holds, in runs that are not idle."""
    reached = (
        "conflicts parked_writes waiting_reads supervisor_committed supervisor_aborted moved "
        "snapshots_prepared restored_prepared grants events plain_answers"
    )
    floors = dict.fromkeys(reached.split(), 0)
    counts = totals(range(first, first + 50), OPTIONS, commits_across=500, **floors)
    assert not counts["undecided"]


@pytest.mark.long
def test_shrinking_drops_a_group_that_a_failure_does_not_need():
    """Its faults go with it."""

    def fails(each):
        verdict = attempt(each)
        return verdict if isinstance(verdict, Failure) else None

    script = "groups 3; 1 1s zookeeper 1 k2; 2 1s transfer a1 a3 1; at 1s group 3 crash 1"
    with mutant_named("foreign-path-is-missing").applied():
        small = shrink(scenario(script), fails).scenario
    assert (small.groups, small.actions, len(small.steps)) == (2, (), 1)


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("1 0s pay a1", "unknown step"),
        ("1 0s transfer a1 a2", "write transfer ACCOUNT ACCOUNT NUMBER"),
        ("1 0s delete k1", "'k1' is no VOLATILE"),
        ("1 0s kill when=never", "when is one of"),
        ("at 1s group 3 crash 1", "a group that does not exist"),
        ("at 1s group 2", "as in `group 2 crash 1`"),
        ("groups 0", "groups must be 1 to"),
        ("groups 1", "needs `groups 2` or more"),
        ("set founding 1", "needs a single group"),
    ],
)
def test_a_wrong_scenario_is_refused(script, message):
    """The error says what is allowed."""
    with pytest.raises(BadInput, match=message):
        Run(scenario(script))


def test_other_workloads_have_no_groups():
    """They would leave all clusters but the first without clients."""
    with pytest.raises(BadInput, match="needs a single group"):
        Run(replace(scenario(""), workload="tree"))


@pytest.mark.long
def test_a_listing_that_repeats_its_children_fails_the_run():
    """Runs check their listings. The mutant that would show it needs a rare coincidence."""

    def repeat_children(patches):
        def check(self, parent, names):
            return original(self, parent, names * 2)

        original = patches.put(Namespace, "check_listing", check)

    drawn = draw_scenario(1, replace(OPTIONS, workload="moves"), workload_named)
    must_break("listings give each child once", repeat_children, drawn)
