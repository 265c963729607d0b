"""Election downtime after a leader crash, compared with Fig. 16 of the Raft paper.

    python bench election-downtime [--trials 1000] [--logs differ|equal|both]
    python bench election-downtime --ranges 150-300 --ranges 50-100 --jitter-ms 5
    python bench election-downtime --wan

The real engine in virtual time: each trial crashes a leader right after a heartbeat that all
followers got at the same moment, and measures until another leads. Closed connections are not
reported to the engine, so this is the time of a lost machine or network; a killed *process* is
replaced within milliseconds. The paper measured LogCabin, which has no pre-vote, on real machines.
"""

import argparse
import json
import math
import multiprocessing
import multiprocessing.pool
import statistics
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import plots
from results import DIRECTORY, quantile

from quorate.lab.lessons.theory.election_times import Downtime, ElectionTrial, crash_leader
from support.raft_wake import raft_wake

Row = dict[str, Any]
Pool = multiprocessing.pool.Pool
PAPER_MEDIAN_MS = {
    (150, 150): 41_093,
    (150, 151): 1_198,
    (150, 155): 287,
    (150, 175): 141,
    (150, 200): 146,
    (150, 300): 171,
    (12, 24): 30,
    (25, 50): 43,
    (50, 100): 67,
    (100, 200): 120,
}
"""Ongaro and Ousterhout 2014, Fig. 16; those that the text does not give are read off the plot."""

TOP = [(150, 150), (150, 151), (150, 155), (150, 175), (150, 200), (150, 300)]
BOTTOM = [(12, 24), (25, 50), (50, 100), (100, 200), (150, 300)]
FIXED_TRIALS = 100
LOGS = {"differ": [True], "equal": [False], "both": [True, False]}
PERCENTILES = {"min": 0, "p25": 25, "median": 50, "p75": 75, "p99": 99, "max": 100}


def one(trial: ElectionTrial, seed: int) -> Downtime:
    return crash_leader(trial, seed, next_wake=raft_wake)


def measure(trial: ElectionTrial, trials: int, pool: Pool) -> Row:
    """Run the trials of one row; times are null where no leader came before the cap."""
    results = pool.map(partial(one, trial), range(trials), chunksize=max(1, trials // 40))
    leader, serving = (
        sorted(math.inf if us is None else us / 1000 for us in times)
        for times in zip(*((r.leader_us, r.serving_us) for r in results), strict=True)
    )
    percentiles = [quantile(leader, share / 100) for share in range(101)]
    return {
        "range_ms": list(trial.timeout_ms),
        "logs": "differ" if trial.logs_differ else "equal",
        "dead": trial.dead,
        "trials": trials,
        "never": leader.count(math.inf),
        "cap_ms": trial.cap_us // 1000,
        "epochs_mean": round(statistics.mean(result.epochs for result in results), 3),
        "serving_median_ms": for_json(quantile(serving, 0.5)),
        "paper_median_ms": PAPER_MEDIAN_MS.get(trial.timeout_ms),
        "mean_ms": for_json(statistics.mean(leader)),
        "p999_ms": for_json(quantile(leader, 0.999)),
        "percentiles_ms": [for_json(value) for value in percentiles],
    }


def for_json(value: float) -> float | None:
    """JSON cannot represent infinity."""
    return value if value < math.inf else None


def cell(row: Row, value_ms: float | None) -> str:
    """A time, nine characters wide."""
    return f"{'> {:,}'.format(row['cap_ms']):>9}" if value_ms is None else f"{value_ms:9,.0f}"


def print_row(row: Row) -> None:
    cells = "".join(cell(row, row["percentiles_ms"][share]) for share in PERCENTILES.values())
    served = cell(row, row["serving_median_ms"])
    print(
        f"{'{}-{}'.format(*row['range_ms']):>9}{cells}{row['paper_median_ms'] or '':>9}"
        f"{row['epochs_mean']:8.2f}{row['never'] or '':>7}{served}",
        flush=True,
    )


def plot(rows: list[Row], path: Path) -> None:
    """Draw the distributions of both halves of the paper's figure, for both kinds of logs."""
    kinds = list(dict.fromkeys(row["logs"] for row in rows))
    halves = (("More randomness", TOP, 100, 100_000), ("Shorter timeouts", BOTTOM, 10, 1_000))
    figure, axes = plots.axes(len(kinds), 2, 5.0, 2.6)
    for place, (logs, (title, ranges, low, high)) in zip(axes, product(kinds, halves), strict=True):
        chosen = [row for row in rows if row["logs"] == logs and tuple(row["range_ms"]) in ranges]
        chosen.sort(key=lambda row: ranges.index(tuple(row["range_ms"])))
        for row, style in zip(chosen, plots.STYLES, strict=False):
            times, paper = row["percentiles_ms"], row["paper_median_ms"]
            label = (
                f"{'{}-{}'.format(*row['range_ms'])}: {cell(row, times[50]).strip()} ({paper:,})"
            )
            shares = [k / 100 for k in range(101)]
            # Marked in the legend only: the plot has the mark where the paper's median is.
            line = style | {"label": label, "markevery": (len(shares), 1)}
            place.plot([t or math.nan for t in times], shares, **line)
            place.plot(paper, 0.5, marker=style["marker"], color=style["color"])
        place.set(title=f"{title}, logs {logs}", xlim=(low, high), ylabel="share of crashes")
        place.set_xscale("log", subs=[])
        ticks = [10**power for power in range(1, 6) if low <= 10**power <= high]
        place.set_xticks(ticks, [f"{tick:,}" for tick in ticks])
        place.set_xlabel("milliseconds without a leader")
        place.legend(
            title="timeouts: median\n(the paper's, marked)",
            loc="center left",
            bbox_to_anchor=(1, 0.5),
            fontsize=8,
            title_fontsize=8,
        )
    plots.write(figure, path)


def parse_range(text: str) -> tuple[int, int]:
    low, high = text.split("-")
    return int(low), int(high)


def lan(options: argparse.Namespace, pool: Pool) -> list[Row]:
    half_us = int(options.jitter_ms * 500)
    centre_us = int(options.one_way_ms * 1000)
    rows = []
    for logs_differ in LOGS[options.logs]:
        print(
            f"\n5 nodes, {options.one_way_ms:g} ms one way, jitter {options.jitter_ms:g} ms, logs "
            f"{'differ' if logs_differ else 'equal'}; ms until another leads\n"
        )
        heads = ("timeouts", *PERCENTILES, "paper")
        print("".join(f"{name:>9}" for name in heads) + "  epochs  never  serving")
        for timeout_ms in options.ranges or list(PAPER_MEDIAN_MS):
            trial = ElectionTrial(
                timeout_ms,
                one_way_us=(centre_us - half_us, centre_us + half_us),
                logs_differ=logs_differ,
                resolution_us=options.resolution_us,
                retries=options.retries,
            )
            is_fixed = timeout_ms[0] == timeout_ms[1]
            trials = min(options.trials, FIXED_TRIALS) if is_fixed else options.trials
            rows.append(measure(trial, trials, pool))
            print_row(rows[-1])
    return rows


def wan(options: argparse.Namespace, pool: Pool) -> list[Row]:
    """Dissertation section 9.4: across a continent, one or two of five dead."""
    rows = []
    print("\n5 nodes, 30-40 ms one way, timeouts 300-600 ms, logs equal\n")
    print("     dead     mean   median      p99    p99.9      max   dissertation")
    theirs = {1: "mean 475, 99.9 % under 1,500", 2: "mean 650, 99.9 % under 3,000"}
    for dead in (1, 2):
        trial = ElectionTrial((300, 600), dead=dead, one_way_us=(30_000, 40_000), logs_differ=False)
        row = measure(trial, options.trials, pool)
        rows.append(row)
        times = row["percentiles_ms"]
        figures = (row["mean_ms"], times[50], times[99], row["p999_ms"], times[100])
        print(f"{dead:>9}{''.join(cell(row, ms) for ms in figures)}   {theirs[dead]}", flush=True)
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--trials", type=int, default=1000)
    add("--ranges", type=parse_range, action="append", metavar="LOW-HIGH")
    add("--logs", choices=sorted(LOGS), default="both")
    add("--one-way-ms", type=float, default=7.5)
    add("--jitter-ms", type=float, default=0.0, help="range of the network latency")
    add("--resolution-us", type=int, default=10, help="step of the clocks; the product has 1000")
    add("--retries", type=int, default=0, help="early retries of lost rounds; the product has 4")
    add("--wan", action="store_true", help="simulate wide-area latencies instead")
    add("--saved", action="store_true", help="only draw --svg, from bench/results")
    add("--processes", type=int, default=multiprocessing.cpu_count())
    add("--json", type=Path, metavar="FILE")
    add("--svg", type=plots.picture, metavar="FILE")
    options = parser.parse_args()
    if options.saved:
        rows = json.loads((DIRECTORY / "election-downtime.json").read_text(encoding="utf-8"))
    else:
        with multiprocessing.Pool(options.processes) as pool:
            rows = wan(options, pool) if options.wan else lan(options, pool)
        print(f"\n{sum(row['trials'] for row in rows)} crashes")
    if options.json:
        lines = ",\n".join(json.dumps(row) for row in rows)
        options.json.write_text(f"[\n{lines}\n]\n", encoding="utf-8")
    if options.svg and not options.wan:
        plot(rows, options.svg)
