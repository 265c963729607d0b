"""A lock that is safe even when its holder is slow: every grant comes with a fencing token.

Three workers append to one store. Only the holder of the lock may write, but a holder that paused
too long no longer holds it and does not know. So the store checks a *fence*, which rises with
every grant, and refuses an older one.
"""

import asyncio
import sys

import quorate

HOSTS = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"


class Store:
    """What the lock protects. It only has to remember the highest fence it has seen."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.fence = 0

    def append(self, line: str, fence: int) -> None:
        """Add a line, unless a later holder has already written."""
        if fence < self.fence:
            raise RuntimeError(f"fence {fence} is older than {self.fence}: the lock moved on")
        self.fence = fence
        self.lines.append(line)


async def work(name: str, hosts: str, store: Store) -> None:
    """Take the lock once and write one line under its fence."""
    async with quorate.connect(hosts) as client, client.lock("/examples/lock") as hold:
        store.append(f"{name} wrote with a fence of its own", hold.fence)


async def main(hosts: str) -> None:
    """Let three workers compete, then show that a stale holder is refused."""
    store = Store()
    await asyncio.gather(*(work(name, hosts, store) for name in ("ann", "bob", "cay")))
    for line in sorted(store.lines):
        print(line)
    try:
        store.append("dan was paused too long", store.fence - 1)
    except RuntimeError:
        print("an outdated holder was refused")


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1] if len(sys.argv) > 1 else HOSTS))
