"""Run all comparisons, and update bench/results and docs/performance.md.

Takes about half an hour, or ten minutes with --quick (fewer cases and repetitions). Keep the
machine otherwise idle; each benchmark reports background load.
"""

from __future__ import annotations

import sys

import compare
import footprint
import growth
import leader_loss
import snapshot_pause
from command_line import parser

PARTS = {  # and the options of a quick run
    compare: "--quick",
    leader_loss: "--times 2",
    footprint: "--rotations 1",
    growth: "--quick",
    snapshot_pause: "--znodes 300000 --seconds 30",
}


def main() -> None:
    made = parser(__doc__)
    made.add_argument("--quick", action="store_true", help="a shorter run of about ten minutes")
    made.add_argument("--anyway", action="store_true", help="run even if the machine is busy")
    args = made.parse_args()
    shared = ["--save", "--dir", str(args.dir), *(["--anyway"] if args.anyway else [])]
    for part, quick in PARTS.items():
        print(f"\n==== {part.__name__.replace('_', '-')}", flush=True)
        sys.argv = [part.__name__, *shared, *(quick.split() if args.quick else ())]
        part.main()
