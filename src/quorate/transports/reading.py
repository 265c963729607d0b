"""Adjusts how asyncio's own transports read for a client or a worker."""

import asyncio
from typing import Any, Final, cast

READ_BYTES: Final = 1 << 16
"""From 128 KiB on, malloc would map and unmap memory for each read."""


def limit_reads(transport: asyncio.BaseTransport) -> None:
    """Have one of asyncio's own transports read ``READ_BYTES`` at a time."""
    if hasattr(transport, "max_size"):
        cast("Any", transport).max_size = READ_BYTES


def untie(transport: object) -> None:
    """Break the cycle in which one of asyncio's own transports stays once it is lost."""
    for bound_method in ("_read_ready_cb", "_write_ready"):  # there is no public way
        if bound_method in getattr(transport, "__dict__", ()):
            setattr(transport, bound_method, None)
