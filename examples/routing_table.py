"""A routing table that follows a subtree, and resumes after a restart where it stopped.

The table and the feed's cursor are saved in one file, which is replaced atomically. So a router
that crashes at any point neither skips a change nor applies one twice to the saved table.
"""

import asyncio
import json
import os
import sys
import tempfile
from collections.abc import AsyncGenerator
from contextlib import aclosing
from pathlib import Path

import quorate

HOSTS = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"
ROUTES = "/examples/routes"
Table = dict[str, str]


def load(file: Path) -> tuple[Table, str | None]:
    """The saved table and its cursor. Without a cursor, a feed begins with the whole subtree."""
    if not file.exists():
        return {}, None
    saved = json.loads(file.read_bytes())
    return saved["table"], saved["cursor"]


def save(file: Path, table: Table, cursor: str | None) -> None:
    """After a crash, the file has either the old table and cursor or the new ones."""
    draft = file.with_suffix(".new")
    with draft.open("w", encoding="utf-8") as out:
        json.dump({"table": table, "cursor": cursor}, out)
        out.flush()
        os.fsync(out.fileno())
    draft.replace(file)


async def tables(client: quorate.Client, file: Path) -> AsyncGenerator[Table]:
    """Yield the saved table, and a new one after each transaction, for ``async for``."""
    table, cursor = load(file)
    if cursor is not None:  # so the router works at once, even if the cluster is down
        yield table
    async with client.feed(ROUTES, after=cursor) as feed:
        while True:
            try:
                batch = await feed.next(timeout_ms=10_000)
            except quorate.TimedOut:  # a recent cursor spares the next start a reset
                await asyncio.to_thread(save, file, table, feed.cursor)
                continue
            if batch.is_reset:  # at the first start, or when the cursor has become too old
                print("the router loads all routes")
                table.clear()
            for path, znode in batch.znodes.items():
                route = path.removeprefix(ROUTES)
                if znode is not None and znode.data:
                    table[route] = znode.data.decode(errors="replace")
                else:
                    table.pop(route, None)
            await asyncio.to_thread(save, file, table, batch.cursor)
            yield table


async def main(hosts: str, file: Path) -> None:
    """Change routes while a router runs, and while it is down."""
    async with quorate.connect(hosts) as operator:
        await operator.delete(ROUTES, recursive=True, missing_ok=True)
        await operator.create(f"{ROUTES}/shop", b"web1", make_parents=True)

        async with quorate.connect(hosts) as client, aclosing(tables(client, file)) as router:
            print(await anext(router))
            await operator.create(f"{ROUTES}/blog", b"web2")
            print(await anext(router))

        print("the router is down while two routes change")
        await operator.set(f"{ROUTES}/shop", b"web3")
        await operator.delete(f"{ROUTES}/blog")

        async with quorate.connect(hosts) as client, aclosing(tables(client, file)) as router:
            for _ in range(3):
                print(await anext(router))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(main(sys.argv[1] if len(sys.argv) > 1 else HOSTS, Path(directory, "routes")))
