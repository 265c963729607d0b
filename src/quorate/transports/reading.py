"""Adjusts how asyncio's own transports read for a client or a worker."""

from __future__ import annotations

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
    if hasattr(transport, "_read_ready_cb"):
        cast("Any", transport)._read_ready_cb = None  # noqa: SLF001 - there is no public way
