"""Mutants of sessions and znodes, beyond the one seed that ``caught.txt`` has for each.

A run stops at its first violation, so some properties are never the first in that table. Here each
of them must report a mutant too.
"""

from pathlib import Path

import pytest

from quorate.errors import InvariantBroken
from quorate.lab.campaigns.trial import Failure, attempt
from quorate.lab.mutants.catalogue import mutant_named
from quorate.lab.simulation.checks.client_guarantees import SessionChecker
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import parse_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named
from support.hints import read_hints
from support.seeded_runs import scripted

from .scripts import SCRIPTS

HINTS = read_hints(Path(__file__).with_name("session_rules.txt"))
DURATION_US = 12_000_000

QUIET = """quorate scenario 1
seed 1
workload tree
nodes {nodes}
clients 3
duration 12s
calm 20s
set election_timeout_ms 500
client 1 at 0s open 600ms
client 2 at 0s open 600ms
client 3 at 0s open 600ms
client 1 at 1s create /e 1 ephemeral
client 2 at 1s create /f 1 ephemeral
client 3 at 1s create /g 1 ephemeral
"""
"""Clients that do little but keep their sessions."""


def suspended():
    """A laptop is suspended: the only node is paused, and so are its clients."""
    lines = ["at 3s pause 1", "at 5s resume 1"]
    lines += [f"client {client} at 2900ms sleep 2200ms" for client in (1, 2, 3)]
    return parse_scenario(QUIET.format(nodes=1) + "\n".join(lines), "suspended")


def cut_off():
    """Each node is cut off, and a session falls silent just before."""
    lines = []
    for node in (1, 2, 3):
        at_ms = 3_000 * node
        lines += [f"at {at_ms}ms isolate {node}", f"at {at_ms + 900}ms heal"]
        lines += [f"client 3 at {at_ms - 450}ms die", f"client 3 at {at_ms + 2_000}ms create /g 1"]
    return parse_scenario(QUIET.format(nodes=3) + "\n".join(lines), "cut off")


def must_report(mutant, script=None):
    """Find a run in which the property of the mutant's row is the first to report it."""
    options = ScenarioOptions(workload="tree", duration_us=DURATION_US)

    def scenario(seed):
        return scripted(script, seed) if script else draw_scenario(seed, options, workload_named)

    def reports(seed):
        with mutant_named(mutant).applied():
            verdict = attempt(scenario(seed))
        is_first = isinstance(verdict, Failure) and verdict.broken.name == HINTS[mutant].remark
        return is_first, verdict.events

    Run(scenario(HINTS[mutant].search(reports))).run()


@pytest.mark.long
@pytest.mark.parametrize("mutant", ["leaves-ephemerals-behind", "keeps-expired-sessions"])
def test_pl_11_the_property_of_a_rule_reports_its_mutant(mutant):
    """PL-11: some seed violates this property before any other."""
    must_report(mutant)


@pytest.mark.long
def test_pl_11_falling_sequence_numbers_are_seen_without_the_log(monkeypatch):
    """PL-11: the order of sequential names is checked even if replies are not."""
    monkeypatch.setattr(SessionChecker, "replies_are_what_the_log_says", lambda *_: None)
    must_report("counts-sequence-numbers-down")


@pytest.mark.long
def test_zk_2_search_finds_stale_answers_without_believing_any_zxid(monkeypatch):
    """ZK-2: with all checks of zxids off, the linearizability checker finds a stale sync."""
    for name in (
        "answers_are_newer_than_what_was_shown",
        "reads_show_the_tree_at_their_zxid",
        "sessions_never_see_the_past",
    ):
        monkeypatch.setattr(SessionChecker, name, lambda *_: None)
    script = SCRIPTS["syncs-without-a-quorum"]
    must_report("syncs-without-a-quorum", script)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("scenario", "mutant"),
    [
        (suspended, "counts-its-own-pause-as-silence"),
        (cut_off, "expires-at-the-first-entry"),
    ],
)
def test_a_paused_or_isolated_node_ends_no_live_session(scenario, mutant):
    """The scenario passes, and fails without the rule."""
    Run(scenario()).run()
    with mutant_named(mutant).applied(), pytest.raises(InvariantBroken):
        Run(scenario()).run()
