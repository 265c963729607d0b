"""A short run of object_faults.py, its check, and members in programs that compute."""

import signal

import pytest

from faults.object_faults import KINDS, check, running
from faults.workloads.tally import WRITERS
from support.harness import PATIENCE, wait_until


@pytest.mark.process
@pytest.mark.parametrize("kind", KINDS)
def test_each_member_is_killed_in_turn(tmp_path, kind):
    """No acknowledged command is lost or repeated, and parked calls are served once."""
    with running(tmp_path, kind, rate=100) as run:
        for node in run.cluster.nodes.values():
            run.kill(node)
        assert run.finish() == []
    assert run.served >= 40


@pytest.mark.process
def test_the_cluster_goes_on_while_its_leaders_program_computes(tmp_path):
    """Python code costs a transfer, a C call an election; the member catches up after both."""
    with running(tmp_path, "embedded", rate=30) as run:
        for number in (signal.SIGUSR1, signal.SIGUSR2):
            busy, waiters = run.cluster.leader(), run.answers("waiter")
            with run.busy(busy, number):
                before = run.answers("writer")

                def only_others_went_on(before=before):
                    now = run.answers("writer")
                    gains = sorted(now[each] - before[each] for each in now)
                    return gains[WRITERS - 1] <= 1 < gains[WRITERS]

                if number is signal.SIGUSR1:
                    busy.wait_logged("keep delaying this member")
                wait_until(only_others_went_on, PATIENCE, "the other programs are answered")
                run.open_gate()
            run.wait_served(waiters)
            run.wait_for_progress()
            busy.wait_logged("stepped down")
        assert run.finish() == []


@pytest.mark.parametrize(
    ("received", "count", "expected"),
    [
        ("1 2 end", 2, ""),
        ("1 2", 3, ""),
        ("1 2", 1, "are lost"),
        ("1 1 end", 2, "call 2 was answered with 1"),
        ("1 3", 3, "call 2 was answered with 3"),
        ("1 2 end", 3, "more were applied"),
        ("1 2", 4, "more were applied"),
    ],
)
def test_the_check_allows_only_a_killed_callers_last_call(received, count, expected):
    """Lost and repeated commands show in the answers or in the final count."""
    problems = check({"caller": received.split()}, {"caller": count})
    assert [expected in problem for problem in problems] == ([True] if expected else [])
