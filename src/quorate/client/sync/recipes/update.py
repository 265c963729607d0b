# Written by tools/sync_twin.py from client/recipes/update.py: change that one.
"""Atomic read-modify-write of one znode, by optimistic concurrency control.

Only a refused write is retried. One with an unknown outcome raises, so no change is applied twice.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from quorate.client.clock import left
from quorate.client.errors import BadVersion, NodeExists, NoNode
from quorate.client.sync.engine import Engine
from quorate.client.sync.recipes.follow import get_or_none
from quorate.client.values import AclEntry, Znode

if TYPE_CHECKING:
    from quorate.client.sync.client import Client

BACKOFF_MS_MAX: Final = 256


def update(
    client: Client,
    engine: Engine,
    path: str,
    change: Callable[[bytes | None], bytes],
    acl: Sequence[AclEntry],
    due_ms: int | None,
) -> Znode:
    """Implement ``Client.update``."""
    backoff_ms = 1
    while True:
        old = get_or_none(client, path, left(due_ms))
        data = change(None if old is None else old.data)
        timeout_ms = left(due_ms)
        try:
            if old is not None:
                stat = client.set(path, data, version=old.version, timeout_ms=timeout_ms)
                return Znode(data, stat)
            created = client.create(path, data, acl=acl, make_parents=True, timeout_ms=timeout_ms)
            return Znode(data, created.stat)
        except (BadVersion, NodeExists, NoNode):
            # Without a backoff, n writers would need n * n / 2 attempts.
            wait_ms = secrets.randbelow(backoff_ms)
            engine.sleep(wait_ms if timeout_ms is None else min(wait_ms, timeout_ms))
            backoff_ms = min(4 * backoff_ms, BACKOFF_MS_MAX)
