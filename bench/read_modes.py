"""What linearizable reads cost: the same reads with ``--reads`` local, linearizable and lease.

Each rotation starts a fresh three-node cluster for each mode and runs every load of getData on it.
The CPU column is of the servers alone, so it tells the modes apart on a busy machine too.
"""

from dataclasses import asdict

from command_line import Progress, begin, cluster, comparison, finish
from run_load import Load, Work, measure

MODES = ("local", "linearizable", "lease")


def main() -> None:
    parser = comparison(__doc__, ("quorate",))
    parser.add_argument("--loads", default="1x1,64x16")
    parser.add_argument("--rotations", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=4.0)
    args = parser.parse_args()
    args.systems = ["quorate"]  # only it has these modes
    loads = [Load.parse(load) for load in args.loads.split(",")]
    results = begin(args, "reads")
    steps = args.rotations * len(MODES) * len(loads)
    progress = Progress(steps, steps * (args.seconds + 3))
    for rotation in range(1, args.rotations + 1):
        for mode in MODES if rotation % 2 else reversed(MODES):
            with cluster("quorate", args.dir, 3, ("--reads", mode)) as system:
                system.start()
                for load in loads:
                    progress.step(f"rotation {rotation}: {mode}, {load}")
                    found = measure(system, Work("get", "getData", "get"), load, args.seconds, 1.0)
                    facts = {"rotation": rotation, "mode": mode, "load": str(load)}
                    memory = round(system.resident_mib())
                    results.add(**facts, **asdict(found), memory_mib=memory)
    progress.done()
    finish(args, results)
