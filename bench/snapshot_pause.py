"""Write performance during a snapshot of a large tree.

16 clients update random znodes on three nodes, one request at a time. Each half second is one
sample, classified by whether any node is writing a snapshot. All nodes are asked for a snapshot
together, and again a few seconds after the last one finishes.
"""

from __future__ import annotations

from command_line import Progress, begin, cluster, comparison, finish
from run_load import Load, Work, measurements
from systems import Quorate

CONNECTIONS = 16
SLICE_SECONDS = 0.5
CALM_SLICES = 10
FIGURES = ("ops_s", "p50_ms", "p99_ms", "p999_ms", "max_ms", "silence_ms")


def main() -> None:
    parser = comparison(__doc__, ("quorate",))
    parser.add_argument("--znodes", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=128)
    parser.add_argument("--seconds", type=float, default=60.0)
    args = parser.parse_args()
    args.systems = ["quorate"]  # the others' snapshots cannot be observed
    results = begin(args, "snapshot", znodes=args.znodes)
    progress = Progress(2, args.seconds + args.znodes / 10_000)
    keys = args.znodes // CONNECTIONS
    work = Work("snapshot", "setData", value_bytes=args.value_bytes, keys=keys)
    times = max(2 * CALM_SLICES, round(args.seconds / SLICE_SECONDS))
    with cluster("quorate", args.dir) as system:
        assert isinstance(system, Quorate)
        nodes = system.cluster.nodes.values()
        system.start()
        progress.step(f"filling in {args.znodes:,} znodes")
        calm, was_saving = 0, False
        load = Load(CONNECTIONS, 1)
        for found in measurements(system, work, load, SLICE_SECONDS, 1.0, times=times):
            is_saving = any((node.data / "own.tmp").exists() for node in nodes)
            if is_saving == was_saving:  # else it began or ended meanwhile
                row = {name: getattr(found, name) for name in FIGURES}
                results.add(when="yes" if is_saving else "no", **row)
            calm, was_saving = 0 if is_saving else calm + 1, is_saving
            if calm == CALM_SLICES:
                for node in nodes:
                    node.post("/snapshot")
    progress.done()
    finish(args, results)
