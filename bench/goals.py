"""The rows of `compare` that have a goal: quorate beside the floor, ZooKeeper and Redis.

A goal is compared with the median of the ratios within each rotation.
"""

import compare
from command_line import begin, names, positive, side_by_side
from keys import KEYS
from run_load import Load
from summaries import GOALS


def main() -> None:
    parser = side_by_side(__doc__, ("zookeeper", "quorate", "redis"))
    add = parser.add_argument
    add("--seconds", type=positive(float), default=1.0, help="of a short turn (default: 1)")
    add("--keys", type=positive(int), default=KEYS, help="in the tree (default: %(default)s)")
    works = list(dict.fromkeys(goal.work for goal in GOALS))
    add("--work", type=names(works), default=works, metavar="A,B", help=",".join(works))
    args = parser.parse_args()
    wanted = dict.fromkeys((goal.work, goal.load) for goal in GOALS if goal.work in args.work)
    cases = [(compare.WORKS[work], Load.parse(load)) for work, load in wanted]
    compare.run(args, begin(args, "goals"), cases)
