"""Check the goals for speed: quorate beside the floor, ZooKeeper and Redis.

The same method as `compare`, for fewer loads and with more time for each. A goal is judged by the
median of the ratios within each rotation.
"""

from __future__ import annotations

import compare
from command_line import begin, comparison
from run_load import Load
from summaries import GOALS


def main() -> None:
    parser = comparison(__doc__, ("zookeeper", "quorate", "redis"))
    parser.add_argument("--rotations", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2.5, help="duration of each load")
    args = parser.parse_args()
    results = begin(args, "goals")
    wanted = dict.fromkeys((goal.work, goal.load) for goal in GOALS)
    cases = [(compare.WORKS[work], Load.parse(load)) for work, load in wanted]
    args.minutes = args.rotations * len(args.systems) * (len(cases) * args.seconds + 15) / 60
    compare.run(args, results, dict.fromkeys(args.systems, cases))
