# Written by tools/sync_twin.py from client/recipes/update.py: change that one.
"""Atomic read-modify-write of one znode, by optimistic concurrency control.

Only a refused write is retried. One with an unknown outcome raises, so no change is applied twice.
"""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from quorate.client.core.draft import BACKOFF_MS_MAX
from quorate.client.errors import (
    BadVersion,
    NodeExists,
    NoNode,
    Refused,
    Unsupported,
    UsageError,
    shown_path,
)
from quorate.client.races import Races
from quorate.client.sync.engine import Engine
from quorate.client.sync.recipes.follow import get_or_none
from quorate.client.values import AclEntry, Stat, Znode

if TYPE_CHECKING:
    from quorate.client.sync.client import Client

FALLBACK_MS: Final = 60_000
"""How long ``update`` uses version checks before it tries an unsupported ``if_unchanged`` again."""


class Updater:
    """Implements ``Client.update``; uses version checks if the service lacks ``if_unchanged``."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._fallback_until_ms = 0

    def update(
        self,
        client: Client,
        path: str,
        change: Callable[[bytes | None], bytes],
        acl: Sequence[AclEntry],
        due_ms: int | None,
    ) -> Znode:
        """Read, apply ``change`` and write conditionally; retry if another client wrote first."""
        backoff_ms, races = 1, Races(self._engine, due_ms)
        while True:
            old = get_or_none(client, path, self._engine.left(due_ms))
            data = change(None if old is None else old.data)
            timeout_ms = self._engine.left(due_ms)
            try:
                if old is not None:
                    return Znode(data, self._replace(client, path, old, data, due_ms))
                created = client.create(
                    path, data, acl=acl, make_parents=True, timeout_ms=timeout_ms
                )
                return Znode(data, created.stat)
            except (BadVersion, NodeExists, NoNode) as error:
                races.lose(f"update {shown_path(path)}", error)
                # Without a backoff, n writers would need n * n / 2 attempts.
                wait_ms = self._engine.random.randrange(backoff_ms)
                self._engine.sleep(wait_ms if timeout_ms is None else min(wait_ms, timeout_ms))
                backoff_ms = min(4 * backoff_ms, BACKOFF_MS_MAX)

    def _replace(
        self, client: Client, path: str, old: Znode, data: bytes, due_ms: int | None
    ) -> Stat:
        left = self._engine.left
        if self._engine.now_ms() >= self._fallback_until_ms:
            try:
                return client.set(path, data, if_unchanged=old, timeout_ms=left(due_ms))
            except Unsupported:
                self._fallback_until_ms = self._engine.now_ms() + FALLBACK_MS
            except UsageError as error:  # too large; it may fit without the condition
                if isinstance(error, Refused):
                    raise
        return client.set(path, data, version=old.version, timeout_ms=left(due_ms))
