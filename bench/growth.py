"""Scaling with members, value size and idle sessions. For the number of znodes, see `large-tree`.

Each amount gets a fresh cluster and two setData loads: 16 clients with one outstanding request
each, and 64 clients with 16. Measures only quorate unless --only names others. etcd is skipped for
sessions and large values, Redis for members.
"""

from dataclasses import asdict

from command_line import Progress, begin, cluster, comparison, finish, names, rotations
from run_load import Load, Sample, Work, measure, read_line, running, warm_up
from systems import SYSTEMS, System

AMOUNTS = {
    "members": (1, 3, 5, 7),
    "value bytes": (16, 128, 1024, 8 << 10, 64 << 10, 512 << 10),
    "idle sessions": (1, 100, 1_000, 10_000),
}
QUICK_AMOUNTS = {
    "members": (1, 3, 5),
    "value bytes": (16, 1024, 64 << 10),
    "idle sessions": (1, 1_000),
}
LOADS = (Load(16, 1), Load(64, 16))
LARGE_BYTES = 8 << 10
PING_SECONDS = 10  # a third of the session timeout that the load generator asks for
ETCD_BYTES_MAX = 1024


def loads(what: str, amount: int) -> tuple[Load, ...]:
    """Many large values at once would only fill buffers."""
    return LOADS[:1] if what == "value bytes" and amount > LARGE_BYTES else LOADS


def sample(system: System, what: str, amount: int, load: Load, seconds: float) -> Sample:
    """Run one load on a cluster scaled to this amount."""
    size = amount if what == "value bytes" else 128
    work = Work("growth", f"{amount:,} {what}", value_bytes=size)
    if what != "idle sessions":
        return measure(system, work, load, seconds)
    pings = ("-t", "3600", "-r", str(max(1, amount // PING_SECONDS)))
    with running(system, Work("idle", "", "ping"), Load(amount, 1), *pings) as sessions:
        read_line(sessions)  # all are connected
        return measure(system, work, load, seconds)


def takes_part(name: str, what: str, amount: int) -> bool:
    """Whether the system and our client for it support this case."""
    if SYSTEMS[name].protocol == "zookeeper":
        return True
    if name == "redis":
        return what == "value bytes"
    return what != "idle sessions" and (what != "value bytes" or amount <= ETCD_BYTES_MAX)


def main() -> None:
    parser = comparison(__doc__, ("quorate",))
    parser.add_argument("--quick", action="store_true", help="fewer and smaller amounts, one round")
    parser.add_argument("--what", type=names(AMOUNTS), default=list(AMOUNTS), metavar="A,B")
    parser.add_argument("--rotations", type=int, help="default: 3")
    parser.add_argument("--seconds", type=float, default=2.0, help="duration of each load")
    args = parser.parse_args()
    amounts = QUICK_AMOUNTS if args.quick else AMOUNTS
    args.rotations = args.rotations or (1 if args.quick else 3)
    results = begin(args, "growth")
    plan = [
        (rotation, name, what, amount)
        for rotation, name in rotations(args)
        for what in args.what
        for amount in amounts[what]
        if takes_part(name, what, amount)
    ]
    progress = Progress(len(plan), len(plan) * 9.0)
    for rotation, name, what, amount in plan:
        progress.step(f"rotation {rotation}: {SYSTEMS[name].title}, {amount:,} {what}")
        with cluster(name, args.dir, amount if what == "members" else 3) as system:
            system.start()
            warm_up(system)
            for load in loads(what, amount):
                found = sample(system, what, amount, load, args.seconds)
                facts = {"rotation": rotation, "system": name, "what": what, "amount": amount}
                memory = round(system.resident_mib())
                results.add(**facts, load=str(load), **asdict(found), memory_mib=memory)
    progress.done()
    finish(args, results)
