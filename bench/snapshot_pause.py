"""Write performance during a snapshot of a large tree.

16 clients update random znodes on three nodes, one request at a time. Each half second is one
sample, classified by whether any node is writing a snapshot. All nodes are asked for a snapshot
together, and again a few seconds after the last one finishes.

A probe syncs a file of its own on the same disk. The part of a gap in which the probe waited too
counts as the disk's.
"""

import machine
from command_line import Progress, begin, cluster, comparison, finish
from run_load import Load, Work, measurements
from systems import Quorate

CONNECTIONS = 16
SLICE_SECONDS = 0.5
CALM_SLICES = 10
FIGURES = ("ops_s", "p50_ms", "p99_ms", "p999_ms", "silence_ms", "noise")


def own_ms(gaps: list[list[float]], disk: list[tuple[float, float]]) -> float:
    """The longest of these gaps after the disk's pauses are taken out of each."""
    left = (
        end - begin - sum(max(0.0, min(end, to) - max(begin, since)) for since, to in disk)
        for begin, end in gaps
    )
    return max(left, default=0.0) * 1000


def main() -> None:
    parser = comparison(__doc__, ("quorate",))
    parser.add_argument("--znodes", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=128)
    parser.add_argument("--seconds", type=float, default=60.0)
    args = parser.parse_args()
    args.systems = ["quorate"]  # the others' snapshots cannot be observed
    results = begin(args, "snapshot", znodes=args.znodes)
    keys = args.znodes // CONNECTIONS
    work = Work("snapshot", "setData", value_bytes=args.value_bytes, keys=keys)
    times = max(2 * CALM_SLICES, round(args.seconds / SLICE_SECONDS))
    progress = Progress(times + 1, args.seconds + args.znodes / 50_000)
    gaps: list[list[float]] = []
    samples = []
    with cluster("quorate", args.dir) as system, machine.disk_pauses(args.dir) as disk:
        assert isinstance(system, Quorate)
        nodes = system.cluster.nodes.values()
        system.start()
        progress.step(f"filling in {args.znodes:,} znodes")
        calm, ended, was_saving = 0, 0, False
        load = Load(CONNECTIONS, 1)
        for found in measurements(system, work, load, SLICE_SECONDS, 1.0, times=times, gaps=gaps):
            progress.step("writing")
            is_saving = any((node.data / "own.tmp").exists() for node in nodes)
            ended += was_saving and not is_saving
            samples.append((found, is_saving or was_saving, list(gaps)))
            calm, was_saving = 0 if is_saving else calm + 1, is_saving
            if calm == CALM_SLICES:
                for node in nodes:
                    node.post("/snapshot")
    results.head |= {"seconds": times * SLICE_SECONDS, "snapshots": ended}
    for found, is_saving, its_gaps in samples:
        row = {name: getattr(found, name) for name in FIGURES}
        own = own_ms(its_gaps, disk) if its_gaps else found.silence_ms
        results.add(when="yes" if is_saving else "no", **row, own_ms=own)
    progress.done()
    finish(args, results)
