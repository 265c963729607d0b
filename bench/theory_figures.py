"""The figures of docs/theory.md, measured: adversary, valences, stabilisation.

    python bench theory-figures [--steps 3000] [--seeds 1000] [--svg FILE]

``--svg`` draws the duel of two proposers as a ring of bivalent configurations.
"""

from __future__ import annotations

import argparse
import math
import statistics
from collections import deque
from pathlib import Path

import plots
from results import quantile

from quorate.simulation.theory.adversary import Adversary
from quorate.simulation.theory.single_decree import (
    Configuration,
    Move,
    apply,
    duel,
    initial,
    moves,
    run,
)
from quorate.simulation.theory.stabilisation import stabilise
from quorate.simulation.theory.valence import BIVALENT, ValenceGraph, explore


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


def valences() -> ValenceGraph:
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
    return graph


# ---- the drawing -------------------------------------------------------------------------------

VALENCES = {  # colour, shape, words
    BIVALENT: ("#8f5bd7", "o", "bivalent: both values can still be decided"),
    1: ("#2f83d6", "s", "0-valent: only 0 is left"),
    2: ("#d1690f", "^", "1-valent: only 1 is left"),
}


def way_out(graph: ValenceGraph, start: Configuration, bits: int, most: int) -> list[Move] | None:
    """The shortest run to a configuration of that valence, within the step limit."""
    todo: deque[tuple[Configuration, list[Move]]] = deque([(start, [])])
    while todo:
        configuration, path = todo.popleft()
        if graph.valence_of(configuration) == bits:
            return path
        if len(path) < most:
            todo += [(apply(configuration, move), [*path, move]) for move in moves(configuration)]
    return None


def at(turn: float, radius: float) -> tuple[float, float]:
    """A place on a circle; turns go clockwise from the left."""
    return -radius * math.cos(2 * math.pi * turn), radius * math.sin(2 * math.pi * turn)


def draw(graph: ValenceGraph, path: Path) -> None:
    """The ring, and from each of its points the short ways to where only one value is left."""
    opening, cycle = duel()
    ring = run(initial(), opening + cycle)[len(opening) :]
    figure, (place,) = plots.axes(1, 1, 7.5, 7.0)
    place.set_aspect("equal")
    place.axis("off")
    purple = VALENCES[BIVALENT][0]
    arrow = {"arrowstyle": "-|>", "color": purple, "shrinkA": 6, "shrinkB": 6}
    for number, move in enumerate(cycle):
        here, after = number / len(cycle), (number + 1) / len(cycle)
        place.annotate("", at(after, 1), at(here, 1), arrowprops=arrow)
        words = {"ha": "center", "va": "center", "fontsize": 8}
        place.text(*at((here + after) / 2, 0.76), str(move), **words)
        place.plot(*at(here, 1), "o", color=purple, markersize=8)
        ways = [(way_out(graph, ring[number], bits, 2), bits) for bits in (1, 2)]
        for way, bits in [(way, bits) for way, bits in ways if way is not None]:
            colour, shape, _ = VALENCES[bits]
            side = (bits - 1.5) * 0.03
            points = [at(here + side * k, 1 + 0.16 * k) for k in range(len(way) + 1)]
            place.plot(*zip(*points, strict=True), color=colour, zorder=0)
            for point in points[1:-1]:
                place.plot(*point, "o", color=purple)
            place.plot(*points[-1], shape, color=colour)
    for colour, shape, meaning in VALENCES.values():
        place.plot([], [], shape, color=colour, label=meaning)
    place.legend(loc="center")
    plots.write(figure, path)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--steps", type=int, default=3000)
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--svg", type=plots.picture, metavar="FILE")
    options = parser.parse_args()
    adversary(options.steps)
    stabilisation(options.seeds)
    graph = valences()
    if options.svg:
        draw(graph, options.svg)
