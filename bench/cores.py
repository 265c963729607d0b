"""What more cores gain: the CPU time of each event loop, and of work that could leave it.

Three voters run, then two learners join them on the same machine. TLS and compression are measured
in this process, beside the price of handing work to another thread. Needs the extra `tls`.
"""

import asyncio
import os
import ssl
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from threading import Thread

import machine
from command_line import Progress, begin, cluster, comparison, finish
from compare import WORKS
from run_load import Load, read_line, running, sample_of
from systems import Quorate

from quorate.fast_zlib import compressobj
from support.harness import Node, run_quorate

LEARNERS = 2
SECONDS = 1.5
Figure = tuple[str, str, float]
"""Name, description, value."""


def loops(
    system: Quorate, work: str, load: str, targets: list[Node], watched: list[Node]
) -> tuple[float, list[float], float]:
    """Operations per second; µs of each watched loop per operation; of the first whole process."""
    pids = [node.process.pid for node in watched if node.process]

    def used() -> list[float]:
        return [*map(machine.main_thread_seconds, pids), machine.cpu_seconds(pids[:1])]

    flags = ("-s", ",".join(node.server for node in targets), "-u", "0", "-t", str(SECONDS / 3))
    with running(system, WORKS[f"{work}-hot"], Load.parse(load), *flags, "-m", "5") as process:
        for _ in range(3):  # the first measurement is the warm-up
            read_line(process)
        before = used()
        rate = sum(sample_of(process, pids).ops_s for _ in range(3)) / 3
        costs = [(b - a) / (rate * SECONDS) * 1e6 for a, b in zip(before, used(), strict=True)]
    return rate, costs[:-1], costs[-1]


def nodes(system: Quorate) -> Iterator[Figure]:
    voters, leader = list(system.cluster.nodes.values()), system.cluster.leader()
    _, (lead,), whole = loops(system, "set", "64x16", voters, [leader])
    yield "lead", "setData 64x16: the leader's loop, µs", lead
    yield "threads", "setData 64x16: the leader's other threads, µs", whole - lead
    learners = []
    for number in range(LEARNERS):
        learners.append(system.cluster.newcomer(4 + number, ("--join-as", "learner")))
        learners[-1].start()
        system.cluster.wait_member(learners[-1], "learners")
    system.cluster.wait_serving()
    _, (lead, apply), _ = loops(system, "set", "64x16", voters, [leader, learners[0]])
    yield "lead more", f"setData 64x16: the leader's loop with {LEARNERS} learners, µs", lead
    yield "apply", "setData 64x16: a learner's loop, µs", apply
    for load in ("256x1", "64x16"):
        one, (read,), _ = loops(system, "get", load, learners[:1], learners[:1])
        both, _, _ = loops(system, "get", load, learners, learners)
        yield f"read {load}", f"getData {load}: a learner's loop, µs", read
        yield f"one {load}", f"getData {load}: one learner, 1,000 ops/s", one / 1000
        yield f"all {load}", f"getData {load}: {LEARNERS} learners, 1,000 ops/s", both / 1000


def cpu_us(call: Callable[[], object], times: int = 2_000) -> float:
    started = time.thread_time()
    for _ in range(times):
        call()
    return (time.thread_time() - started) / times * 1e6


def tls(certificates: Path) -> Iterator[Figure]:
    serving, dialling = (
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
        ssl.create_default_context(cafile=certificates / "ca.pem"),
    )
    serving.load_cert_chain(certificates / "node-1.pem", certificates / "node-1-key.pem")
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = serving.wrap_bio(up, down, server_side=True)
    client = dialling.wrap_bio(down, up, server_hostname="localhost")
    for side in (client, server) * 3:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()

    def pass_on(data: bytes) -> None:
        server.write(data)
        assert len(client.read(len(data))) == len(data)

    for size in (200, 16_000):
        yield (
            f"tls {size}",
            f"TLS: encrypt and decrypt {size:,} bytes, µs",
            cpu_us(partial(pass_on, bytes(size))),
        )


async def thread_round_trip_us(times: int = 2_000) -> float:
    """CPU of the loop for giving a thread an empty job and hearing back, as for the disk."""
    loop, done = asyncio.get_running_loop(), asyncio.Event()
    jobs: SimpleQueue[int] = SimpleQueue()

    def work() -> None:
        while left := jobs.get():
            loop.call_soon_threadsafe(jobs.put, left - 1)
        loop.call_soon_threadsafe(done.set)

    Thread(target=work).start()
    started = time.thread_time()
    jobs.put(times)
    await done.wait()
    return (time.thread_time() - started) / times * 1e6


def threads() -> Iterator[Figure]:
    try:
        from uvloop import run  # noqa: PLC0415 - optional
    except ImportError:
        run = asyncio.run
    yield "thread", "handing a job to a thread and back: the loop, µs", run(thread_round_trip_us())
    chunk = b"".join(os.urandom(64) + bytes(192) for _ in range(2048))
    yield (
        "zlib",
        "compressing 512 KiB of a snapshot, µs",
        cpu_us(lambda: compressobj(1).compress(chunk), 10),
    )


def main() -> None:
    parser = comparison(__doc__, ("quorate",))
    parser.add_argument("--rotations", type=int, default=3)
    args = parser.parse_args()
    args.systems = ["quorate"]
    results = begin(args, "cores", learners=LEARNERS)
    progress = Progress(args.rotations, args.rotations * 20.0)
    with tempfile.TemporaryDirectory() as certificates:
        if (made := run_quorate("certs", "dev", "--dir", certificates)).returncode:
            raise SystemExit(made.stderr)
        for rotation in range(1, args.rotations + 1):
            progress.step(f"rotation {rotation}")
            alone = [*tls(Path(certificates)), *threads()]
            with cluster("quorate", args.dir) as system:
                assert isinstance(system, Quorate)
                system.start()
                for name, title, value in [*nodes(system), *alone]:
                    results.add(rotation=rotation, name=name, title=title, value=value)
    progress.done()
    finish(args, results)
