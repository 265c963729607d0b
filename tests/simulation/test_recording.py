"""Observers, the recorded lines, and the files that ``quorate simulate`` writes from them."""

import json
import re
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from quorate.cli.main import cli
from quorate.consensus.inspection import Inspector
from quorate.lab.campaigns.pages import ENDLESS, record, record_failure
from quorate.lab.campaigns.trial import attempt, failure_of
from quorate.lab.simulation.properties import Violation, catalogue
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import parse_scenario
from quorate.lab.simulation.timeline import Timeline
from quorate.protocol.zookeeper_client import create, once, set_data
from quorate.runpage import writer
from quorate.runpage.labels import describe_batch
from quorate.runpage.page import is_page, render
from quorate.runpage.shiviz import shiviz_log
from quorate.service.batch import Frames, Open, encode_run
from support.recorded_runs import (
    LAGGING_CANDIDATE,
    OUTDATED_VOTES,
    PARTITION,
    lines,
    partition,
    seeded,
    violation,
)
from support.seeded_runs import add_page


@pytest.fixture
def simulate(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("a.scenario").write_text(LAGGING_CANDIDATE)

    def simulate(line, code=0):
        result = CliRunner().invoke(cli, ["simulate", *line.split()])
        assert result.exit_code == code, result.output
        return result

    return simulate


@pytest.mark.long
@pytest.mark.sampled
@pytest.mark.parametrize(
    "options",
    [
        {"workload": "tree"},
        {"workload": "locks"},
        {"faults": ("identity", "crash")},
        {"engine": "paxos"},
        {"engine": "zab"},
    ],
    ids=str,
)
def test_observers_change_no_run(options):
    """Digest and all counters are the same with two observers as with none."""
    scenario, told = seeded(3, **options), []
    verdict, run = record(scenario, watch=lambda run: Timeline(run, told.append))
    assert verdict == attempt(scenario)
    assert len(run.events) > len(told) > 10


def test_every_loss_is_recorded_with_its_reason():
    """The lines agree with the network's own counters."""
    text = PARTITION.replace("16000", "16000,loss=0.05,corruption=0.03") + "at 1.2s crash 5\n"
    runs = []
    _, run = record(parse_scenario(text, "lossy"), watch=runs.append)
    counts, fates = runs[0].cluster.network.counts(), Counter(why for _, why in lines(run, "x"))
    assert len(lines(run, "m")) == counts.sent
    assert fates["cut"] + fates["lost"] == counts.cut + counts.lost
    assert set(fates) == {"cut", "lost", "damaged", "down"}


def test_an_engine_needs_no_inspector_of_its_own(monkeypatch):
    """Logs and leaders come from the Engine interface alone."""

    def essentials(run):
        return [(n, s.get("log")) for n, s in lines(run, "n") if "log" in s or s.get("r") == "L"]

    described = partition("zab")
    monkeypatch.setattr(writer, "inspector", lambda _: Inspector())
    plain = partition("zab")
    assert essentials(plain) == essentials(described)
    assert plain.head["kinds"]["Ack"][1] == "Ack, epoch {0}, match index {1}"


def test_a_violation_names_node_and_entry_as_data():
    """They survive the way from a worker process."""
    failure, run = violation()
    (index,) = [index for index, _, label in lines(run, "e") if label == "a=2"]
    assert (failure.nodes, failure.entries) == ((3,), (index,))
    assert failure_of(json.loads(json.dumps(failure.as_dict()))) == failure


def test_failures_that_do_not_repeat_or_end():
    """The first does not look like a success; the second is not run again."""
    failure, _ = violation()
    assert "not in the one shown" in lines(record_failure(failure), "!")[0][2]
    (endless,) = [each for each in catalogue() if each.name == ENDLESS]
    assert record_failure(replace(failure, broken=endless)) is None


def test_labels_hold_paths_and_no_secrets():
    """Anything that is not a batch is described by its size."""
    frames = create(b"/a", b"secret").frame(1) + once(set_data(b"/b", b"secret"), 1, 1).frame(2)
    batch = encode_run(Open(1, 1000, b"p" * 16, ())) + encode_run(Frames(1, 1, frames))
    assert describe_batch(batch) == "open session; create /a; set /b"
    assert describe_batch(batch[:9]) == "9 B"


def test_the_page_without_data_is_small():
    """At most 200 kB."""
    assert len(render(writer.RunWriter(lambda: 0)).encode()) <= 200_000


def test_shiviz_clocks_order_each_receipt_after_its_sending():
    """Every line matches the file's own pattern, and own clocks have no gaps."""
    pattern, delimiter, *events = shiviz_log(partition()).splitlines()
    assert delimiter == ""
    counts, sent, receipts = Counter(), {}, 0
    for line in events:
        host, clock, _, event = re.fullmatch(pattern.replace("(?<", "(?P<"), line).groups()
        clock = Counter(json.loads(clock))
        counts[host] += 1
        assert clock[host] == counts[host]
        assert clock <= counts
        if found := re.match(r"to (\w+): (.*)", event):
            sent.setdefault((host, found[1], found[2]), clock)
        elif found := re.match(r"from (\w+): (.*)", event):
            assert sent[found[1], host, found[2]] < clock
            receipts += 1
    assert receipts > 50


@pytest.mark.sampled
@pytest.mark.parametrize("command", ["run --first-seed 3 --duration 1s", "replay a.scenario"])
def test_commands_write_the_files_that_are_asked_for(simulate, command):
    """Standard output stays one JSON object, with the same digest."""
    plain = json.loads(simulate(f"{command} --json").stdout)
    assert not list(Path().glob("*.html"))
    result = simulate(f"{command} --json --html new/run.html --shiviz run.log")
    assert json.loads(result.stdout)["digest"] == plain["digest"]
    assert plain["command"] in Path("new/run.html").read_text("utf-8")
    assert "RequestVote" in Path("run.log").read_text()


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("run --seeds 2 --html x.html", "one run"),
        ("mutants --html x.html", "--only"),
        ("run --html a.scenario/x.html", "not a writable directory"),
        ("replay a.scenario --html a.scenario", "name the file to write"),
    ],
)
def test_bad_outputs_are_refused_before_the_run(simulate, line, advice):
    """The message tells what to do."""
    result = CliRunner().invoke(cli, ["simulate", *line.split()])
    assert result.exit_code != 0
    assert advice in f"{result.output}{result.exception}"


def test_a_violation_gets_a_page_that_replaces_only_a_page(simulate):
    """The user's own file of the same name stays."""
    with OUTDATED_VOTES.applied():
        for _ in range(2):
            assert "page     a.html" in simulate("replay a.scenario", 1).output
        assert '"!","leader completeness"' in Path("a.html").read_text("utf-8")
        Path("a.html").write_text("mine")
        assert "use --html" in simulate("replay a.scenario", 1).output
    assert Path("a.html").read_text() == "mine"


def test_a_failing_seed_gets_a_page_beside_its_scenario(simulate, monkeypatch):
    """Both go to ``--out``."""
    monkeypatch.setattr("quorate.lab.simulation.workloads.cells.Cells.apply", None)
    output = simulate("run --workload cells --duration 2s --faults none --out found", 1).output
    assert "page     found/quorate-0.html" in output
    assert is_page(Path("found/quorate-0.html"))


def test_a_failing_test_of_this_suite_names_its_page(tmp_path):
    """conftest.py calls this for every failing test."""
    with OUTDATED_VOTES.applied():
        with pytest.raises(Violation) as raised:
            Run(parse_scenario(LAGGING_CANDIDATE, "lagging")).run()
        add_page(raised.value, tmp_path, "test_x")
    assert raised.value.__notes__ == [f"page: {tmp_path / 'test_x.html'}"]
    assert is_page(tmp_path / "test_x.html")
