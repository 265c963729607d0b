"""The clients of ``stored_killed.py``: ``python killed_writes.py STEP SERVERS [ARGUMENT]``.

It runs with the release that is recorded, beside a copy of ``stored_office.py``, so it uses only
documented names. It prints what the step returns, as JSON.
"""

import asyncio
import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from datetime import timedelta

from office import Checked, Declared, Plain, Tenant

import quorate
from quorate.objects.shipped import SharedQueue

LONG = timedelta(days=300)
PATIENT = {"session_timeout_ms": 40_000, "request_timeout_ms": 120_000}


async def long_queue(servers):
    async with quorate.connect(servers, **PATIENT) as client:
        queue = client.object("/queue", SharedQueue)
        await asyncio.gather(*(queue.put(b"", delay_ms=LONG) for _ in range(3_000)))


async def busy_queue(servers):
    """Each ``take`` looks at all delayed jobs, and a hundred come at once."""
    async with quorate.connect(servers, **PATIENT) as client:
        queue = client.object("/queue", SharedQueue)
        await asyncio.gather(*(queue.put(b"job %d" % number) for number in range(110)))
        jobs = await asyncio.gather(*(queue.take(lease_ms=LONG) for _ in range(100)))
        await asyncio.gather(*(queue.ack(job.receipt) for job in jobs[::2]))
    return {"takes": len(jobs)}


async def calls(servers):
    """Add 10 to ``/checked``, 40 to ``/plain`` and 1 to ``/declared``."""
    async with quorate.connect(servers, **PATIENT) as client:
        await client.object("/checked", Checked).call(Checked.add, 10)
        for _ in range(40):
            await client.object("/plain", Plain).call(Plain.add, 1)
        await client.object("/declared", Declared).call(Declared.add, 1)


async def overdraft(servers):
    """Behaviour 1 refuses it, and a replay must do the same."""
    async with quorate.connect(servers, **PATIENT) as client:
        checked = client.object("/checked", Checked)
        with suppress(quorate.QuorateError, ValueError):
            await checked.call(Checked.add, -1_000)
        assert await checked.call(Checked.get) > 0


async def call_and_kill(servers, pid):
    """The node ends before it has sealed the call."""
    client = await quorate.connect(servers, **PATIENT)
    await client.object("/plain", Plain).call(Plain.add, 2)
    os.kill(int(pid), signal.SIGKILL)
    await client.close()


async def hang(servers):
    client = await quorate.connect(servers, **PATIENT)
    await client.object("/plain", Plain).call(Plain.hang)


async def refused_writes(servers):
    """Level 0 refuses ``if_unchanged``, and a lock's path that goes away when it is unused."""
    async with quorate.connect(servers, **PATIENT) as client:
        await client.create("/price", b"as it was")
        read = await client.get("/price")
        try:
            await client.set("/price", b"refused at level 0", if_unchanged=read.stat)
        except quorate.QuorateError as error:
            refusal = type(error).__name__
        async with client.lock("/lock"):
            await client.set("/lock", b"keeps it")
    return {"refusal": refusal}


async def plain_write(servers):
    async with quorate.connect(servers, **PATIENT) as client:
        await client.create("/later", b"at level 3")


def access(servers, line, password=None):
    words = [*line.split(), "--servers", servers, "--auth", "super:test"]
    words += ["--password-stdin"] if password else []
    command = [sys.executable, "-m", "quorate", "access", *words]
    subprocess.run(command, input=password, text=True, stdout=sys.stderr, check=True)


async def teams(servers):
    for team in ("shop", "mail", "gone"):
        access(servers, f"user add {team}", f"first password of {team}")
        access(servers, f"grant /{team} sasl:{team} --quota 1MiB,2000")
    access(servers, "enable")
    return await _work_of_the_shop(servers, "early")


async def changes_of_teams(servers):
    access(servers, "user rotate shop", "second password of shop")
    access(servers, "user remove gone")
    access(servers, "grant /shop/orders sasl:mail --read-only")
    access(servers, "grant /mail --quota 1MiB,1")
    return await _work_of_the_shop(servers, "late")


async def _work_of_the_shop(servers, part):
    """One of everything that 0.3.0 has added; the cursor stands before the last order."""
    login, ran = quorate.Sasl("shop", "first password of shop"), asyncio.Event()

    async def work(_):
        ran.set()

    async with (
        quorate.connect(f"{servers}/shop", auth=login, **PATIENT) as client,
        quorate.worker(client, [Tenant]),
    ):
        await client.ensure("/orders")
        async with client.feed("/orders") as feed:
            cursor = (await feed.next()).cursor
        await client.create(f"/orders/{part}", b"two books")
        await client.actor(part, Tenant, idempotency_key="rent").pay(5)
        await client.actor(part, Tenant).subscribe("rent", 7)
        await client.send(client.actor(part, Tenant, delay_ms=timedelta(days=36_500)).pay, 100)
        async with client.job(f"/jobs/{part}", work, cron="@yearly", note="ann") as job:
            await job.run_now()
            await ran.wait()
        await job.pause()
    return {f"cursor {part}": cursor}


if __name__ == "__main__":
    print(json.dumps(asyncio.run(globals()[sys.argv[1]](*sys.argv[2:])) or {}))
