"""The figures of theory-measurements.md, measured: adversary, valences, stabilisation.

python bench theory-figures [--steps 3000] [--seeds 1000]
"""

import argparse
import statistics

from results import quantile

from quorate.lab.lessons.theory.partial_synchrony import stabilise
from quorate.lab.lessons.theory.valence import BIVALENT, explore
from support.flp_adversary import Adversary


def adversary(steps: int) -> None:
    print(f"A scheduler that only delays, {steps} steps, then a fair one (median of 20 seeds)\n")
    names = ("arrivals", "epochs", "votes spoilt", "held at once", "longest delay", "then decided")
    print(f"{'nodes':>6}" + "".join(f"{name:>15}" for name in names))
    for nodes in (3, 5):
        reports = []
        for seed in range(20):
            scheduler = Adversary(seed, nodes=nodes)
            scheduler.keep_undecided(steps)
            reports.append(scheduler.decide_fairly(limit_ms=3_000))
        median = [
            statistics.median(getattr(report, name) for report in reports)
            for name in ("delivered", "epochs", "depositions")
        ]
        held = max(report.withheld_most for report in reports)
        delay = max(report.delay_most for report in reports)
        fair = max(report.fair_ticks_ms for report in reports)
        cells = "".join(f"{value:15,.0f}" for value in median)
        print(f"{nodes:>6}{cells}{held:15}{f'{delay} steps':>15}{f'<= {fair} ms':>15}", flush=True)


def stabilisation(seeds: int) -> None:
    print(f"\nFrom GST to a decision on all nodes, {seeds} seeds; timeouts 150-300 ms\n")
    names = ("median ms", "p99 ms", "max ms", "epochs before", "lost before")
    print(f"{'nodes':>6}" + "".join(f"{name:>15}" for name in names))
    for nodes in (3, 5):
        runs = [stabilise(seed, nodes=nodes) for seed in range(seeds)]
        times = sorted(one.decided_ms for one in runs)
        values = (
            quantile(times, 0.5),
            quantile(times, 0.99),
            times[-1],
            statistics.mean(one.epochs_before for one in runs),
            sum(one.lost for one in runs),
        )
        print(f"{nodes:>6}" + "".join(f"{value:15,.0f}" for value in values), flush=True)


def valences() -> None:
    graph = explore()
    steps = sum(len(found) for found in graph.successors)
    print(
        f"\nTwo proposers, three acceptors: {len(graph.configurations):,} configurations, ", end=""
    )
    print(f"{steps:,} steps between them")
    for name, count in graph.counts().items():
        print(f"  {name:<10}{count:8,}")
    stuck = sum(
        bits == BIVALENT and all(graph.valence[to] != BIVALENT for _, to in graph.successors[at])
        for at, bits in enumerate(graph.valence)
    )
    print(f"  bivalent without a bivalent successor: {stuck}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--steps", type=int, default=3000)
    parser.add_argument("--seeds", type=int, default=1000)
    options = parser.parse_args()
    adversary(options.steps)
    stabilisation(options.seeds)
    valences()
