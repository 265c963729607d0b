"""CPU and memory per item, with few items and with ten times as many.

Each amount gets a new cluster. Memory is the growth of a node's resident set, so it includes the
log in memory. Each session also owns two znodes, and pings as with a timeout of 10 s. For znodes,
see `large-tree`.
"""

from collections.abc import Callable
from contextlib import closing

import machine
from clients import Client
from command_line import Progress, begin, cluster, comparison, finish, names
from run_load import BUSY, Load, Work, measure, read_line, running, sample_of
from systems import System

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import OpCode

SECONDS = 2.0
TIMEOUT_MS = 10_000
WINDOW = 1_000
VALUES = 6_400

Figures = dict[str, float]


class Meter:
    """What a cluster has used since this object was made."""

    def __init__(self, system: System) -> None:
        self._pids = system.pids
        self._seconds = machine.cpu_seconds(self._pids)
        self._mib = machine.resident_mib(self._pids)

    def cpu_us(self) -> float:
        return (machine.cpu_seconds(self._pids) - self._seconds) * 1e6

    def bytes_per_node(self) -> float:
        return (machine.resident_mib(self._pids) - self._mib) * 2**20 / len(self._pids)


def fill_and_run(system: System, work: Work, load: Load, *flags: str) -> tuple[float, float, float]:
    """CPU µs and bytes per node for connecting and filling; then CPU µs per operation."""
    meter = Meter(system)
    with running(system, work, load, "-u", "0", "-t", str(SECONDS), "-m", "2", *flags) as process:
        read_line(process)  # "begin"
        filled = meter.cpu_us(), meter.bytes_per_node()
        read_line(process), read_line(process)  # the first measurement is the warm-up
        return *filled, sample_of(process, system.pids).cpu_s_per_1000 * 1000


def sessions(system: System, amount: int) -> Figures:
    rate = amount * 3000 / TIMEOUT_MS
    flags = ("-T", str(TIMEOUT_MS), "-r", str(rate), "-t", str(TIMEOUT_MS / 3000))
    cpu, size, ping = fill_and_run(system, Work("", "", "ping"), Load(amount, 1), *flags)
    found = {"µs to open": cpu / amount, "µs per ping": ping, "bytes each": size / amount}
    return found | {"idle": ping * rate / 1e4}


def watches(system: System, amount: int) -> Figures:
    """Each client of one node watches the same thousand znodes."""
    port, paths = system.ports[1][0], [b"/w%d" % number for number in range(WINDOW)]
    clients = [Client(port) for _ in range(amount // WINDOW)]
    with closing(Client(port)) as writer:
        writer.pipeline([wire.create(path) for path in paths])
        reads = [wire.get(OpCode.EXISTS, path, watch=True) for path in paths]
        meter = Meter(system)
        for client in clients:
            client.pipeline(reads)
        found = {"µs to set": meter.cpu_us() / amount}
        size, meter = meter.bytes_per_node() * len(system.pids), Meter(system)
        writer.pipeline([wire.set_data(path, b"") for path in paths])
        found["µs to fire"] = meter.cpu_us() / amount
    for client in clients:
        with closing(client):
            assert all(client.reply().xid == -1 for _ in paths), "an event is missing"
    return found | {"bytes each": size / amount}


def members(system: System, amount: int) -> Figures:
    memory = system.resident_mib() / amount
    write = measure(system, Work("", ""), BUSY, SECONDS).cpu_s_per_1000 * 1000
    return {"µs per setData and member": write / amount, "MiB each, idle": memory}


def values(system: System, amount: int) -> Figures:
    _, size, write = fill_and_run(
        system, Work("", "", value_bytes=amount, keys=VALUES // 16), Load(16, 4)
    )
    return {"µs per KiB written": write * 1024 / amount, "bytes per byte": size / VALUES / amount}


KINDS: dict[str, tuple[Callable[[System, int], Figures], int]] = {
    "sessions": (sessions, 1_000),
    "watches": (watches, 20_000),
    "members": (members, 2),
    "value-bytes": (values, 1_024),
}


def main() -> None:
    parser = comparison(__doc__, ("quorate",))
    parser.add_argument("--what", type=names(KINDS), default=list(KINDS), help=",".join(KINDS))
    parser.add_argument("--rotations", type=int, default=3)
    args = parser.parse_args()
    args.systems = ["quorate"]
    results = begin(args, "tenfold")
    plan = [
        (rotation, what, KINDS[what][1] * factor)
        for rotation in range(1, args.rotations + 1)
        for what in args.what
        for factor in (1, 10)
    ]
    progress = Progress(len(plan), len(plan) * 9.0)
    for rotation, what, amount in plan:
        progress.step(f"rotation {rotation}: {amount:,} {what}")
        with cluster("quorate", args.dir, amount if what == "members" else 3) as system:
            system.start()
            # Use up what the start left free on the heap, or the first items would seem free.
            measure(system, Work("", "", keys=5_000), Load(1, 1), 0.05, 0)
            for figure, value in KINDS[what][0](system, amount).items():
                results.add(rotation=rotation, what=what, amount=amount, figure=figure, value=value)
    progress.done()
    finish(args, results)
