"""The ``objects`` workload: random runs, scripts, and the mutants that need a script."""

from collections import Counter

import pytest

from quorate.errors import BadInput
from quorate.lab.campaigns.trial import Failure, attempt
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.lab.simulation.workloads.object_steps import EFFECTS, HARMS
from support.object_mutants import SCRIPTED
from support.seeded_runs import must_break, scripted

OPTIONS = ScenarioOptions(workload="objects", duration_us=5_000_000)
FORCE_SNAPSHOT = f"2 1.5s put /b {'x' * 999} 1; " * 20


def each_client(step):
    """Eight clients, so that every node has some."""
    return "; ".join(f"{client} {step}" for client in range(1, 9))


def roll(verb, at_ms, gap_ms=0):
    """Restart three nodes."""
    return "".join(f"9 {at_ms + n * gap_ms}ms {verb} {n + 1} 10ms; " for n in range(3))


THREE = "nodes 3; clients 9; "
ONE_ITEM = "1 0s put /a x 1; "
KILL = "at 2s kill 1; at 2.1s restart 1"
SHAKY = [(1.4, "shaky /a"), (1.5, "first /new"), (3.5, "shaky /a")]
PLAIN = "objects behave like plain ones"
UPGRADES = "upgrades wait until they can succeed"
FINISH = "calls and upgrades finish"


SCRIPTS = {
    "keeps-the-changes-of-a-query": (
        "queries are current",
        f"{ONE_ITEM}1 1s stare /a; 1 2s look /a",
    ),
    "serves-a-parked-call-without-rights": (
        "calls run only with their rights",
        "1 0s hold /a 2000; 1 1s hold /a 1; 1 1.5s forbid /a",
    ),
    "switches-without-a-trial": (UPGRADES, "1 0s seal /a; 1 1s upgrade 1 10ms"),
    "runs-an-upgrade-twice": (PLAIN, f"{ONE_ITEM}2 1s upgrade 1 10ms; 2 2s edit 1 10ms"),
    "converts-at-the-present-time": (PLAIN, f"{ONE_ITEM}2 1s upgrade 1 10ms"),
    "queries-without-sync": (
        "queries are current",
        (
            f"nodes 3; clients 8; {each_client('0s put /a x 1')}; "
            "at 2s clog-inbound 3; at 2.2s heal; "
            f"1 2s put /a x 1; 2 2s put /a x 1; 3 2s put /a x 1; {each_client('2.1s look /a')}"
        ),
    ),
    "forgets-retry-times-at-a-restore": (
        FINISH,
        f"1 0s hold /a 3000; 1 1s hold /a 1; {FORCE_SNAPSHOT}{KILL}",
    ),
}


def scenario(script):
    """A scenario of one node; a client's line is shortened to its number, time and step."""
    head = "workload objects; duration 4s; calm 5s; "
    return scripted(head + script, seed=1)


def passed(given):
    verdict = attempt(given)
    assert not isinstance(verdict, Failure), verdict.describe()
    return verdict


@pytest.mark.long
def test_random_runs_pass():
    """OR-2, OR-10: under all faults calls are linearizable and happen once; no run is idle."""
    totals = Counter()
    names = ("acknowledged", "refused", "woken", "withdrawn", "queries", "restored", "upgraded")
    names += ("differed", "runners_ended")
    for seed in range(24):
        totals.update(passed(draw_scenario(seed, OPTIONS, workload_named)).figures)
        if seed >= 7 and all(totals[name] >= 2 for name in names):
            break
    assert all(totals[name] >= 2 for name in names), totals


def test_a_conversion_serves_a_parked_call_and_old_code_stops_no_node():
    """The call outlives the restart of every node; the downgraded node has kept the new class."""
    upgrade = f"{roll('upgrade', 1500, 300)}2 3.5s downgrade 2 10ms"
    figures = passed(scenario(f"{THREE}{ONE_ITEM}1 1s take /a x 3; {upgrade}")).figures
    assert (figures["woken"], figures["upgraded"], figures.get("lacked_code")) == (1, 1, None)


@pytest.mark.long
def test_a_class_goes_through_edits_and_back():
    """A parked call outlives every switch. The way back across the upgrade is held back."""
    rolls = ("upgrade", "renew", "edit", "upgrade", "downgrade")
    script = f"{THREE}duration 9s; {ONE_ITEM}1 1s take /a x 50; " + "".join(
        f"{roll(verb, 1500 * n, 200)}9 {1500 * n + 1200}ms put /a x 1; "
        for n, verb in enumerate(rolls, 1)
    )
    figures = passed(
        scenario(script.replace("9 8700ms put /a x 1", "9 8700ms put /a x 50"))
    ).figures
    assert (figures["upgraded_under_faults"], figures["acknowledged"], figures["woken"]) == (
        3,
        7,
        1,
    )


@pytest.mark.sampled
@pytest.mark.parametrize("nodes", ["1", "2,3", "1,2,3"])
@pytest.mark.parametrize("effect", EFFECTS)
def test_a_call_may_differ_or_do_harm_on_any_nodes(nodes, effect):
    """Also as the first of its object, and while the leader changes; nothing needs an operator."""
    calls = [f"1 {at}s {verb} x 0 {nodes} {effect} always; " for at, verb in SHAKY]
    figures = passed(scenario(THREE + ONE_ITEM + "".join(calls) + KILL)).figures
    assert figures.get("mended") is None
    assert figures.get("differed" if effect not in HARMS else "runners_ended")


def test_a_command_with_another_result_on_every_node_outlasts_a_restart_of_all():
    """No node runs it again."""
    script = f"{THREE}{ONE_ITEM}1 1.4s split /a; {roll('downgrade', 1500)}1 3.9s look /a"
    figures = passed(scenario(script)).figures
    assert (figures["differed"], figures["acknowledged"], figures["queries"]) == (1, 2, 1)


def test_a_client_can_be_paused_again_as_it_resumes():
    """The rest of its backlog waits for the second pause."""
    script = "1 0s pause 1s; 1 0.1s pause 1s; 1 0.2s put /a x 1"
    assert passed(scenario(script)).figures["acknowledged"] == 1


def test_parked_calls_that_time_out_never_happen():
    """Client 3 limits one call by ``timeout_ms`` and the other by ``asyncio.timeout``."""
    script = f"{ONE_ITEM}clients 3; 3 1s take /a x 2; 3 1s take /a x 2; 1 2s put /a x 9"
    figures = passed(scenario(script)).figures
    assert (figures["parked"], figures["woken"], figures["acknowledged"]) == (2, 0, 2)


def test_a_cancelled_call_that_has_happened_returns_its_result():
    """The caller is cancelled before it hears that its call was served."""
    script = "2 1s take /a x 2; 2 2s deafen 300ms; 1 2.1s put /a x 1; 2 2.2s withdraw /a"
    assert passed(scenario(ONE_ITEM + script)).figures["woken"] == 1


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", SCRIPTED.mutants, ids=lambda mutant: mutant.name)
def test_a_script_catches_the_mutant(mutant):
    """The script passes with the rule, and violates a property without it."""
    broken, script = SCRIPTS[mutant.name]
    must_break(broken, mutant.patch, scenario(script))


@pytest.mark.parametrize(
    ("step", "message"),
    [
        ("sell /a", "unknown step 'sell'"),
        ("take /a", "write take PATH ITEM COUNT"),
        ("look /a/b", "directly below the root"),
        ("pad /a 2000000", r"no BYTES \(0 to 100000\)"),
        ("pause -1s", "at least 0s"),
        ("shaky /a x 0 1 value never", r"no WHEN \(live\|replay\|always\)"),
    ],
)
def test_invalid_steps_are_refused(step, message):
    """The error comes before the run and says what is allowed."""
    with pytest.raises(BadInput, match=message):
        attempt(scenario(f"1 0s {step}"))
