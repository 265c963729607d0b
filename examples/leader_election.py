"""Leader election with two candidates: when the leader leaves, the other takes over.

A leader that returns is replaced at once, and a killed one after half a second. One that is cut off
has its work cancelled before another begins, and becomes a candidate again.
"""

import asyncio
import sys

import quorate

HOSTS = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"


async def candidate(name: str, hosts: str, elected: asyncio.Event) -> None:
    """Join the election; once elected, lead for a moment."""

    async def lead(term: quorate.Hold) -> None:
        print(f"{name} leads")
        elected.set()
        await asyncio.sleep(0.2)
        print(f"{name} leaves")

    async with quorate.connect(hosts) as client:
        await client.election("/examples/leader", note=name.encode()).run(lead)


async def main(hosts: str) -> None:
    """Elect ann; bob takes over when she leaves."""
    elected = asyncio.Event()
    async with asyncio.TaskGroup() as candidates:
        candidates.create_task(candidate("ann", hosts, elected))
        await elected.wait()
        candidates.create_task(candidate("bob", hosts, elected))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1] if len(sys.argv) > 1 else HOSTS))
