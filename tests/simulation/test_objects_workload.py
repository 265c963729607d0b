"""The ``objects`` workload: random runs, scripts, and the mutants that need a script."""

import re
from collections import Counter

import pytest

from quorate.errors import BadInput
from quorate.simulation.mutants.objects import SCRIPTED
from quorate.simulation.plan import ScenarioOptions, draw_scenario
from quorate.simulation.scenario import format_scenario, parse_scenario
from quorate.simulation.trial import Failure, attempt
from quorate.simulation.workloads.catalogue import workload_named

OPTIONS = ScenarioOptions(workload="objects", duration_us=5_000_000)
FORCE_SNAPSHOT = f"2 1.5s put /b {'x' * 999} 1; " * 20


def each_client(step):
    """Eight clients, so that every node has some."""
    return "; ".join(f"{client} {step}" for client in range(1, 9))


SCRIPTS = {
    "queries-without-sync": (
        "queries are current",
        (
            f"nodes 3; clients 8; {each_client('0s put /a x 1')}; "
            "at 2s clog-inbound 3; at 2.2s heal; "
            f"1 2s put /a x 1; 2 2s put /a x 1; 3 2s put /a x 1; {each_client('2.1s look /a')}"
        ),
    ),
    "forgets-retry-times-at-a-restore": (
        "calls and upgrades finish",
        f"1 0s hold /a 3000; 1 1s hold /a 1; {FORCE_SNAPSHOT}at 2s kill 1; at 2.1s restart 1",
    ),
}


def scenario(script):
    """A scenario of one node; a client's line is shortened to its number, time and step."""
    head = "quorate scenario 1; seed 1; workload objects; nodes 1; duration 4s; calm 5s; "
    lines = re.sub(r"(?m)^(\d+) ", r"client \1 at ", (head + script).replace("; ", "\n"))
    return parse_scenario(lines, "script")


def passed(given):
    verdict = attempt(given)
    assert not isinstance(verdict, Failure), verdict.describe()
    return verdict


def test_random_runs_pass():
    """OR-2, OR-10: under all faults calls are linearizable and happen once; no run is idle."""
    totals = Counter()
    for seed in range(6):
        totals.update(passed(draw_scenario(seed, OPTIONS, workload_named)).figures)
    names = ("acknowledged", "refused", "woken", "withdrawn", "queries", "restored", "upgraded")
    assert all(totals[name] >= 3 for name in names), totals


def test_a_downgraded_node_may_be_the_first_to_reach_the_switch():
    """It stops within the batch, and the judge follows the next node."""
    assert passed(draw_scenario(132, OPTIONS, workload_named)).figures["lacked_code"]


def test_a_run_repeats_from_its_file():
    """A scenario that is written and read back gives the same run."""
    drawn = draw_scenario(7, OPTIONS, workload_named)
    assert passed(drawn) == passed(parse_scenario(format_scenario(drawn), "file"))


def test_a_conversion_serves_a_parked_call_and_stops_old_code():
    """The call outlives the restart of every node; the downgraded node needs the new class."""
    upgrade = "2 1.5s upgrade 1 10ms; 2 1.8s upgrade 2 10ms; 2 2.1s upgrade 3 10ms"
    script = f"nodes 3; 1 0s put /a x 1; 1 1s take /a x 3; {upgrade}; 2 3.5s downgrade 2 10ms"
    figures = passed(scenario(script)).figures
    assert (figures["woken"], figures["upgraded"], figures["lacked_code"]) == (1, 1, 1)


def test_a_client_can_be_paused_again_as_it_resumes():
    """The rest of its backlog waits for the second pause."""
    script = "1 0s pause 1s; 1 0.1s pause 1s; 1 0.2s put /a x 1"
    assert passed(scenario(script)).figures["acknowledged"] == 1


@pytest.mark.parametrize("mutant", SCRIPTED.mutants, ids=lambda mutant: mutant.name)
def test_a_script_catches_the_mutant(mutant):
    """The script passes with the rule, and violates a property without it."""
    broken, script = SCRIPTS[mutant.name]
    passed(scenario(script))
    with mutant.applied():
        assert attempt(scenario(script)).broken.name == broken


@pytest.mark.parametrize(
    ("step", "message"),
    [
        ("sell /a", "unknown step 'sell'"),
        ("take /a", "write take PATH ITEM COUNT"),
        ("look /a/b", "directly below the root"),
        ("pad /a 2000000", "BYTES must be 0 to"),
        ("pause -1s", "at least 0s"),
    ],
)
def test_invalid_steps_are_refused(step, message):
    """The error comes before the run and says what is allowed."""
    with pytest.raises(BadInput, match=message):
        attempt(scenario(f"1 0s {step}"))
