"""Short runs of takeover.py and lock_faults.py, which enforce the stated times themselves."""

import pytest

from faults.lock_faults import Run, Step
from faults.takeover import measure
from faults.workloads.contenders import BUGS, Testbed
from faults.workloads.hold_checks import check
from support.harness import PATIENCE

pytestmark = pytest.mark.process


LONG_SESSION_MS = 60_000


def test_a_release_waits_for_no_timeout(tmp_path):
    """With hang-ups ignored, only a release frees the lock long before the session ends."""
    times = measure(tmp_path, ["sigterm", "leave"], 1, LONG_SESSION_MS, hangup_timeout_ms=0)
    assert max(times["sigterm"] + times["leave"]) < LONG_SESSION_MS / 2


def test_a_killed_holder_costs_the_hangup_timeout(tmp_path):
    """Its lock is withheld for half a second, and free long before its session would end."""
    (time_ms,) = measure(tmp_path, ["kill"], 1, LONG_SESSION_MS)["kill"]
    assert 490 < time_ms < LONG_SESSION_MS / 2


def test_a_silent_holder_is_replaced_once_it_is_no_longer_sure(tmp_path):
    """The waiter takes over from a paused and from a cut-off holder, and no holds overlap."""
    assert set(measure(tmp_path, ["pause", "cut-off"], 1, 5000)) == {"pause", "cut-off"}


def test_a_lock_and_an_election_under_faults(tmp_path):
    """Each kind of fault strikes holders and nodes, and every rule holds."""
    steps = [
        Step("kill", "", 0.2),
        Step("pause", "kill a follower", 3),
        Step("sigterm", "cut off the leader", 1),
        Step("cut-off", "stop a follower", 3),
        Step("kill", "kill all", 0.1),
    ]
    with Testbed(tmp_path, 2000) as bed:
        run = Run(bed, vacant_seconds_max=PATIENCE / 2)
        run.play(5, steps)
    assert run.problems == [], run.summary()
    assert any(event.kind == "refused" for event in bed.events)


def test_planted_bugs_are_found(tmp_path):
    """The reports of real processes are enough to find each planted bug."""
    expected = ("two sure holders", "a transaction accepted", "the fenced store accepted")

    def is_all_found(problems):
        return all(any(text in problem for problem in problems) for text in expected)

    def steps():
        for _ in range(30):  # a pause may just miss the hold
            yield Step("pause", "", 3)
            if is_all_found(check(run.events("/lock"), (0, 0), [])):
                return

    with Testbed(tmp_path, 2000, BUGS) as bed:
        run = Run(bed, vacant_seconds_max=PATIENCE / 2)
        run.play(4, steps())
    assert is_all_found(run.problems)
