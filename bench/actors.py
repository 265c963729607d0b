"""What actors cost: calls, waits when a worker fails, sleeping actors, and reminders.

Each part gets three new nodes, and its workers are processes of ``quorate worker``. Rates are
divided by that of ``client.set`` from the same process in the same round.
"""

from actors_rates import measure_conflicts, measure_rates
from actors_reminders import ROUNDS_MAX, measure_reminders, measure_sleeping
from actors_waits import measure_waits
from command_line import Progress, begin, comparison, finish, names, positive

PARTS = {  # and, by default, the steps of a round and the seconds of the whole part
    "rates": (measure_rates, 2, 70),
    "conflicts": (measure_conflicts, 2, 20),
    "waits": (measure_waits, 3, 75),
    "sleeping": (measure_sleeping, 1, 70),
    "reminders": (measure_reminders, 1, 45),
}


def main() -> None:
    parser = comparison(__doc__, ("quorate",))
    add, default = parser.add_argument, " (default: %(default)s)"
    add("--what", type=names(PARTS), default=list(PARTS), help=",".join(PARTS))
    text = f"rounds; at most {ROUNDS_MAX} for sleeping and reminders{default}"
    add("--rotations", type=positive(int), default=5, help=text)
    add("--seconds", type=positive(float), default=1.0, help=f"scales every duration{default}")
    text = f"that sleep; a tenth as many wake together{default}"
    add("--actors", type=positive(int), default=100_000, help=text)
    add("--workers", type=positive(int), default=1, help=f"for rates and conflicts{default}")
    args = parser.parse_args()
    if args.save and set(args.what) != set(PARTS):
        parser.error("--save replaces all saved rows, so it needs all parts")
    args.systems = ["quorate"]
    results = begin(args, "actors", workers=args.workers)
    parts = [PARTS[name] for name in args.what]
    steps = 1 + args.rotations * sum(steps for _, steps, _ in parts)
    progress = Progress(steps, sum(seconds for *_, seconds in parts))
    for measure, *_ in parts:
        measure(args, results, progress)
    progress.done()
    finish(args, results)
