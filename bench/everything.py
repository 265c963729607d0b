"""Run all comparisons but `overview`, and update bench/results and bench/measurements.md.

Takes about 45 minutes, or 20 with --quick (fewer cases and repetitions). Keep the
machine otherwise idle; each benchmark reports background load.
"""

import sys

import actors
import compare
import cores
import feeds
import footprint
import group_cpu
import groups
import growth
import inserts
import large_tree
import leader_loss
import merging
import programs
import snapshot_pause
import tenfold
from command_line import parser

PARTS = {  # and the options of a quick run
    compare: "--quick",
    programs: "--seconds 0.4 --rotations 3",
    inserts: "--seconds 1",
    large_tree: "--passes 2",
    tenfold: "--rotations 1",
    cores: "--rotations 1",
    groups: "--rotations 2",
    group_cpu: "--rotations 1",
    actors: "--rotations 1",
    merging: "--rotations 1",
    feeds: "--rotations 1",
    leader_loss: "--times 2",
    footprint: "--rotations 1",
    growth: "--quick",
    snapshot_pause: "--znodes 300000 --seconds 30",
}


def main() -> None:
    made = parser(__doc__)
    made.add_argument("--quick", action="store_true", help="a shorter run of about 20 minutes")
    made.add_argument("--anyway", action="store_true", help="run even if the machine is busy")
    args = made.parse_args()
    shared = ["--save", "--dir", str(args.dir), *(["--anyway"] if args.anyway else [])]
    for part, quick in PARTS.items():
        print(f"\n==== {part.__name__.replace('_', '-')}", flush=True)
        sys.argv = [part.__name__, *shared, *(quick.split() if args.quick else ())]
        part.main()
