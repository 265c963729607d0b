"""Shared settings, with change notifications and optimistic concurrency control.

Each process follows the settings. A writer uses `update`, so concurrent edits cannot silently
overwrite each other.
"""

import asyncio
import sys

import quorate

HOSTS = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"
PATH = "/examples/settings"


def show(settings: quorate.Znode | None) -> None:
    """What a process does with each value of ``async for settings in client.follow(PATH)``."""
    print("a process sees", settings.data.decode() if settings else "no settings")


async def main(hosts: str) -> None:
    """Create, change and delete the settings while another client follows them."""
    async with quorate.connect(hosts) as process, quorate.connect(hosts) as operator:
        settings = process.follow(PATH)
        show(await anext(settings))
        await operator.update(PATH, lambda old: b"workers=4")
        show(await anext(settings))
        await operator.update(PATH, lambda old: (old or b"") + b" retries=2")
        show(await anext(settings))
        await operator.delete(PATH)
        show(await anext(settings))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1] if len(sys.argv) > 1 else HOSTS))
