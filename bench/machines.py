"""Machines in virtual time: a rebuild, writes with more groups, and leaders that are killed.

The figures depend on the model (docs/groups-protocol.md), and not on this computer.
"""

from __future__ import annotations

import argparse
from pathlib import Path

import plots

from quorate.simulation.machines import trials


def plot(path: Path) -> None:
    figure, (axes,) = plots.axes(1, 1, 6.4, 3.0)
    for style, is_soft in zip(plots.STYLES, (False, True), strict=False):
        rates = [20 * each for each in trials.writes_around_kill(is_soft=is_soft)]
        seconds = [(step - 9.5) / 20 for step in range(len(rates))]
        axes.plot(seconds, rates, label="after a transfer" if is_soft else "hard", **style)
    axes.set(xlabel="seconds after the signal", ylabel="writes per second", ylim=(0, None))
    axes.legend(loc="lower right")
    plots.write(figure, path)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--svg", type=plots.picture, metavar="FILE", help="only plot the kills")
    if path := parser.parse_args().svg:
        plot(path)
        return
    print("| | virtual time |\n|---|---:|")
    pause_ms, seconds = trials.lose_machine_and_coordinator(1)
    print(f"| one of 5 machines with 6 groups dies: the longest pause of writes, ms | {pause_ms} |")
    print(f"| then the coordinator is away for 5 s: all groups are whole, s | {seconds:.1f} |")
    for targets in (1, 4):
        print(f"| a rebuild, s; targets: {targets} | {trials.rebuild_seconds(targets):.1f} |")
    for groups in (1, 4, 16):
        print(f"| writes per second, groups: {groups} | {trials.writes_per_second(groups):,.0f} |")
