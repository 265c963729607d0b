"""The ``objects`` workload: random runs, scripts, and the mutants that need a script."""

from collections import Counter

import pytest

from quorate.errors import BadInput
from quorate.lab.campaigns.trial import Failure, attempt
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named
from support.mutants import catches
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
SPLIT = "objects never split the tree"
PLAIN = "objects behave like plain ones"
REPAIRS = "repairs keep what a majority has"
UPGRADES = "upgrades wait until they can succeed"
EQUAL = "copies become equal again"
FINISH = "calls and upgrades finish"


def odd(effect, node=1, when="live", count=0):
    """One of three nodes makes something else of a command; node 1 leads."""
    return f"{THREE}{ONE_ITEM}1 1.4s shaky /a x {count} {node} {effect} {when}; "


SCRIPTS = {
    "keeps-the-changes-of-a-query": (
        "queries are current",
        f"{ONE_ITEM}1 1s stare /a; 1 2s look /a",
    ),
    "never-rests": ("runaway methods rest", f"{ONE_ITEM}1 1s spin /a; 1 1s spin /a"),
    "forgets-rests-at-a-restore": (
        "callers get their outcome",
        f"{ONE_ITEM}1 1.4s spin /a; {FORCE_SNAPSHOT}2 1.6s downgrade 1 10ms; 3 1.9s spin /a",
    ),
    "thaws-at-a-restore": (SPLIT, f"{THREE}{ONE_ITEM}1 1.1s split /a; {FORCE_SNAPSHOT}{KILL}"),
    "serves-a-parked-call-without-rights": (
        "calls run only with their rights",
        "1 0s hold /a 2000; 1 1s hold /a 1; 1 1.5s forbid /a",
    ),
    "switches-without-a-trial": (UPGRADES, "1 0s seal /a; 1 1s upgrade 1 10ms"),
    "switches-during-a-sweep": (UPGRADES, f"{ONE_ITEM}2 1s upgrade 1 10ms; 2 1026ms edit 1 10ms"),
    "runs-an-upgrade-twice": (PLAIN, f"{ONE_ITEM}2 1s upgrade 1 10ms; 2 2s edit 1 10ms"),
    "converts-at-the-present-time": (PLAIN, f"{ONE_ITEM}2 1s upgrade 1 10ms"),
    "wakes-no-call-at-a-switch": (
        FINISH,
        f"{THREE}{ONE_ITEM}1 1.2s take /a x 3; {roll('upgrade', 1500, 300)}",
    ),
    "converts-the-living-object": (
        "replicas have equal objects",
        "1 0s put /a x 1; 1 0s seal /a; 2 1s upgrade 1 10ms; 2 3.9s renew 1 10ms",
    ),
    "ignores-a-seal": (EQUAL, odd("value", node=2)),
    "seals-any-hash": ("seals need a majority", odd("value")),
    "lets-a-doubted-copy-vote": (
        REPAIRS,
        f"{ONE_ITEM}1 1s shaky /a x 0 1 refusal replay; {KILL}",
    ),
    "settles-from-the-odd-node": (REPAIRS, odd("value")),
    "settles-with-a-stale-copy": (
        REPAIRS,
        odd("value", node=3)
        + "".join(f"at 1.3s slow-disk {node} 20; " for node in (1, 2, 3))
        + "2 1s take /a x 9; " * 30
        + "".join(f"2 {1500 + 5 * n}ms withdraw /a; " for n in range(30)),
    ),
    "stays-frozen-after-a-set": (EQUAL, f"{THREE}{ONE_ITEM}1 1.1s split /a"),
    "refuses-a-call-without-a-zxid": (SPLIT, odd("refusal")),
    "keeps-objects-in-the-digest": (SPLIT, odd("wait")),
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
    for seed in range(4):
        totals.update(passed(draw_scenario(seed, OPTIONS, workload_named)).figures)
    names = ("acknowledged", "refused", "woken", "withdrawn", "queries", "restored", "upgraded")
    names += ("repaired", "put_off")
    assert all(totals[name] >= 2 for name in names), totals


def test_a_conversion_serves_a_parked_call_and_old_code_stops_no_node():
    """The call outlives the restart of every node; the downgraded node has kept the new class."""
    upgrade = f"{roll('upgrade', 1500, 300)}2 3.5s downgrade 2 10ms"
    figures = passed(scenario(f"{THREE}{ONE_ITEM}1 1s take /a x 3; {upgrade}")).figures
    assert (figures["woken"], figures["upgraded"], figures.get("lacked_code")) == (1, 1, None)


@pytest.mark.long
def test_a_class_goes_from_level_1_through_edits_and_back():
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
@pytest.mark.parametrize("node", [1, 2], ids=["leader", "follower"])
@pytest.mark.parametrize(
    ("effect", "count"), [("value", 0), ("refusal", 0), ("wait", 0), ("spin", 0), ("value", 9)]
)
def test_a_wrong_copy_is_repaired(node, effect, count):
    """Also if only that node parks the call, or only the others do."""
    figures = passed(scenario(odd(effect, node, count=count))).figures
    assert (figures["repaired"], figures["overruled"], figures.get("mended")) == (1, 0, None)


@catches("lets-a-users-rest-decide", match=SPLIT)
def test_a_method_that_rests_on_one_node_splits_no_tree():
    """That node alone puts off the commands behind it, and yet applies each plain write."""
    calls = "2 1.41s shaky /a x 0 3 value live; 2 1.41s put /a x 1; 2 1.41s note /a"
    assert passed(scenario(odd("spin", node=3) + calls)).figures["notes"] == 1


def test_an_object_that_was_set_at_level_1_has_all_its_fields_at_level_2():
    """The set leaves out fields with defaults, and the upgrade reads them."""
    script = f"{ONE_ITEM}1 0.5s set /a; 2 1s renew 1 10ms; 2 2.5s edit 1 10ms"
    assert passed(scenario(script)).figures["upgraded"] == 1


def test_a_replay_that_differs_is_repaired():
    """The seal in the log shows it."""
    assert passed(scenario(odd("value", when="replay") + KILL)).figures["repaired"] == 1


def test_a_call_is_audited_although_all_nodes_restart_before_its_mark():
    """Their snapshots say which objects are not sealed."""
    calls = f"{ONE_ITEM}1 1.45s put /a x 1; 1 1.49s shaky /a x 0 2 value live; {FORCE_SNAPSHOT}"
    script = THREE + calls + roll("downgrade", 1560)
    assert passed(scenario(script)).figures["repaired"] == 1


def test_an_object_without_a_majority_is_frozen_until_it_is_set():
    """Another object is served meanwhile, and the set gives all nodes the same digest."""
    calls = "1 4.6s put /a x 1; 1 4.6s put /b x 1; 1 4.7s set /a; 1 4.8s put /a x 1"
    figures = passed(scenario(f"{THREE}duration 5s; {ONE_ITEM}1 1.1s split /a; {calls}")).figures
    assert (figures["failed"], figures["acknowledged"], figures.get("mended")) == (1, 4, None)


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
