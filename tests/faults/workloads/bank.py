"""The programs of group_faults.py. Each appends a line to REPORT for each outcome, until SIGTERM.

    python bank.py REPORT asyncio|blocking HOSTS       transfers between the accounts of all groups
    python bank.py REPORT kazoo-N HOSTS STAMP PATH...  writes to the stamp and the accounts of one

A transfer also raises its teller's counter, and overwrites a *stamp*: a znode whose value does not
matter, so that kazoo can write it without a condition, and any error is one too many.
"""

from __future__ import annotations

import asyncio
import os
import random
import signal
import sys
import threading
import time
from contextlib import suppress
from functools import partial

import quorate

ACCOUNTS = [f"/accounts/{number}" for number in range(32)]
STAMPS = [f"/stamps/{number}" for number in range(12)]
TELLERS = "/tellers"
BALANCE = 1_000
CALLERS = 3
PIPELINED = 16
PAUSE_SECONDS = 0.02
PERIOD_SECONDS, REST_SECONDS = 4, 0.4
"""All writers rest at the same times. An audit conflicts with every transfer until then."""

ENDED = threading.Event()


def pause_seconds() -> float:
    return max(random.uniform(0, 2 * PAUSE_SECONDS), REST_SECONDS - time.time() % PERIOD_SECONDS)


def record(caller: str, outcome: object) -> None:
    with open(sys.argv[1], "ab", buffering=0) as report:  # noqa: PTH123
        report.write(f"{caller} {outcome}\n".encode())


def record_error(caller: str, error: quorate.QuorateError) -> None:
    is_unknown = isinstance(error, quorate.OutcomeUnknown)
    is_fault = is_unknown or not isinstance(error, (quorate.Refused, quorate.UsageError))
    record(caller, ("unknown" if is_unknown else "failed") if is_fault else f"error {error!r}")


def write_transfer(change, paths: list[str], znodes: list[quorate.Znode]) -> None:
    amount = random.randint(1, 50)
    for path, znode, step in zip(paths, znodes, (-amount, amount, 1), strict=True):
        change.set(path, b"%d" % (int(znode.data) + step))
    change.set(random.choice(STAMPS), b"teller")


async def tell_async(client: quorate.Client, name: str) -> None:
    async def transfer(change) -> None:
        paths = [*random.sample(ACCOUNTS, 2), f"{TELLERS}/{name}"]
        write_transfer(change, paths, await asyncio.gather(*map(change.get, paths)))

    is_known = False
    while not ENDED.is_set():
        try:
            if not is_known:
                await client.update(f"{TELLERS}/{name}", lambda _: b"0")
                is_known = True
            else:
                await client.transact(transfer)
                record(name, "done")
        except quorate.QuorateError as error:
            record_error(name, error)
        await asyncio.sleep(pause_seconds())


async def keep_auditing(client: quorate.Client) -> None:
    async def audit(change) -> int:
        names = await change.children("/accounts")
        znodes = await asyncio.gather(*(change.get(f"/accounts/{each}") for each in names))
        return sum(int(znode.data) for znode in znodes)

    while not ENDED.is_set():
        with suppress(quorate.DidNotHappen):
            record("audit", await client.transact(audit, timeout_ms=PERIOD_SECONDS * 1000))
        await asyncio.sleep(REST_SECONDS)


async def keep_auditing_by_snapshot(client: quorate.Client) -> None:
    while not ENDED.is_set():
        try:
            async with client.snapshot(timeout_ms=PERIOD_SECONDS * 1000) as then:
                await asyncio.sleep(pause_seconds())
                record("snapshot", sum_of(await then.children_data("/accounts")))
        except quorate.QuorateError as error:
            record_error("failed-snapshot", error)
        await asyncio.sleep(pause_seconds())


def audit_blocking(client) -> None:
    while not ENDED.wait(REST_SECONDS):
        try:
            with client.snapshot(max_age_ms=200, timeout_ms=PERIOD_SECONDS * 1000) as then:
                record("snapshot", sum_of(then.children_data("/accounts")))
        except quorate.QuorateError as error:
            record_error("failed-snapshot", error)


def sum_of(znodes: dict[str, quorate.Znode]) -> int:
    return sum(int(znode.data) for znode in znodes.values())


def tell_blocking(client, name: str) -> None:
    def transfer(change) -> None:
        paths = [*random.sample(ACCOUNTS, 2), f"{TELLERS}/{name}"]
        write_transfer(change, paths, [change.get(path) for path in paths])

    is_known = False
    while not ENDED.is_set():
        try:
            if not is_known:
                client.update(f"{TELLERS}/{name}", lambda _: b"0")
                is_known = True
            else:
                client.transact(transfer)
                record(name, "done")
        except quorate.QuorateError as error:
            record_error(name, error)
        time.sleep(pause_seconds())


async def run_asyncio(hosts: str, names: list[str]) -> None:
    async with quorate.connect(hosts, wait=False) as client:
        audits = keep_auditing(client), keep_auditing_by_snapshot(client)
        await asyncio.gather(*audits, *map(partial(tell_async, client), names))


def run_blocking(hosts: str, names: list[str]) -> None:
    client = quorate.connect_sync(hosts, lazy=True)
    threads = [threading.Thread(target=tell_blocking, args=(client, name)) for name in names]
    threads.append(threading.Thread(target=audit_blocking, args=(client,)))
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def run_kazoo(name: str, hosts: str, stamp: str, accounts: list[str]) -> None:
    from kazoo.client import KazooClient
    from kazoo.exceptions import (
        BadVersionError,
        KazooException,
        RolledBackError,
        RuntimeInconsistency,
    )

    client = KazooClient(hosts)
    client.start(60)
    client.add_listener(lambda state: ENDED.is_set() or record(name, f"error {state}"))
    while not ENDED.wait(pause_seconds()):
        try:
            sent = [client.set_async(stamp, b"kazoo") for _ in range(PIPELINED)]
            read = client.get_async(stamp)
            versions = [each.get().version for each in sent]
            if versions != sorted(set(versions)) or read.get()[1].version < versions[-1]:
                record(name, f"error out of order: {versions}, then {read.get()[1].version}")
            change = client.transaction()
            for path, step in zip(random.sample(accounts, 2), (-1, 1), strict=True):
                data, stat = client.get(path)
                change.set_data(path, b"%d" % (int(data) + step), stat.version)
            for result in change.commit():
                if not isinstance(
                    result, (tuple, BadVersionError, RolledBackError, RuntimeInconsistency)
                ):
                    raise result
            record(name, "done")
        except KazooException as error:
            record(name, f"error {error!r}")
    client.stop()


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: ENDED.set())
    kind, hosts, *paths = sys.argv[2:]
    names = [f"{kind}-{os.getpid()}-{time.time_ns()}-{number}" for number in range(CALLERS)]
    if kind.startswith("kazoo"):
        run_kazoo(kind, hosts, paths[0], paths[1:])
    elif kind == "blocking":
        run_blocking(hosts, names)
    else:
        asyncio.run(run_asyncio(hosts, names))


if __name__ == "__main__":
    main()
