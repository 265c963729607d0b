"""Recorded runs for the tests of the run page. As a script, it redraws the README's picture."""

import re
import tempfile
from dataclasses import replace
from pathlib import Path

from quorate.lab.campaigns.pages import record
from quorate.lab.mutants.catalogue import mutant_named
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.scenario import parse_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.runpage.page import write_page
from support import ROOT
from support.browser import Browser

DOCS = ROOT / "docs"
PARTITION, TRANSFER = re.findall(
    r"```scenario\n(.*?)```", (DOCS / "reference/run-page.md").read_text("utf-8"), re.DOTALL
)
LATE_DECIDE = """quorate scenario 1
seed 1
workload groups
groups 2
nodes 1
clients 1
duration 3s
client 1 at 0s settings timeout=10s
client 1 at 1s pause when=prepared for=1500ms
client 1 at 1s transfer a1 a2 10
"""
"""The client sends its decide after a supervisor has aborted the transaction."""
LAGGING_CANDIDATE = """quorate scenario 1
seed 2
workload cells
nodes 3
clients 3
duration 2s
set election_timeout_ms 300
set heartbeat_ms 100
set hints 0
at 0s link-quality latency_us=9000..16000
client 2 at 200ms write a 1
at 350ms isolate 3
client 3 at 400ms write a 2
at 800ms crash 1
at 850ms heal
"""
"""Node 3 misses a write and then campaigns: a violation under ``OUTDATED_VOTES``."""
OUTDATED_VOTES = mutant_named("votes-for-outdated-logs")


def partition(engine="raft", **head):
    """The run on docs/reference/run-page.md."""
    return record(replace(parse_scenario(PARTITION, "partition"), engine=engine), **head)[1]


def transfer(text=TRANSFER):
    """Verdict and recording of the run of two groups on run-page.md, or of another."""
    return record(parse_scenario(text, "transfer"))


def violation():
    """Verdict and recording of a run in which a node without a committed entry is elected."""
    with OUTDATED_VOTES.applied():
        return record(parse_scenario(LAGGING_CANDIDATE, "lagging"))


def seeded(seed, seconds=3, **options):
    """The scenario of a seed."""
    scenario_options = ScenarioOptions(duration_us=seconds * 1_000_000, **options)
    return draw_scenario(seed, scenario_options, workload_named)


def lines(run, kind):
    """The fields of all lines of one kind."""
    return [line[2:] for line in run.events if line[1] == kind]


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, Browser() as browser:
        path = Path(folder, "run.html")
        write_page(path, partition(title="A partition replaces the leader"))
        browser.emulate(1400, 720, scale=1.25)
        browser.open(path)
        step = browser.evaluate(
            "page.run.steps.findIndex(s => /3 commits entry 6/.test(s.headline))"
        )
        browser.open(path, f"step={step + 1}&zoom=3.9")
        browser.screenshot(DOCS / "images" / "run-page.png")
