"""The locks workload: scripted cases for each rule, random runs, and its scenario syntax."""

import re

import pytest

from quorate.client.core import requests
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import ask
from quorate.errors import BadInput
from quorate.lab.campaigns.trial import Failure, attempt
from quorate.lab.mutants.locks import GROUP
from quorate.lab.simulation.checks.locks import LockChecker
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.scenario import parse_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named
from support import ROOT
from support.lock_mutants import SCRIPTED
from support.seeded_runs import must_break, run_seed, scripted

MUTANTS = {mutant.name: mutant for mutant in (*GROUP.mutants, *SCRIPTED.mutants)}

TWO_HOLDERS = "no two sure holders"
LEFT_BEHIND = "no contender is left behind"
NO_TURN = "waiters get their turn"
LEASE = "sessions outlast their leases"
NO_ZNODE = "sure holders have their znode"
WITHHELD = "lost locks are withheld"
WORK = "holders wait for earlier work"
CLOSING = "closing ends within a lease"
ALL_OR_NONE = "parties pass all or none"
NO_ANSWER = "parties get their answer"
WHOLE_GROUPS = "barriers open for whole groups"

QUEUE = "1 0s lock /l hold=9s; 2 0.6s lock /l hold=9s"
PERMITS = "1 0s lock /l permits=2 hold=9s; 2 0.6s lock /l permits=2 hold=9s; 3 1s lock /l permits=2"
DELAYED = "1 0s lock /l hold=9s delay=1s; 2 0.6s lock /l"
RESENT = (
    "2 0s lock /l; 1 0s settings timeout=3s hangup=0s; 1 1s deafen for=0.1s; 1 1s lock /l; "
    "1 1.05s reset; 1 1.05s lag by=100ms for=1s; at 1.5s fill 1; at 2.2s heal-disk 1"
)
LATECOMER = (
    "duration 18s; 1 0s lock /l hold=9s delay=16s; 2 1s lock /l{option}; 1 2s kill for=20s; "
    "at 3s jump-clock 1 1h; 3 17s lock /l{option}"
)
STOPPING = "duration 8s; 1 0s lock /l hold=9s stop={stop}; 2 0.6s lock /l; 1 4s {verb} /l"
UNNOTICED = f"{QUEUE} guarded; 1 1s release /l; 1 1.5s lock /l; 2 2s deafen for=1s; 1 2s delete /l"
COUNTED_UNAWARES = "1 0s meet /b wait=1.1s; 1 1s deafen for={fault}; 2 1.05s meet /b"

CASES = {
    "takes-over-without-listing": (TWO_HOLDERS, f"{QUEUE}; 3 1s lock /l; 2 2s release /l"),
    "takes-over-from-a-holder-with-a-delay": (
        WITHHELD,
        "1 0s lock /l hold=9s delay=1s; 2 0.6s lock /l; 1 1s kill for=9s",
    ),
    "trusts-the-watches-of-a-lost-connection": (
        NO_TURN,
        f"{QUEUE}; 2 1s reset for=50ms; 1 2s release /l",
    ),
    "writes-beside-readers": (TWO_HOLDERS, "1 0s lock /l shared hold=2s; 2 1s lock /l"),
    "reads-beside-a-writer": (TWO_HOLDERS, "1 0s lock /l hold=2s; 2 1s lock /l shared"),
    "grants-a-permit-too-many": (TWO_HOLDERS, PERMITS),
    "watches-one-holder-of-a-semaphore": (NO_TURN, f"{PERMITS}; 1 2s release /l"),
    "waits-for-foreign-znodes": (NO_TURN, "1 0s lock /l; 1 0.6s litter /l; 2 1s lock /l"),
    "waits-without-watching-itself": (
        "deposed waiters queue again",
        f"{QUEUE}; 1 1s delete /l place=2",
    ),
    "sleeps-through-missed-events": (NO_TURN, f"{QUEUE}; 2 1s reset for=50ms; 1 1s release /l"),
    "holds-without-a-znode": (
        "deposed holders are told",
        f"1 0s settings timeout=3s; {QUEUE}; 2 4s delete /l",
    ),
    "removes-a-living-holders-znode": (
        NO_ZNODE,
        f"{QUEUE}; 1 1s deafen for=1s; 2 1s delete /l all",
    ),
    "leaves-a-broken-hold-at-once": (
        WORK,
        "1 0s lock /l hold=9s stop=1s; 2 0.6s lock /l; 2 4s delete /l multi",
    ),
    "passes-the-check-of-a-broken-znode": ("guards refuse late writes", UNNOTICED),
    "gives-up-with-its-session": (
        "faults fail no waiter",
        "1 0s settings; 1 1s cut for=3s; 1 2.5s lock /l",
    ),
    "forgets-an-unanswered-create": (
        LEFT_BEHIND,
        "2 0s lock /l; 1 0s settings unnumbered; 1 1s deafen for=0.1s; 1 1s lock /l; 1 1.05s reset",
    ),
    "forgets-a-cancelled-wait": (LEFT_BEHIND, f"{QUEUE} wait=0.5s"),
    "forgets-a-lost-hold": (LEFT_BEHIND, f"{QUEUE}; 2 1s delete /l"),
    "holds-after-closing": (NO_ZNODE, f"{QUEUE}; 1 1s deafen for=1s; 1 1s close"),
    "trusts-the-refusal-of-a-resent-create": (LEFT_BEHIND, RESENT),
    "releases-only-once": (
        LEFT_BEHIND,
        f"1 0s settings request=0.2s; {QUEUE}; 1 1s reset for=0.3s; 1 1s release /l",
    ),
    "closes-while-its-work-runs": (WORK, STOPPING.format(stop="1s", verb="close")),
    "hands-over-while-its-work-runs": (WORK, STOPPING.format(stop="1s", verb="cancel")),
    "waits-for-its-work-for-ever": (LEFT_BEHIND, STOPPING.format(stop="1h", verb="cancel")),
    "overlooks-the-end-of-its-work": (LEFT_BEHIND, STOPPING.format(stop="0.1s", verb="cancel")),
    "closes-only-after-a-whole-lease": (CLOSING, STOPPING.format(stop="0.1s", verb="close")),
    "closes-only-when-it-is-connected": (
        CLOSING,
        "1 0s lock /l hold=9s stop=1h; 1 1s cut for=5s; 1 1s close",
    ),
    "takes-an-expiry-during-its-work-for-a-release": (
        WITHHELD,
        (
            "1 0s lock /l hold=9s stop=3s delay=2s; 2 0.6s lock /l; 1 1s cancel /l; "
            "1 1s reset for=1.4s"
        ),
    ),
    "fences-with-sequence-numbers": (
        "fences only rise",
        "1 1s lock /l hold=0s; 1 1s lock /l hold=0s; 2 5s lock /l",
    ),
    "guards-with-the-parent": ("guards refuse late writes", UNNOTICED),
    "skips-the-lock-delay": (WITHHELD, f"{DELAYED}; 1 1s kill for=9s"),
    "holds-without-a-delay-marker": (WITHHELD, f"{DELAYED}; 1 1s kill for=9s"),
    "takes-a-loss-for-a-release": (WITHHELD, f"{DELAYED}; 2 1s delete /l"),
    "times-the-delay-of-a-living-holder": (WITHHELD, f"{DELAYED}; 1 2s kill for=9s"),
    "shortens-the-delay-of-a-waiter": (WITHHELD, LATECOMER.format(option="")),
    "delays-after-a-release": (LEFT_BEHIND, "1 0s lock /l delay=9s; 2 0.6s lock /l"),
    "holds-beyond-its-lease": (NO_ZNODE, f"{QUEUE}; 1 1s pause for=3s"),
    "never-renews-its-lease": ("only faults end a hold", "1 0s lead /l hold=9s"),
    "counts-its-lease-from-the-reply": (
        LEASE,
        "2 0s lock /l; 1 0s settings; 1 1s deafen for=0.45s; 1 1s lock /l; 1 1.01s cut for=4s",
    ),
    "renews-its-lease-with-pings": (
        LEASE,
        (
            "nodes 3; 1 0s settings; 2 0s settings; 3 0s settings; at 1s isolate-outbound 2; "
            "at 3s heal; at 3.1s isolate-outbound 3"
        ),
    ),
    "leaves-no-margin-for-drift": (
        NO_ZNODE,
        f"at 0s drift-clock 1 100000ppm; 1 0s settings timeout=3s; {QUEUE}; 1 1s cut for=4s",
    ),
    "expires-without-checking-again": (
        LEASE,  # a follower's notices are lost, but one write gets through and commits slowly
        "nodes 3; set election_timeout_ms 500; 4 0s lock /l; at 1.2s isolate-outbound 2; "
        "at 2.53s heal; at 2.55s isolate-outbound 2"
        + "".join(
            f"; {n} 1s litter /l; {n} 2.54s litter /l; at 2.53s stall-disk {n} 0.3s"
            for n in (1, 2, 3)
        ),
    ),
    "takes-a-reset-for-a-hang-up": (NO_ZNODE, f"{QUEUE}; 1 1s reset-node for=2s"),
    "hangs-up-before-it-reconnects": (
        NO_ZNODE,
        f"1 0s settings hangup=100ms; {QUEUE}; 1 1s deafen for=2s",
    ),
    "ignores-hang-ups": (
        "dead contenders make way",
        f"1 0s settings timeout=3s; {QUEUE}; 1 4s kill",
    ),
    "trusts-hang-ups-of-proxies": (NO_ZNODE, f"1 0s settings proxy; {QUEUE}; 1 1s reset for=2s"),
    "counts-its-own-close-as-a-hang-up": (
        LEASE,
        (
            "nodes 3; 1 1s settings timeout=4s hangup=100ms; 1 1.1s pin for=4s; at 1.1s isolate 1; "
            "at 1.1s isolate 2; at 3.3s heal"
        ),
    ),
    "counts-a-party-twice": (WHOLE_GROUPS, "1 1s lag by=20ms for=1s; 1 1s meet /b; 1 1s meet /b"),
    "opens-for-one-group-only": (
        NO_ANSWER,
        "1 1.2s meet /b; 2 1.2s meet /b; 1 1.3s meet /b; 2 1.3s meet /b",
    ),
    "withdraws-after-it-was-counted": (ALL_OR_NONE, COUNTED_UNAWARES.format(fault="0.3s")),
    "trusts-an-unconfirmed-withdrawal": (ALL_OR_NONE, COUNTED_UNAWARES.format(fault="4s")),
    "takes-an-expiry-for-a-withdrawal": (
        ALL_OR_NONE,
        "1 0s meet /b wait=1.1s; 1 1s reset for=2s; 2 1.05s meet /b",
    ),
    "closes-without-withdrawing": (
        "only faults leave a party in doubt",
        "1 0s meet /b; 1 4s close",
    ),
    "arrives-again-after-an-unanswered-create": (
        NO_ANSWER,
        (
            "2 0s meet /b parties=3; 1 0s settings unnumbered; 1 1s deafen for=0.1s; "
            "1 1s meet /b parties=3; 3 1s meet /b parties=3; 1 1.05s reset"
        ),
    ),
    "arrives-after-giving-up": (
        ALL_OR_NONE,
        (
            "2 0s meet /b; 1 0s settings; 1 1s reset for=0.3s; 1 1.1s meet /b wait=0.1s; "
            "1 1.25s meet /b"
        ),
    ),
}


def scenario(script):
    """A scenario of one node; a client's line is shortened to its number, time and step."""
    head = "workload locks; duration 6s; "
    return scripted(head + script, seed=1)


def passed(given):
    """The outcome of a run that must pass."""
    verdict = attempt(given)
    assert not isinstance(verdict, Failure), verdict.describe()
    return verdict


def broken_by(name, script):
    """The property that a mutant violates."""
    with MUTANTS[name].applied():
        verdict = attempt(scenario(script))
    assert isinstance(verdict, Failure), "the mutant survived"
    return verdict.broken.name


@pytest.mark.sampled
@pytest.mark.parametrize("name", MUTANTS)
def test_each_rule_is_needed(name):
    """The rule's scenario passes with the rule and violates the expected property without it."""
    expected, script = CASES[name]
    must_break(expected, MUTANTS[name].patch, scenario(script))


@pytest.mark.parametrize("name", [name for name, case in CASES.items() if case[0] == NO_ZNODE])
def test_a_wrong_lease_leads_to_two_holders(name, monkeypatch):
    """Without the two checks that fire earlier, the same scenarios end with two sure holders."""
    for check in (NO_ZNODE, LEASE):
        monkeypatch.setattr(LockChecker, check.replace(" ", "_"), lambda *_: None)
    assert broken_by(name, CASES[name][1]) == TWO_HOLDERS


def test_the_fenced_store_refuses_a_paused_holder(monkeypatch):
    """Its write comes after its successor's; with fences that start over the store accepts it."""
    script = "duration 9s; 1 1s lock /l hold=9s; 1 2s pause for=6s; 2 6.5s lock /l"
    assert passed(scenario(script)).figures["fence_refused"] == 1
    monkeypatch.setattr(LockChecker, "fences_only_rise", lambda *_: None)
    assert broken_by("fences-with-sequence-numbers", script) == "fenced stores refuse late writes"


def test_the_delays_of_dead_readers_run_together():
    """A writer waits for the longest delay, not for their sum."""
    readers = (f"{n} 0s lock /l shared delay=2s hold=9s; {n} 4s kill for=9s; " for n in (1, 2, 3))
    assert passed(scenario("".join(readers) + "4 1s lock /l")).figures["grants"] == 4


@pytest.mark.sampled
@pytest.mark.parametrize("option", ["", " shared"])
@pytest.mark.parametrize("has_timer", [True, False])
def test_a_latecomer_does_not_shorten_the_delay_of_a_waiter(option, has_timer, monkeypatch):
    """The service's date jumps forward during the delay; a stamp may have no timer."""

    def stamp(self, marker):
        yield from ask(requests.set_data(*self._at(marker.name), b"", 0))

    if not has_timer:
        monkeypatch.setattr(ContenderCore, "_stamp", stamp)
    assert passed(scenario(LATECOMER.format(option=option))).figures["grants"] == 3


def test_callers_that_never_wait_get_the_lock_after_the_delay():
    """The first one starts the delay, the second comes too early, and the third holds."""
    tries = "; 2 2s lock /l try; 3 3s lock /l try; 4 4.2s lock /l try"
    outcome = passed(scenario("1 0s lock /l hold=9s delay=2s; 1 1s kill for=9s" + tries))
    assert outcome.figures["grants"] == 2


def test_a_create_that_a_full_disk_refuses_when_resent_leaves_no_znode():
    """The refusal says nothing about the first sending, which took effect."""
    assert passed(scenario(RESENT)).figures["grants"] == 2


def test_a_contender_ends_a_long_backoff():
    """Clients that were idle during a long outage get their locks in time."""
    clients = "".join(f"; {n} 0s settings; {n} 20.1s lock /l{n}" for n in (1, 2, 3, 4))
    outcome = passed(scenario("duration 21s; at 1s kill 1; at 20s restart 1" + clients))
    assert (outcome.figures["grants"], outcome.virtual_us // 1_000_000) == (4, 21)


def test_a_semaphore_ignores_foreign_znodes():
    """A persistent znode with a lock's name is no dispute about the number of permits."""
    script = "1 0s lock /l permits=2 hold=3s; 1 1s litter /l; 2 2s lock /l permits=2"
    assert passed(scenario(script)).figures["grants"] == 2


def test_a_slow_waiter_lets_others_pass():
    """A waiter whose link is too slow for a lease does not keep the next one waiting."""
    script = (
        f"duration 12s; {QUEUE}; 3 1s lock /l wait=9s; 2 2s lag by=350ms for=10s; 1 3s release /l"
    )
    assert passed(scenario(script)).figures["grants"] == 3


@pytest.mark.parametrize("verb", ["close", "cancel"])
def test_work_that_never_stops_keeps_the_lock_for_one_lease(verb):
    """The next contender holds long before the faults, and with them that work, end."""
    figures = passed(scenario(STOPPING.format(stop="1h", verb=verb))).figures
    assert (figures["grants"], figures["work_overdue"]) == (2, 1)


LOST_REPLY = "1 0s settings {how}; 1 0s meet /b wait=1.1s; 1 1s deafen for=0.3s; 1 1.2s reset"


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("script", "outcomes"),
    [
        (COUNTED_UNAWARES.format(fault="0.3s"), {"passed": 1, "passed_leaving": 1}),
        (COUNTED_UNAWARES.format(fault="4s"), {"passed": 1, "in_doubt": 1}),
        (
            "1 0s meet /b; 1 1s deafen for=0.3s; 2 1.05s meet /b; 1 1.1s close",
            {"passed": 1, "passed_leaving": 1},
        ),
        (LOST_REPLY.format(how=""), {"withdrawn": 1}),
        (LOST_REPLY.format(how="unnumbered"), {"withdrawn": 1}),
        (
            LOST_REPLY.format(how="unnumbered") + "; 2 1.05s meet /b",
            {"passed": 1, "passed_leaving": 1},
        ),
        ("1 0s settings; 1 1s reset for=4s; 1 1.1s meet /b wait=0.1s", {"withdrawn": 1}),
        ("1 0s meet /b; 1 1s release /b; 2 2s meet /b wait=0s", {"withdrawn": 2}),
        ("1 0s meet /b; 2 1s meet /b wait=0s", {"passed": 2}),
    ],
)
def test_a_party_that_gives_up_is_told_all_that_can_be_known(script, outcomes):
    """Neither a lost reply nor an outage before its arrival leaves it in doubt."""
    figures = passed(scenario(script)).figures
    told = {name[8:]: count for name, count in figures.items() if name.startswith("parties_")}
    assert told == outcomes


@pytest.mark.parametrize(
    "script", ["1 0s lock /l wait=30d delay=30d", "1 0s meet /b; 2 1s meet /b parties=3"]
)
def test_steps_that_the_client_would_refuse_are_no_violation(script):
    """A duration beyond the client's limit is cut to it, and a party in dispute withdraws."""
    passed(scenario(script))


def test_a_queue_that_never_drains_is_reported():
    """A waiter that still waits at the end of the run is a violation."""
    verdict = attempt(scenario("calm 1s; 1 0s lock /l hold=9s delay=1h; 1 1s kill"))
    assert verdict.broken.name == "all queues drain"


@pytest.mark.long
@pytest.mark.parametrize(("seed", "clients"), [(1, 4), (2, 4), (3, 4), (4, 20), (5, 20), (6, 20)])
def test_random_runs_pass(seed, clients):
    """Under all kinds of fault, locks are granted and every property holds."""
    options = ScenarioOptions(workload="locks", clients=clients, duration_us=10_000_000)
    assert passed(draw_scenario(seed, options, workload_named)).figures["grants"] >= clients


def test_the_scenario_on_the_page_does_what_it_says():
    """The paused holder loses the lock, and the store refuses its write."""
    page = (ROOT / "docs" / "internals/workloads.md").read_text(encoding="utf-8")
    scenarios = re.findall(r"(?s)```text\n(quorate scenario 1\n.*?)```", page)
    (text,) = [each for each in scenarios if "workload locks" in each]
    figures = passed(parse_scenario(text, "page")).figures
    assert (figures["grants"], figures["lost"], figures["fence_refused"]) == (2, 1, 1)


@pytest.mark.parametrize(
    ("step", "message"),
    [
        ("grab /l", "unknown step 'grab'"),
        ("lock", "write lock PATH"),
        ("lock /a/b", "directly below the root"),
        ("lock /l hold", "no option .*hold="),
        ("lock /l hold=soon", "not a duration"),
        ("lock /l permits=0", "at least 1"),
        ("lock /l permits=2 shared", "cannot be combined"),
        ("meet /b parties=0", "at least 1"),
        ("pause for=-1s", "at least 0s"),
    ],
)
def test_invalid_steps_are_refused(step, message):
    """The error comes before the run and says what is allowed."""
    with pytest.raises(BadInput, match=message):
        attempt(scenario(f"1 0s {step}"))


@pytest.mark.long
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(1268, id="a date that goes back does not shorten a delay"),
        pytest.param(1145, id="a paused former member reads a dead client's last ping late"),
        pytest.param(2821, id="a busy leader reads a rejection after it has resent"),
    ],
)
def test_seeds_with_rare_coincidences(seed):
    """No property is violated, and locks are granted."""
    options = ScenarioOptions(workload="locks", clients=20, duration_us=10_000_000)
    assert run_seed(seed, options).figures["grants"]


def test_a_lagging_node_brings_back_no_party_of_a_lost_cluster():
    """It applies the party's create after the other nodes have deleted that znode."""
    run_seed(236, ScenarioOptions(workload="locks", duration_us=5_000_000, clients=4))
