"""Short runs of hand_over.py and lock_faults.py, with limits that a busy machine can keep."""

import pytest

from faults.hand_over import measure
from faults.lock_faults import Run, Step
from faults.locking.judges import judge
from faults.locking.testbed import BUGS, Testbed

pytestmark = pytest.mark.process


def test_only_a_silent_holder_costs_a_session_timeout(tmp_path):
    """A release is faster than a hang-up, and a hang-up is faster than an expiry."""
    faults = ["kill", "pause", "cut-off", "sigterm", "leave"]
    best = {fault: min(times) for fault, times in measure(tmp_path, faults, 2, 3000).items()}
    assert max(best["sigterm"], best["leave"]) < 490 < best["kill"] < 1900
    assert max(best["pause"], best["cut-off"]) < 5000


def test_a_lock_and_an_election_under_faults(tmp_path):
    """Each kind of fault strikes holders and nodes, and every rule holds."""
    steps = [
        Step("kill", "", 0.2),
        Step("pause", "kill follower", 3),
        Step("sigterm", "cut-off leader", 1),
        Step("cut-off", "pause follower", 3),
        Step("kill", "kill all", 0.1),
    ]
    with Testbed(tmp_path, 2000) as bed:
        run = Run(bed)
        run.play(5, steps)
    assert run.problems == [], run.summary()
    assert any(event.kind == "refused" for event in bed.events)


def test_planted_bugs_are_found(tmp_path):
    """The reports of real processes are enough to find each planted bug."""
    expected = ("two sure holders", "a transaction accepted", "the fenced store accepted")

    def is_all_found(problems):
        return all(any(words in problem for problem in problems) for words in expected)

    def steps():
        for _ in range(10):  # a pause may just miss the hold
            yield Step("pause", "", 3)
            if is_all_found(judge(run.events("/lock"), (0, 0), [])):
                return

    with Testbed(tmp_path, 2000, BUGS) as bed:
        run = Run(bed)
        run.play(4, steps())
    assert is_all_found(run.problems)
