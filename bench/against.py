"""A/B benchmark of this checkout against another, usable on a noisy machine.

Both clusters run at once and short loads alternate between them, so noise affects both. The output
has medians, and the median and interquartile range of the paired ratios. If that range includes 1,
the result is inconclusive: use more rounds.

    git worktree add /tmp/before HEAD~1
    python bench against /tmp/before --loads 1x1,16x1
    python bench against /tmp/before --work set,set-hot    # random znodes, and hot ones

Up-to-date compiled modules are used (``make compiled``): build them in both checkouts or neither.
"""

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from statistics import median, quantiles

from command_line import Progress, checkout, cluster, names, parser, positive, wait_calm
from compare import WORKS, in_order
from keys import KEYS
from run_load import Load, Sample, Work, measure, warm_up
from systems import Quorate, System

SECONDS = 0.6
FIGURES: dict[str, Callable[[Sample], float]] = {
    "ops/s": lambda sample: sample.ops_s,
    "p50 ms": lambda sample: sample.p50_ms,
    "p99 ms": lambda sample: sample.p99_ms,
    "CPU us": lambda sample: sample.cpu_s_per_1000 * 1000,
}


def start(
    stack: ExitStack, directory: Path, source: Path | None, keys: int = 0, **environ: str
) -> System:
    """Three warm nodes with a tree of ``keys``; of another checkout, if there is a source."""
    system = stack.enter_context(cluster("quorate", directory))
    assert isinstance(system, Quorate)
    for node in system.cluster.nodes.values() if source else ():
        node.environ = {"PYTHONPATH": str(source), **environ}
    system.start()
    system.wait_settled()
    warm_up(system, keys)
    return system


def alternate(
    other: System,
    this: System,
    work: Work,
    load: Load,
    rounds: int,
    progress: Progress,
    seconds: float = SECONDS,
) -> list[tuple[Sample, Sample]]:
    """A sample of each for every round; they take turns at going first."""
    pairs = []
    for number in range(rounds):
        progress.step(f"{work.title}, {load}")
        order = (other, this) if number % 2 else (this, other)
        taken = {}
        for each in order:
            wait_calm(order)
            taken[id(each)] = measure(each, work, load, seconds, min(seconds, SECONDS) / 2)
        pairs.append((taken[id(other)], taken[id(this)]))
    return pairs


def main() -> None:
    made = parser(__doc__)
    add = made.add_argument
    add("other", type=checkout, help="directory of the other checkout")
    add("--work", type=names(WORKS), default=["set"], metavar="A,B", help=",".join(WORKS))
    add(
        "--loads", default="1x1,16x1,64x16", help="connections x outstanding (default: %(default)s)"
    )
    add("--rounds", type=int, default=16, help="pairs for each load (default: 16)")
    add("--keys", type=positive(int), default=KEYS, help="in the tree (default: %(default)s)")
    text = "of each turn; use several to include snapshots (default: %(default)s)"
    add("--seconds", type=positive(float), default=SECONDS, help=text)
    args = made.parse_args()
    works = in_order(args.work)
    keys = args.keys if any(work.on_tree for work in works) else 0
    loads = [Load.parse(text) for text in args.loads.split(",")]
    runs = len(works) * len(loads) * args.rounds
    progress = Progress(runs, 2 * runs * (args.seconds + 0.5))
    with ExitStack() as stack:
        other, this = (start(stack, args.dir, each, keys) for each in (args.other / "src", None))
        print(f"{'':44} {'other':>10} {'this':>10} {'ratio':>7}   middle half")
        for work, load in [(work, load) for work in works for load in loads]:
            pairs = alternate(other, this, work, load, args.rounds, progress, args.seconds)
            progress.done()
            show(f"{work.title}  {load}", pairs)


def show(title: str, pairs: list[tuple[Sample, Sample]]) -> None:
    """A line for each figure."""
    for figure, read in FIGURES.items():
        ratios = [read(this) / read(other) for other, this in pairs]
        low, middle, high = quantiles(ratios, n=4) if len(ratios) > 1 else ratios * 3
        values = [median(read(pair[side]) for pair in pairs) for side in (0, 1)]
        print(
            f"{title:36} {figure:7} {values[0]:10.2f} {values[1]:10.2f} {middle:7.2f}"
            f"   {low:.2f} to {high:.2f}"
        )
        title = ""
