"""The replicated class of object_faults.py, and the program that calls it.

    python tally.py REPORT RATE HOSTS           a client of hosted objects
    python tally.py REPORT RATE SETTINGS-JSON   a member

Each caller appends a line to REPORT for each outcome. At SIGUSR1 the program computes for as long
as another process holds a lock on REPORT; at SIGUSR2 it waits for that in one C call that keeps the
GIL.
"""

from __future__ import annotations

import asyncio
import ctypes
import fcntl
import itertools
import json
import logging
import os
import signal
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

import quorate

PATH = "/tally"
WRITERS, WAITERS = 4, 4
BUSY = "the program is busy"


class Closed(quorate.Refused):
    pass


@dataclass
class Tally:
    counts: dict[str, int] = field(default_factory=dict)
    gate: int = 0
    is_closed: bool = False
    padding: bytes = bytes(2_000)  # so that snapshots contain calls to replay

    @quorate.command
    def count(self, caller: str, gate: int) -> tuple[int, int]:
        """Wait for a gate to open. It stays open, so nothing here prevents counting twice."""
        if self.is_closed:
            raise Closed
        if self.gate < gate:
            raise quorate.NotYet
        self.counts[caller] = self.counts.get(caller, 0) + 1
        return self.counts[caller], self.gate

    @quorate.command
    def open(self, gate: int) -> None:
        self.gate = gate

    @quorate.command
    def close(self) -> None:
        self.is_closed = True

    @quorate.query
    def all(self) -> dict[str, int]:
        return self.counts


class SharedTally(Tally, quorate.Shared):
    pass


def take_lock(flags: int) -> bool:
    """Through ``PyDLL``, which keeps the GIL."""
    with Path(sys.argv[1]).open("rb") as report:
        return ctypes.PyDLL(None).flock(report.fileno(), flags) == 0


def compute() -> None:
    print(BUSY, flush=True)
    while not take_lock(fcntl.LOCK_SH | fcntl.LOCK_NB):
        end = time.monotonic() + 0.5
        while time.monotonic() < end:
            pass


def block() -> None:
    print(BUSY, flush=True)
    take_lock(fcntl.LOCK_SH)


async def call(client: quorate.Client, member: quorate.Member | None) -> None:
    report = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    tally, numbers = client.object(PATH, SharedTally), itertools.count()

    def record(caller: str, outcome: object) -> None:
        os.write(report, f"{caller} {outcome}\n".encode())

    async def caller(kind: str) -> None:
        name, gate = f"{kind}-{os.getpid()}-{next(numbers)}", 0
        while True:
            try:
                count, opened = await tally.count(name, gate)
            except quorate.QuorateError as error:
                record(name, "end" if isinstance(error, Closed) else repr(error))
                return
            record(name, count)
            if member is not None and member.local(PATH, Tally).counts.get(name) != count:
                record(name, "a stale local copy")
            if kind == "waiter":
                gate = opened + 1
            else:
                await asyncio.sleep(WRITERS / float(sys.argv[2]))

    await asyncio.gather(*map(caller, ["writer"] * WRITERS + ["waiter"] * WAITERS))


async def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGUSR1, compute)
    loop.add_signal_handler(signal.SIGUSR2, block)
    if sys.argv[3].startswith("{"):
        settings = json.loads(sys.argv[3])
        async with quorate.member(**settings, objects=[Tally], session_timeout_ms=30_000) as member:
            await call(member.client, member)
            await member.wait()
    else:
        async with quorate.connect(sys.argv[3], session_timeout_ms=30_000) as client:
            await call(client, None)


if __name__ == "__main__":
    asyncio.run(main())
