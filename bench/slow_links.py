"""The delay of a link between distant nodes, for the proxies in front of their ports."""

import asyncio
from collections.abc import Callable
from contextlib import suppress


async def carry(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, seconds: Callable[[], float]
) -> None:
    """Pass bytes on after a delay, and then their end."""
    try:
        with suppress(OSError):
            while data := await reader.read(1 << 20):
                asyncio.get_running_loop().call_later(seconds(), writer.write, data)
        await asyncio.sleep(seconds() + 0.005)
    finally:
        writer.close()
