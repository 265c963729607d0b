"""The comparisons run to their end at tiny sizes, and their results make tables."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import headline
import machine
import plain_install
import programs
import pytest
import report
from libraries import LIBRARIES
from results import Results
from summaries import ACTOR_COSTS_MAX, ACTOR_RATES_MIN
from systems import SYSTEMS

from support import ROOT
from support.services import QUICK_JVM

pytestmark = [
    pytest.mark.process,
    pytest.mark.execs,
    pytest.mark.lasts(seconds=25),
    pytest.mark.skipif(shutil.which("cc") is None, reason="no C compiler here: apt install gcc"),
]

TINY = "--keys 100 --warmup 0.1 --rotations 1"
WITH_SIZES = """
import json, runpy, sys
from unittest.mock import patch

_, sizes, *sys.argv = sys.argv
sys.path[:1] = [sys.argv[0], f"{sys.argv[0]}/../tests"]
for name, size in json.loads(sizes).items():
    patch(name, size).start()
runpy.run_path(sys.argv[0], run_name="__main__")
"""


def run(line: str, directory: Path, sizes: dict[str, object] | None = None) -> Results:
    """``sizes`` replaces constants for which the benchmark has no flag."""
    if machine.file_system(directory) in machine.MEMORY_FILE_SYSTEMS:
        pytest.skip("benchmarks refuse a directory in memory: pass --basetemp")
    python = [sys.executable, "-c", WITH_SIZES, json.dumps(sizes)] if sizes else [sys.executable]
    command = [*python, str(ROOT / "bench"), *line.split(), "--json", "--dir", directory]
    done = subprocess.run(command, capture_output=True, text=True, timeout=540, check=False)
    assert done.returncode == 0, done.stderr
    head, *rows = map(json.loads, done.stdout.splitlines())
    results = Results(head, rows)
    assert all(table.rows for table in report.tables(results) + report.goal_tables(results))
    return results


def test_compare_reads_the_tree_before_it_changes_its_values(tmp_path: Path) -> None:
    """Whatever order is asked for, since a read of a longer value would be a wrong answer."""
    line = f"compare --only quorate {TINY} --minutes 0.01 --loads 4x2 --work set-1k,get,set-hot"
    assert run(line, tmp_path).values("work") == ["set-hot", "get", "set-1k"]


@pytest.mark.parametrize("name", ["quorate", "kazoo", "aetcd", "redis-py"])
def test_every_library_makes_its_calls(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each of its rows has a latency, and the checks of locks and counters hold."""
    system, distribution, *_ = LIBRARIES[name]
    if not SYSTEMS[system].version() or (distribution and not programs.version(distribution)):
        pytest.skip(f"no {name} or no {system} here: make bench-peers")
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", " ".join(QUICK_JVM))
    rows = run(f"programs --only {system} {TINY} --seconds 0.05", tmp_path).where(client=name)
    assert {(row["work"], row["load"]) for row in rows if row["p50_ms"] > 0} == {
        (work, load)
        for work, (_, loads) in programs.WORKS.items()
        for load in loads
        if programs.takes_part(name, work, load)
    }


@pytest.mark.alone
def test_the_overview_has_a_figure_from_each_part(tmp_path: Path) -> None:
    """The benchmarks accept its options, and their rows are those that the page looks for."""
    if machine.file_system(tmp_path) in machine.MEMORY_FILE_SYSTEMS:
        pytest.skip("benchmarks refuse a directory in memory: pass --basetemp")
    command = [sys.executable, ROOT / "bench", "overview", "--trial", "--only", "quorate"]
    text = subprocess.check_output([*command, "--dir", tmp_path], text=True, timeout=540)
    figures = (*headline.SERVER_FIGURES, *headline.PROGRAM_FIGURES)
    labels = [each.label.format(znodes=160) for each in figures if each.where != {"way": "stop"}]
    assert [label for label in labels if f"| {label} | **" not in text] == []
    assert "| with TLS |" in text
    assert ("| uncompiled |" in text) == plain_install.can_run()


def test_inserts_get_their_events_and_listings(tmp_path: Path) -> None:
    """A missing event or a wrong listing would end the run."""
    results = run(f"inserts --only quorate {TINY} --seconds 0.5 --tables 2", tmp_path)
    assert results.where(tables=2)[0]["ops_s"] > 0


def test_readers_of_feeds_and_of_etcd_get_every_change(tmp_path: Path) -> None:
    """A missing change would end the run. Each delay is positive, and shorter than the run."""
    if not SYSTEMS["etcd"].version() or not programs.version("aetcd"):
        pytest.skip("no aetcd or no etcd here: make bench-peers")
    results = run(f"feeds {TINY} --seconds 0.2", tmp_path, {"feeds.LOADS": {"50": [0, 1, 2]}})
    assert [row["ops_s"] > 0 for row in results.where(resets=0)] == [True] * 6
    assert [0 < row["p50_ms"] < 540_000 for row in results.where(work="paced")] == [True] * 2
    assert results.values("after_s")[0] > 0


def test_the_large_tree_is_deleted_to_the_last_znode(tmp_path: Path) -> None:
    """Deleting the parents succeeds only if Python and C agree on every path."""
    line = "large-tree --nodes 1 --znodes 2500 --passes 1 --seconds 0.3 --rest 0.01"
    assert run(line, tmp_path).values("left") == [2_500, 250, 0]


def test_the_cpu_of_a_write_is_measured_for_each_number_of_groups(tmp_path: Path) -> None:
    """Each has taken writes, and its nodes have worked for them."""
    results = run("group-cpu --rotations 1 --seconds 0.3", tmp_path, {"groups_stage.NODES": 1})
    assert [row["groups"] for row in results.rows if row["write_us"] > 0] == [1, 2, 4]


@pytest.mark.lasts(seconds=90)
def test_groups_are_measured_in_every_respect(tmp_path: Path) -> None:
    """The killed client has left a lock, and each of four groups holds a part of a spread path."""
    sizes = {
        "groups_stage.NODES": 1,  # the groups of `up` and of the regions still have three
        "groups_moves.ZNODES": 20_000,
        "groups_snapshots.TURNS": (True, False, False, True),
        "systems.Quorate.warmup_seconds": 0.1,
    }
    results = run("groups --rotations 1 --seconds 0.05 --keys 5000", tmp_path, sizes)
    assert {"ready", "idle", "share", "cpu", "commit", "freed"} <= set(results.values("kind"))
    assert 20 < results.where(kind="share")[0]["value"] < 30


@pytest.mark.alone
def test_a_rebuild_is_timed(tmp_path: Path) -> None:
    """Both deaths and the rebuild have a figure, and no znode is lost."""
    results = run("rebuild --rotations 1 --machines 4 --groups 2 --keys 200", tmp_path)
    assert len(results.values("title")) == 4


@pytest.mark.alone
def test_actors_are_measured_for_every_goal(tmp_path: Path) -> None:
    """No call fails while workers come and go, and each reminder runs once."""
    sizes = {"actors_stage.NODES": 1, "actors_rates.ACCOUNTS": (8, 100)}
    results = run("actors --rotations 1 --seconds 0.05 --actors 500", tmp_path, sizes)
    assert {*ACTOR_RATES_MIN, *ACTOR_COSTS_MAX} <= set(results.values("kind"))
    assert [row["value"] for row in results.where(kind="errors")] == [0, 0]
