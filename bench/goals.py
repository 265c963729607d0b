"""Check the goals for speed: quorate beside the floor, ZooKeeper and Redis.

The speed of a virtual machine can double within a minute. So, unlike in `compare`, all systems are
up together and take each load in turns of under a second. A rotation has new clusters and gives the
mean of its turns. A goal is compared with the median of the ratios within each rotation.
"""

from __future__ import annotations

from contextlib import ExitStack
from statistics import fmean

import compare
import machine
from command_line import Progress, begin, cluster, comparison, finish
from results import Results, Row
from run_load import Load, warm_up
from summaries import GOALS

TURNS = 3


def mean_of(rows: list[Row]) -> Row:
    """The labels of the last row, with the mean of each measured figure."""
    figures = [name for name, value in rows[-1].items() if isinstance(value, float)]
    return rows[-1] | {name: fmean(row[name] for row in rows) for name in figures}


def main() -> None:
    parser = comparison(__doc__, ("zookeeper", "quorate", "redis"))
    parser.add_argument("--rotations", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2.5, help="duration of each load")
    args = parser.parse_args()
    results = begin(args, "goals", seconds_each=args.seconds)
    wanted = dict.fromkeys((goal.work, goal.load) for goal in GOALS)
    cases = [(compare.WORKS[work], Load.parse(load)) for work, load in wanted]
    clusters = args.rotations * len(args.systems)
    progress = Progress(clusters * len(cases) * TURNS, clusters * (len(cases) * args.seconds + 15))
    args.seconds /= TURNS
    for rotation in range(1, args.rotations + 1):
        results.add(rotation=rotation, syncs_s=machine.syncs_per_second(args.dir))
        with ExitStack() as stack:
            systems = []
            for name in args.systems:
                systems.append(stack.enter_context(cluster(name, args.dir)))
                systems[-1].start()
                warm_up(systems[-1])
            for case in cases:
                turns = Results({}, [])
                for turn in range(TURNS):
                    for system in systems if (rotation + turn) % 2 else reversed(systems):
                        compare.measure_system(system, [case], rotation, args, turns, progress)
                for name in args.systems:
                    results.add(**mean_of(turns.where(system=name)))
    progress.done()
    finish(args, results)
