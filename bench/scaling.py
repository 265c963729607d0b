"""Writes of 1 to 16 saturated groups in virtual time, with a modelled core for each replica.

The figures depend on the model, and not on this computer. `group-cpu` measures real processes.
"""

from command_line import Progress, finish, in_virtual_time, positive
from results import Results, median

from support.fleet_trials import CLIENTS, CORE, DEPTH, saturate

COUNTS = (1, 2, 4, 8, 16)


def main() -> None:
    parser = in_virtual_time(__doc__, seeds=3)
    text = "virtual seconds that count in each run (default: %(default)s)"
    parser.add_argument("--seconds", type=positive(float), default=3.0, help=text)
    args = parser.parse_args()
    model = (
        f"virtual time, {args.seeds} seeds of {args.seconds:g} s after a warm-up; each replica has "
        f"a core, which takes {CORE.write_us:,} µs to apply a write and {CORE.message_us} µs to "
        f"send a message; each group has {CLIENTS} clients with {DEPTH} writes in flight; clients "
        "cost nothing, and network and disks have no limit"
    )
    results = Results({"subject": "scaling", "model": model})
    progress = Progress(args.seeds * len(COUNTS), 20 * args.seeds * args.seconds)
    for groups in COUNTS:
        for seed in range(1, args.seeds + 1):
            progress.step(f"{groups} groups, seed {seed}")
            found = saturate(groups, seed, args.seconds)
            results.add(groups=groups, seed=seed, rate=found.rate, busy=found.busy)
    for row in results.rows:
        row["factor"] = round(row["rate"] / median(results.where(groups=1), "rate"), 3)
    progress.done()
    finish(args, results)
