"""The recorded lines of a run of several groups."""

import pytest

from quorate.lab.campaigns.pages import record
from quorate.lab.campaigns.trial import attempt
from quorate.lab.simulation.scenario import parse_scenario
from quorate.lab.simulation.workloads.groups.steps import path_of
from support.recorded_runs import LATE_DECIDE, TRANSFER, lines, seeded, transfer

QUICK = TRANSFER.partition("at 2400ms")[0].replace("nodes 3", "nodes 1")


def steps_of(run, name):
    """Each step of a transaction, with "home" or "other" for its group."""
    return [
        ("home" if group == home else "other", step, who.split()[0])
        for each, home, group, step, who, *_ in lines(run, "t")
        if each == name
    ]


@pytest.mark.long
def test_nodes_entries_and_faults_belong_to_their_group():
    """Equal node numbers and indexes stay apart, and recording does not change the run."""
    verdict, run = transfer()
    assert verdict == attempt(parse_scenario(TRANSFER, "transfer"))
    assert {node for node, _ in lines(run, "n")} == {101, 102, 103, 201, 202, 203}
    assert all(sender // 100 == to // 100 for sender, to, *_ in lines(run, "m"))
    assert {group for index, *_, group in lines(run, "e") if index == 1} == {1, 2}
    assert lines(run, "f")[1:] == [("isolate 3", 1), ("crash 2", 2)]
    assert ([(101, 103), (102, 103), (103, 101), (103, 102)], 1) in lines(run, "cut")
    assert lines(run, "down") == [(202, "")]
    assert len(lines(run, "calm")) == 1


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("fault", "decision", "finish", "label"),
    [
        ("settings", ("committed", "client"), ("applied", "client"), "finish"),
        ("kill when=decided", ("committed", "client"), ("applied", "supervisor"), "finish"),
        ("kill when=prepared", ("aborted", "supervisor"), ("discarded", "supervisor"), "abort"),
    ],
)
def test_a_transaction_has_its_steps_locks_and_senders(fault, decision, finish, label):
    """The lines say how it ended and who finished it, and the logs use its name."""
    _, run = transfer(QUICK.replace("kill when=decided", fault))
    steps = [step for step in steps_of(run, "tx4") if step[1] != "confirmed"]
    assert steps == [("other", "prepared", "client"), ("home", *decision), ("other", *finish)]
    _, _, group, _, who, *locks = next(line for line in lines(run, "t") if line[0] == "tx4")
    assert (who, locks) == ("client 1", [[path_of(f"a{group}", 2)], []])
    labels = {text for _, _, text, where in lines(run, "e") if where == group}
    assert {"prepare tx4", f"{label} tx4"} <= labels


def test_a_late_decide_is_recorded_as_refused():
    """The client's second attempt is another transaction."""
    _, run = transfer(LATE_DECIDE)
    assert ("home", "refused", "client") in steps_of(run, "tx4")
    assert steps_of(run, "tx5")[-1] == ("other", "applied", "client")


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_every_recorded_prepare_is_finished_as_its_home_decided(seed):
    """No step is missed under faults, and the run is the same as without a recorder."""
    scenario = seeded(seed, workload="groups")
    verdict, run = record(scenario)
    assert verdict == attempt(scenario)
    steps = {(name, group, step) for name, _, group, step, *_ in lines(run, "t")}
    prepared = [line[:3] for line in lines(run, "t") if line[3] == "prepared"]
    assert prepared
    for name, home, group in prepared:
        end = "applied" if (name, home, "committed") in steps else "discarded"
        assert (name, group, end) in steps


def test_a_violation_within_a_group_names_the_group():
    """Its nodes are those of the page."""

    def plant(run):
        conduct = run.clusters[1].checkers.conduct
        run.world.at(1_000, lambda: conduct.nodes_stop_only_for_a_fault(3, "planted", False))

    failure, run = record(parse_scenario(TRANSFER, "transfer"), watch=plant)
    assert failure.detail.startswith("in group 2: node 3")
    assert lines(run, "!")[0][3]["nodes"] == [203]
