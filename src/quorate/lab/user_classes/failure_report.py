"""The report of a failed test, and the scenario file and run page that go with it.

Invariant: a report has at most ``LINES_MAX`` lines; the files hold the rest.
"""

from dataclasses import replace
from functools import partial
from pathlib import Path

from quorate.errors import QuorateError
from quorate.lab.campaigns.pages import record_failure
from quorate.lab.campaigns.pool import in_fork
from quorate.lab.campaigns.trial import Failure
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import RunSettings, Scenario, format_scenario
from quorate.lab.simulation.timeline import Timeline, TraceLine
from quorate.lab.user_classes.isolated_runs import IsolatedRuns, guarded_fork
from quorate.runpage.page import write_page

LINES_MAX = 30
SEEN_LINES_MAX = 13
TRACE_LINES_MIN = 4
WIDTH_MAX = 160


def report(runs: IsolatedRuns, failure: Failure, file: Path, again: str, shrink_s: float) -> str:
    """Shrink a failure, write its scenario to ``file`` and its page beside it, and explain it."""
    small, doubt = runs.minimise(failure, shrink_s)
    trace, problem = in_fork(partial(_write, runs, small.failure, file, again, with_scenario=True))
    lines = [*_violation(small.failure), f"  again    {again}"]
    if not problem:
        state_machine = failure.scenario.workload
        lines.append(f"  replay   quorate_cluster.replay({str(file)!r}, {state_machine}, ...)")
    lines += [f"  page     {problem or file.with_suffix('.html')}", ""]
    before = f"{len(failure.scenario.actions)} faults, {len(failure.scenario.steps)} requests"
    title = "The smallest scenario found" if small.is_finished else "The scenario, not fully shrunk"
    hint = "" if small.is_finished else "; see --quorate-shrink-time"
    lines.append(f"{title} in {small.runs} runs (before: {before}{hint}):")
    doubts = doubt.splitlines()[:1]
    free = LINES_MAX - len(lines) - len(doubts) - TRACE_LINES_MIN - 2
    lines += [*_last(_essence(small.scenario), free), *doubts, "", "What happens in it:"]
    return _text([*lines, *_last(trace, LINES_MAX - len(lines))])


def report_replay(runs: IsolatedRuns, failure: Failure, file: Path, again: str) -> str:
    """Write the page of a scenario that the user has kept, and explain its failure."""
    trace, problem = in_fork(partial(_write, runs, failure, file, again, with_scenario=False))
    page = f"  page     {problem or file.with_suffix('.html')}"
    lines = [*_violation(failure), page, "", "what happens:"]
    return _text([*lines, *_last(trace, LINES_MAX - len(lines))])


def _write(
    runs: IsolatedRuns, failure: Failure, file: Path, again: str, *, with_scenario: bool
) -> tuple[list[str], str]:
    """In a fork: write the files; return the trace, and what went wrong if anything did."""
    happenings: list[TraceLine] = []

    def watch(run: Run) -> None:
        Timeline(run, happenings.append)

    with guarded_fork(failure.scenario):
        writer = record_failure(
            failure, workload_of=runs.workload_of, watch=watch, title=file.stem, again=again
        )
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        if with_scenario:
            file.write_text(failure.to_file(again), encoding="utf-8")
        if writer is None:
            return [], f"not written, because the run does not end: see {file}"
        write_page(file.with_suffix(".html"), writer)
    except (OSError, QuorateError) as error:
        return _trace(happenings), f"not written: {error}; choose another --quorate-out"
    return _trace(happenings), ""


def _violation(failure: Failure) -> list[str]:
    seen = [_shorten(line) for line in failure.detail.splitlines()]
    if len(seen) > SEEN_LINES_MAX:
        seen[SEEN_LINES_MAX - 1 :] = ["... the rest is on the page"]
    return replace(failure, detail="\n".join(seen)).describe().splitlines()


def _trace(happenings: list[TraceLine]) -> list[str]:
    """Without what every run has, and without a request that the next line repeats."""
    kept: list[TraceLine] = []
    for line in happenings:
        if kept and kept[-1].who == line.who and kept[-1].what.startswith("asks: "):
            kept.pop()
        if line.what != "starts" and not line.what.startswith(("is elected", "none from here")):
            kept.append(line)
    return [str(line).removeprefix("  ") for line in kept[-1_000:]]


def _essence(scenario: Scenario) -> list[str]:
    """The number of nodes, unusual settings, faults and requests."""
    usual = format_scenario(replace(scenario, settings=RunSettings(), actions=(), steps=()))
    lines = [
        line for line in format_scenario(scenario).splitlines() if line not in usual.splitlines()
    ]
    return [f"nodes {scenario.nodes}", *lines]


def _last(lines: list[str], count: int) -> list[str]:
    if len(lines) > count:
        lines = ["...", *lines[len(lines) - count + 1 :]]
    return [f"    {_shorten(line)}" for line in lines]


def _shorten(line: str) -> str:
    """Cut from the middle: a line ends with its result or its place in the source."""
    half = WIDTH_MAX // 2
    return line if len(line) <= WIDTH_MAX else f"{line[:half]} ... {line[-half:]}"


def _text(lines: list[str]) -> str:
    """Control characters in the user's values must not reach a terminal."""
    return "\n".join("".join(c if c.isprintable() else ascii(c)[1:-1] for c in s) for s in lines)
