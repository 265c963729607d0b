"""Machines in virtual time: rebuilds, and leaders that are killed.

The figures depend on the model (docs/internals/groups-protocol.md), and not on this computer.
"""

from pathlib import Path

import plots
from command_line import Progress, finish, in_virtual_time
from results import Results

from support import fleet_trials


def plot(path: Path) -> None:
    figure, (axes,) = plots.axes(1, 1, 6.4, 3.0)
    for style, is_soft in zip(plots.STYLES, (False, True), strict=False):
        rates = [20 * each for each in fleet_trials.writes_around_kill(is_soft=is_soft)]
        seconds = [(step - 9.5) / 20 for step in range(len(rates))]
        axes.plot(seconds, rates, label="after a transfer" if is_soft else "hard", **style)
    axes.set(xlabel="seconds after the signal", ylabel="writes per second", ylim=(0, None))
    axes.legend(loc="lower right")
    plots.write(figure, path)


def main() -> None:
    parser = in_virtual_time(__doc__, seeds=5)
    parser.add_argument("--svg", type=plots.picture, metavar="FILE", help="only plot the kills")
    args = parser.parse_args()
    if args.svg:
        plot(args.svg)
        return
    model = (
        f"virtual time, {args.seeds} seeds; the election timeout is 150 ms, and `--rebuild-after` "
        "2 s; in the rebuilds of four groups it is 10 s, and each machine has 300 kB/s in each "
        "direction"
    )
    results, progress = (
        Results({"subject": "machines", "model": model}),
        Progress(args.seeds, 40 * args.seeds),
    )
    for seed in range(1, args.seeds + 1):
        progress.step(f"seed {seed}")
        pause_ms, seconds = fleet_trials.lose_machine_and_coordinator(seed)
        figures = {
            "one of 5 machines with 6 groups dies: the longest pause of writes, s": pause_ms / 1000,
            "the coordinator is then away for 5 s: from the death until all are whole, s": seconds,
        }
        for size_mb in (1, 4):
            one, four = (
                fleet_trials.rebuild_seconds(each, size_mb * 10**6, seed) for each in (1, 4)
            )
            figures[f"four groups of {size_mb} MB are rebuilt on one machine, s"] = one
            figures[f"{size_mb} MB: on four machines, s"] = four
            figures[f"{size_mb} MB: one / four"] = one / four
        for title, value in figures.items():
            results.add(seed=seed, title=title, value=value)
    progress.done()
    finish(args, results)
