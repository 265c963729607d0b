"""How much a client or a worker reads from a socket at a time."""

from __future__ import annotations

import asyncio
from typing import Any, Final, cast

READ_BYTES: Final = 1 << 16
"""From 128 KiB on, malloc would map and unmap memory for each read."""


def limit_reads(transport: asyncio.BaseTransport) -> None:
    """Have one of asyncio's own transports read ``READ_BYTES`` at a time."""
    if hasattr(transport, "max_size"):
        cast("Any", transport).max_size = READ_BYTES
