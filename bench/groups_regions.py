"""A move, a snapshot and a backup between two regions; a part of ``python bench groups``.

Each group of three nodes is a region. Every connection to a node's client or admin port passes a
link, which delays it if it comes from the other region, also by the handshake of TCP. Clients are
beside group 1. One rewrites 12 MB at a steady 1.6 MB/s, and one holds a lock among
that data. Meanwhile the data moves to group 2, is read in a snapshot and backed up, and moves back.
The pause is the longest that one write took during a move.
"""

import argparse
import asyncio
import os
import tempfile
import time
from contextlib import suppress
from functools import partial
from itertools import cycle, islice
from pathlib import Path

from command_line import Progress
from results import Results
from slow_links import carry
from systems import Quorate

import quorate
from support.groups import Groups
from support.harness import Cluster, run_quorate
from support.ports import HOST, free_ports

ZNODES = 1_500
VALUE_BYTES = 8_000
WRITES_PER_TENTH = 20


class Links:
    """Ports that lead to the nodes, without a limit on bandwidth."""

    def __init__(self, groups: Groups, apart_ms: int) -> None:
        self._groups, self._seconds = groups, apart_ms / 2_000
        self._servers: list[asyncio.Server] = []

    async def to(self, group: int, kind: str) -> str:
        """Open links to the ``client_port`` or ``admin_port`` of a group; return the addresses."""
        nodes = self._groups[group].nodes.values()
        ports = free_ports(len(nodes))
        for node, port in zip(nodes, ports, strict=True):
            accept = partial(self._accept, group, getattr(node, kind))
            self._servers.append(await asyncio.start_server(accept, HOST, port, limit=1 << 20))
        return ",".join(f"{HOST}:{port}" for port in ports)

    def close(self) -> None:
        for server in self._servers:
            server.close()

    def _region_of(self, port: int) -> int:
        """That of the process which has dialled from this port."""
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        sockets = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{port:04X}")}
        for node in self._groups[2].nodes.values():
            for file in Path(f"/proc/{node.process.pid}/fd").glob("*") if node.is_running else ():
                with suppress(OSError):
                    if str(file.readlink()) in sockets:
                        return 2
        return 1

    async def _accept(
        self, group: int, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        is_far = self._region_of(writer.get_extra_info("peername")[1]) != group
        seconds = self._seconds if is_far else 0
        with suppress(OSError, asyncio.CancelledError):
            await asyncio.sleep(2 * seconds)
            answers, requests = await asyncio.open_connection(HOST, port, limit=1 << 20)
            await asyncio.gather(
                carry(reader, requests, lambda: seconds), carry(answers, writer, lambda: seconds)
            )
        writer.close()


class Writer:
    """Rewrites znodes in turn, at a fixed rate."""

    def __init__(self, client: quorate.Client, paths: list[str]) -> None:
        self.longest, self.errors, self.is_over = 0.0, 0, False
        self._client, self._paths = client, cycle(paths)

    async def run(self) -> None:
        due = time.monotonic()
        async with asyncio.TaskGroup() as tasks:
            while not self.is_over:
                for path in islice(self._paths, WRITES_PER_TENTH):
                    tasks.create_task(self._write(path))
                due += 0.1
                await asyncio.sleep(due - time.monotonic())

    async def _write(self, path: str) -> None:
        began = time.monotonic()
        try:
            await self._client.set(path, os.urandom(VALUE_BYTES))
        except quorate.QuorateError:
            self.errors += 1
        self.longest = max(self.longest, time.monotonic() - began)


async def operate(servers: str, admin: str, file: Path, count: int) -> dict[str, float]:
    """Return the figures; a move, snapshot or backup that fails ends the run."""
    figures: dict[str, float] = {}

    async def move(name: str, group: int) -> None:
        writer.longest, began = 0, time.monotonic()
        await operator.move("/shop", group=group)
        figures[f"the move {name}, s"] = time.monotonic() - began
        await asyncio.sleep(3)  # for the writes that have waited
        figures[f"the pause of the move {name}, s"] = writer.longest

    async with (
        quorate.connect(servers) as client,
        quorate.connect(servers) as operator,
        quorate.connect(servers, session_timeout_ms=6_000) as holder,
    ):
        paths = [f"/shop/{number}" for number in range(count)]
        await client.create("/shop")
        for at in range(0, count, 100):
            await asyncio.gather(
                *(client.create(path, os.urandom(VALUE_BYTES)) for path in paths[at : at + 100])
            )
        hold, writer = await holder.lock("/shop/leader").acquire(), Writer(client, paths)
        writing = asyncio.create_task(writer.run())
        await move("away", 2)
        began = time.monotonic()
        async with operator.snapshot() as then:
            assert len(await then.children("/shop")) == count + 1
        figures["a first snapshot, s"], began = time.monotonic() - began, time.monotonic()
        saved = await asyncio.to_thread(
            run_quorate, "snapshot", "save", str(file), "--admin", admin
        )
        assert saved.returncode == 0, saved.stderr
        figures["a fresh backup, s"] = time.monotonic() - began
        await move("back", 1)
        writer.is_over = True
        await writing
        figures["failed writes and lost locks"] = writer.errors + (not hold.is_sure)
    return figures


async def in_two_regions(place: Path, apart_ms: int, count: int) -> dict[str, float]:
    with Groups(place, 2, 3, kind=Cluster) as groups:
        links = Links(groups, apart_ms)
        servers = [await links.to(group, "client_port") for group in (1, 2)]
        admin = ",".join([await links.to(group, "admin_port") for group in (1, 2)])
        for node in groups.nodes:
            node.environ = node.environ | Quorate.search_path()
            node.options[node.options.index("--groups") + 1] = ";".join(servers)
        try:
            await asyncio.to_thread(groups.start)
            return await operate(servers[0], admin, place / "backup", count)
        finally:
            links.close()


def measure_regions(args: argparse.Namespace, results: Results, progress: Progress) -> None:
    progress.step(apart := f"groups {args.apart_ms} ms apart")
    count = max(100, round(ZNODES * min(args.seconds, 1)))
    with tempfile.TemporaryDirectory(dir=args.dir) as place:
        figures = asyncio.run(in_two_regions(Path(place), args.apart_ms, count))
    for name, value in figures.items():
        kind = "far failures" if name.startswith("failed") else ""
        results.add(kind=kind, title=f"{apart}: {name}", value=value)
    pause_ms = 1_000 * max(value for name, value in figures.items() if "pause" in name)
    title = f"{apart}: the longer pause, in round trips"
    results.add(kind="far pause", title=title, value=pause_ms / args.apart_ms)
