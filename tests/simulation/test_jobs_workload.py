"""The jobs workload: scripted cases, random runs, and its scenario syntax."""

import pytest

from quorate.errors import BadInput
from quorate.lab.simulation.checks.jobs import JobChecker
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.catalogue import workload_named
from support.seeded_runs import scripted


def scenario(script):
    """A scenario of one node; a client's line is shortened to its number, time and step."""
    head = "workload jobs; duration 10s; "
    return scripted(head + script, seed=1)


def figures(script):
    return Run(scenario(script)).run().figures


@pytest.mark.parametrize(("missed", "runs", "count"), [("", 6, 4), ("all", 10, 0), ("skip", 5, 5)])
def test_occurrences_without_a_process_follow_the_argument(missed, runs, count):
    """Five of ten occurrences come due while the job is closed."""
    found = figures(f"1 0s job every=1s {missed}; 1 2.5s leave for=5s")
    assert (found["runs"], found["missed"]) == (runs, count)


@pytest.mark.sampled
@pytest.mark.parametrize("fault", ["clock /job ahead=8760h", "clock /job behind=8760h", "erase"])
def test_a_wrong_clock_or_a_deleted_record_costs_no_occurrence(fault):
    """The job runs as it would without."""
    found = figures(f"1 0s job every=1s; 1 2.5s {fault}")
    assert (found["runs"], found["missed"]) == (10, 0)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_random_runs_pass(seed):
    """With or without faults of the cluster, the job runs and every property holds."""
    faults = {"faults": ("none",)} if seed % 2 else {}
    options = ScenarioOptions(workload="jobs", duration_us=10_000_000, **faults)
    assert Run(draw_scenario(seed, options, workload_named)).run().figures["runs"]


@pytest.mark.parametrize(
    ("step", "message"),
    [("lock /l", "unknown step"), ("job /other", "is no JOB"), ("job every=0s", "at least 1ms")],
)
def test_a_wrong_step_is_refused(step, message):
    """The error says what is allowed."""
    with pytest.raises(BadInput, match=message):
        Run(scenario(f"1 0s {step}"))


@pytest.mark.parametrize("seed", range(4))
def test_random_runs_with_orders_pass(seed):
    """With or without faults of the cluster, every property holds."""
    faults = {} if seed % 2 else {"faults": ("none",)}
    options = ScenarioOptions(workload="operated-jobs", duration_us=5_000_000, **faults)
    assert Run(draw_scenario(seed, options, workload_named)).run().figures["runs"]


def test_missed_occurrences_are_logged_once_if_a_request_overtakes_their_claim(monkeypatch):
    """The claim is given back. The request runs first, and the claim then comes again."""
    script = (
        "workload operated-jobs; nodes 3; spares 2; duration 410ms; calm 5s; "
        "set start_wait_ms 2500; set election_timeout_ms 150; set heartbeat_ms 50; "
        "1 0s job every=700ms work=200ms; 1 100ms suspend for=1033ms; at 200ms remove-member 2; "
        "at 300ms crash 3; 1 300ms request; at 400ms crash 1; 4 400ms suspend for=130ms"
    )
    starts, on_start = [], JobChecker.on_start

    def note_start(checker, work, remarks):
        starts.append((work.claim.occurrence.cause, len(remarks)))
        on_start(checker, work, remarks)

    def is_overtaken(seed):
        starts.clear()
        Run(scripted(script, seed)).run()
        return starts[:2] == [("request", 1), ("schedule", 0)]

    monkeypatch.setattr(JobChecker, "on_start", note_start)
    assert any(map(is_overtaken, range(100)))
