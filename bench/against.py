"""A/B benchmark of this checkout against another, usable on a noisy machine.

Both clusters run at once and short loads alternate between them, so noise affects both. The output
has medians, and the median and interquartile range of the paired ratios. If that range includes 1,
the result is inconclusive: use more rounds.

    git worktree add /tmp/before HEAD~1
    python bench against /tmp/before --loads 1x1,16x1

Up-to-date compiled modules are used (``make compiled``): build them in both checkouts or neither.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from statistics import median, quantiles

from command_line import Progress, cluster, names, parser
from compare import WORKS
from run_load import Load, Sample, Work, measure, warm_up
from systems import Quorate, System

SECONDS = 0.6
FIGURES: dict[str, Callable[[Sample], float]] = {
    "ops/s": lambda sample: sample.ops_s,
    "p50 ms": lambda sample: sample.p50_ms,
    "p99 ms": lambda sample: sample.p99_ms,
    "CPU us": lambda sample: sample.cpu_s_per_1000 * 1000,
}


def start(stack: ExitStack, directory: Path, source: Path | None) -> System:
    """Three warm nodes; of another checkout, if there is a source."""
    system = stack.enter_context(cluster("quorate", directory))
    assert isinstance(system, Quorate)
    for node in system.cluster.nodes.values() if source else ():
        node.environ = {"PYTHONPATH": str(source)}
    system.start()
    system.wait_settled()
    warm_up(system)
    return system


def alternate(
    other: System, this: System, work: Work, load: Load, rounds: int, progress: Progress
) -> list[tuple[Sample, Sample]]:
    """A sample of each for every round; they take turns at going first."""
    pairs = []
    for number in range(rounds):
        progress.step(f"{work.title}, {load}")
        order = (other, this) if number % 2 else (this, other)
        taken = {id(each): measure(each, work, load, SECONDS) for each in order}
        pairs.append((taken[id(other)], taken[id(this)]))
    return pairs


def main() -> None:
    made = parser(__doc__)
    add = made.add_argument
    add("other", type=Path, help="directory of the other checkout")
    add("--work", type=names(WORKS), default=["set"], metavar="A,B", help=",".join(WORKS))
    add(
        "--loads", default="1x1,16x1,64x16", help="connections x outstanding (default: %(default)s)"
    )
    add("--rounds", type=int, default=16, help="pairs for each load (default: 16)")
    args = made.parse_args()
    source = args.other.resolve() / "src"
    if not (source / "quorate").is_dir():
        raise SystemExit(f"{args.other} is not a checkout of quorate")
    loads = [Load.parse(text) for text in args.loads.split(",")]
    runs = len(args.work) * len(loads) * args.rounds
    progress = Progress(runs, 2 * runs * (SECONDS + 0.5))
    with ExitStack() as stack:
        other, this = start(stack, args.dir, source), start(stack, args.dir, None)
        print(f"{'':32} {'other':>10} {'this':>10} {'ratio':>7}   middle half")
        for work, load in [(WORKS[name], load) for name in args.work for load in loads]:
            pairs = alternate(other, this, work, load, args.rounds, progress)
            progress.done()
            show(f"{work.title}  {load}", pairs)


def show(title: str, pairs: list[tuple[Sample, Sample]]) -> None:
    """A line for each figure."""
    for figure, read in FIGURES.items():
        ratios = [read(this) / read(other) for other, this in pairs]
        low, middle, high = quantiles(ratios, n=4) if len(ratios) > 1 else ratios * 3
        values = [median(read(pair[side]) for pair in pairs) for side in (0, 1)]
        print(
            f"{title:24} {figure:7} {values[0]:10.2f} {values[1]:10.2f} {middle:7.2f}"
            f"   {low:.2f} to {high:.2f}"
        )
        title = ""
