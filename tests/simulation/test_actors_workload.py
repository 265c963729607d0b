"""The workloads of actors: scripted cases, random runs, and their scenario syntax."""

import pytest

from quorate.actors.core.activation import Activation
from quorate.actors.core.record import CachedRecord
from quorate.errors import BadInput
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.catalogue import workload_named
from support.seeded_runs import must_break, scripted


def scenario(script):
    """A scenario of one node, in which client 1 is a worker and client 4 is not.

    A client's line is shortened to its number, time and step.
    """
    head = "workload actors; duration 2s; "
    head += "1 0s settings hangup=100ms; 4 0s settings caller; "
    return scripted(head + script, seed=1)


def figures(script):
    return Run(scenario(script)).run().figures


@pytest.mark.parametrize("drain", ["1.02s", "1.2s"])
def test_a_drain_does_not_wait_for_a_callee_that_no_worker_takes_over(drain):
    """The only worker has released the callee's partition, so the transfer runs again later."""
    found = figures(f"4 1s transfer ann ben think=800ms; 1 {drain} term for=10ms")
    assert found["conflicts"]
    assert "unknown" not in found


@pytest.mark.parametrize("how", ["", "mail"])
def test_a_job_that_ends_its_workers_is_set_aside(how):
    """After three of them, and the actor goes on."""
    found = figures(f"4 500ms poison ann {how}; 4 1.9s deposit ann")
    assert (found["set_aside"], found["partitions_taken"] % 4) == (1, 0)


def test_a_call_whose_reply_is_lost_gets_its_saved_answer():
    """It is sent again, and does not run again."""
    found = figures("4 500ms get ann; 4 1s mute for=1s; 4 1s deposit ann; 4 1.1s drop")
    assert (found["repeats"], found["commands"]) == (1, 1)


@pytest.mark.parametrize("killed", ["983ms", "984ms"])
def test_a_message_to_another_group_runs_although_its_worker_dies_in_the_commit(killed):
    """Before and after the decision. The run must not end while the other group is prepared."""
    script = "workload actors-in-groups; groups 2; duration 1s; 1 0s settings hangup=100ms; "
    script += "4 0s settings caller; 4 500ms get dee; 4 500ms get cat; "
    script += f"4 980ms post dee cat delay=20ms; 4 {killed} kill dee for=5ms"
    assert Run(scripted(script, seed=1)).run().figures["messages"] == 1


@pytest.mark.long
@pytest.mark.sampled
@pytest.mark.parametrize("workload", ["actors", "actors-in-groups"])
@pytest.mark.parametrize("seed", range(10))
def test_random_runs_pass(workload, seed):
    """With or without faults of the nodes, commands are saved and every property holds."""
    faults = {"faults": ("none",)} if seed % 2 else {}
    options = ScenarioOptions(workload=workload, duration_us=2_000_000, **faults)
    assert Run(draw_scenario(seed, options, workload_named)).run().figures["saves"]


@pytest.mark.parametrize(
    ("step", "message"),
    [
        ("lock /l", "unknown step"),
        ("deposit bob", "'bob' is no KEY"),
        ("transfer ann", "write transfer KEY KEY"),
        ("promise ann times=0", "out of range"),
    ],
)
def test_a_wrong_step_is_refused(step, message):
    """The error says what is allowed."""
    with pytest.raises(BadInput, match=message):
        Run(scenario(f"1 0s {step}"))


LAGGING_RELOAD = (
    "workload actors; nodes 3; duration 3s; set election_timeout_ms 500; 1 0s settings timeout=3s; "
    "2 0s settings timeout=3s; 4 0s settings caller; 4 1.5s deposit ann; 4 1.5s deposit ben; "
    "at 2s clog-inbound 2; 4 2s transfer ann ben; at 2.03s fill 2; 4 2.05s deposit ben; "
    "4 2.1s get ben; at 2.3s heal"
)


def reloads_without_a_sync(patches):
    def load(self):
        self._hold.has_joined = False
        return original(self)

    original = patches.put(Activation, "_load", load)
    patches.put(CachedRecord, "has_seen", lambda *_: True)  # the query would notice by itself


@pytest.mark.long
def test_a_reload_sees_the_commit_of_a_transaction_that_the_actor_has_joined():
    """Another worker has made it, and this one's node lags. Without the sync a query is stale."""
    outcome = must_break("no query is stale", reloads_without_a_sync, scripted(LAGGING_RELOAD, 3))
    assert outcome.figures["refused_saves"]
