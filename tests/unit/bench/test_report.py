"""Tables, plots and the page show what the lines of JSON hold."""

from pathlib import Path
from xml.etree import ElementTree as ET

import headline
import page
import pytest
import report
from results import Results, ratios

HEAD = {"date": "2026-01-01", "hardware": "a machine", "versions": {"quorate": "1"}}


def comparison(noise: float = 0.01) -> Results:
    """Two systems, three rotations; the machine is half as fast in the second."""
    results = Results(HEAD | {"subject": "compare"})
    speeds = {"quorate": 3000.0, "zookeeper": 1000.0}
    for rotation, pace in enumerate((1.0, 0.5, 1.1), 1):
        for system, speed in speeds.items():
            for load in ("1x1", "16x1"):
                results.add(
                    rotation=rotation,
                    system=system,
                    work="set",
                    title="setData",
                    load=load,
                    ops_s=speed * pace,
                    p50_ms=1.0,
                    p99_ms=2.0,
                    p999_ms=3.0,
                    cpu_s_per_1000=0.1,
                    memory_mib=100,
                    noise=noise,
                )
    return results


def test_ratios_are_taken_within_a_rotation() -> None:
    """What slows the whole machine in one rotation changes no ratio."""
    results = comparison()
    ours, theirs = (results.where(system=name, load="1x1") for name in ("quorate", "zookeeper"))
    assert ratios(ours, theirs) == pytest.approx([3.0] * 3)
    assert ratios(ours[:1], theirs[1:]) == []  # no rotation in common


def test_tables_have_medians_and_name_things_once() -> None:
    """A name that repeats is left out, and the ratio stands at the other."""
    (table,) = report.tables(comparison())
    lines = table.markdown().splitlines()
    assert lines[2].startswith("| setData | 1x1 | quorate | 3,000 |")
    assert lines[3].startswith("|  |  | ZooKeeper | 1,000 |")
    assert lines[3].endswith("| 3.00 x (3.00-3.00) |")
    assert lines[4].startswith("|  | 16x1 | quorate |")
    assert "setData  1x1   quorate    3,000" in table.text()


@pytest.mark.parametrize(("noise", "is_busy"), [(0.05, False), (0.3, True)])
def test_a_busy_machine_is_reported(noise: float, is_busy: bool) -> None:
    """Figures that other processes disturbed carry a warning."""
    assert (report.BUSY in report.circumstances(comparison(noise))) == is_busy


def test_results_survive_their_file(tmp_path: Path) -> None:
    """What is read is what was written."""
    results = comparison()
    path = tmp_path / "compare.jsonl"
    path.write_text(results.lines(), encoding="utf-8")
    assert Results.read(path) == results


@pytest.mark.long
def test_the_page_changes_between_its_marks_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The text around them stays; missing results are noted; plots are files."""
    pytest.importorskip("matplotlib", reason="no matplotlib here: pip install -e '.[bench]'")
    monkeypatch.setattr(page, "DIRECTORY", tmp_path)
    monkeypatch.setattr(page, "IMAGES", tmp_path)
    (tmp_path / "compare.jsonl").write_text(comparison().lines(), encoding="utf-8")
    marked = "<!-- measured: {} -->\nold\n<!-- end -->\n"
    text = f"Before.\n{marked.format('compare')}Between.\n{marked.format('growth')}After.\n"
    found = page.filled(text)
    assert "old" not in found
    assert found.startswith("Before.\n<!-- measured: compare -->\n![operations per second](images/")
    assert "<!-- end -->\nBetween.\n" in found
    assert found.endswith(f"{page.NO_RESULTS}\n<!-- end -->\nAfter.\n")
    assert page.filled(found) == found
    for name in ("throughput", "latency"):
        ET.parse(tmp_path / f"performance-{name}.svg")


def test_the_pages_have_the_saved_results_and_no_goals(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """``python bench page`` would change no table, and writes no verdict."""
    monkeypatch.setattr(page, "draw", lambda *_: None)
    for path in page.PAGES:
        text = path.read_text(encoding="utf-8")
        assert page.filled(text) == text
        assert "| met |" not in text


def test_the_overview_marks_the_best_of_each_row() -> None:
    """A high rate is best, a low cost too, and a system that was not measured has no cell."""
    results = comparison()
    for row in results.where(system="zookeeper"):
        row["cpu_s_per_1000"] = 0.05
    lines = headline.overview({"compare": results}).splitlines()
    assert "| writes per second, one at a time | **3,000** | 1,000 |  |  |" in lines
    assert "| CPU of a write, one at a time, µs | 100 | **50** |  |  |" in lines
    assert lines[-1] == "Conditions: a machine; quorate 1."


def test_the_overview_names_each_commit_of_its_parts() -> None:
    """Results of two commits cannot pass for one run."""
    other = Results(HEAD | {"versions": {"quorate": "2"}})
    text = headline.overview({"compare": comparison(), "failover": other})
    assert "Conditions of compare: a machine; quorate 1." in text
    assert "Conditions of failover: a machine; quorate 2." in text


@pytest.mark.parametrize(
    ("part", "work", "load", "who", "slow", "fast"),
    [
        ("tls", "get", "blocking", "client", "quorate", headline.WITHOUT_TLS),
        ("plain", "set-hot", "1x1", "build", "plain", "compiled"),
    ],
)
def test_a_cost_is_the_share_of_the_rate_that_remains(
    *, part: str, work: str, load: str, who: str, slow: str, fast: str
) -> None:
    """The slower form is divided by the faster."""
    results = Results(HEAD)
    for name, rate in ((slow, 300), (fast, 400)):
        results.add(rotation=1, work=work, load=load, ops_s=rate, **{who: name})
    assert headline.costs({part: results}).endswith("| 75% |")


def test_the_headline_has_the_rows_that_were_measured() -> None:
    """It quotes quorate's median and the paired ratio, and says if the machine was busy."""
    results = comparison()
    results.head["keys"] = 5_000
    (row,) = headline.text({"compare": results}).splitlines()[2:]
    assert row == "| writes to 5,000 random znodes, one at a time | 3,000 | 3.00 |  |  |"
    results.head["busy_before"] = 0.5
    assert report.BUSY in headline.text({"compare": results})


def test_rows_stand_in_the_order_in_which_they_were_measured() -> None:
    """An amount that was measured of something else before does not come first here."""
    results = Results(HEAD | {"subject": "growth"})
    for what, amounts in (("znodes", (1000, 10_000)), ("idle sessions", (1, 1000))):
        for amount in amounts:
            results.add(what=what, amount=amount)
    found = [tuple(key.values()) for key in report.combinations(results, ("what", "amount"))]
    assert found[2:] == [("idle sessions", 1), ("idle sessions", 1000)]
    assert found[:2] == [("znodes", 1000), ("znodes", 10_000)]
