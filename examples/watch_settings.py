"""Shared settings, with change notifications and optimistic concurrency control.

A watcher rereads the settings after every change, and when it may have missed one. A writer passes
the version it read, so concurrent edits cannot silently overwrite each other.
"""

from __future__ import annotations

import asyncio
import sys

import quorate

HOSTS = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"
PATH = "/examples/settings"


async def follow(hosts: str, ready: asyncio.Event, seen: asyncio.Queue[str]) -> None:
    """Watch the settings and reread them on every change, as each process would."""
    async with quorate.connect(hosts) as client, client.watch(PATH) as events:
        ready.set()
        async for event in events:
            if event.kind in (quorate.EventKind.CHANGED, quorate.EventKind.MISSED):
                seen.put_nowait((await client.get(PATH)).data.decode())


async def main(hosts: str) -> None:
    """Change a setting twice, see it change, and refuse a change that was made from an old copy."""
    ready: asyncio.Event = asyncio.Event()
    seen: asyncio.Queue[str] = asyncio.Queue()
    async with quorate.connect(hosts) as client, asyncio.timeout(30):
        await client.ensure(PATH)
        process = asyncio.create_task(follow(hosts, ready, seen))
        await ready.wait()
        first = await client.get(PATH)
        second = await client.set(PATH, b"workers=4", version=first.version)
        print("a process sees", await seen.get())
        await client.set(PATH, b"workers=8", version=second.version)
        print("a process sees", await seen.get())
        try:
            await client.set(PATH, b"workers=2", version=first.version)
        except quorate.BadVersion:
            print("a change from an old copy was refused")
        process.cancel()
        await asyncio.gather(process, return_exceptions=True)
        await client.delete(PATH)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1] if len(sys.argv) > 1 else HOSTS))
