# Written by tools/sync_twin.py from client/recipes/counter.py: change that one.
"""A shared integer, stored as decimal digits as kazoo's ``Counter`` stores it."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from quorate.client.config.address import Duration
from quorate.client.errors import shown_path
from quorate.client.sync.recipes.follow import get_or_none
from quorate.client.values import AclEntry
from quorate.errors import UsageError

if TYPE_CHECKING:
    from quorate.client.sync.client import Client


class Counter:
    """A shared integer, made by ``Client.counter``. A missing or empty znode counts as 0."""

    def __init__(self, client: "Client", path: str, acl: Sequence[AclEntry]) -> None:
        self.path = path
        self._client = client
        self._acl = acl

    def add(self, amount: int = 1, *, timeout_ms: Duration | None = None) -> int:
        """Add atomically; return the new value. The amount may be negative."""
        if not isinstance(amount, int):
            raise UsageError(f"a counter adds whole numbers, not {amount!r}")

        def added(old: bytes | None) -> bytes:
            return b"%d" % (self._parse(old) + amount)

        znode = self._client.update(self.path, added, acl=self._acl, timeout_ms=timeout_ms)
        return int(znode.data)

    def get(self, *, timeout_ms: Duration | None = None) -> int:
        """The current value."""
        znode = get_or_none(self._client, self.path, timeout_ms)
        return 0 if znode is None else self._parse(znode.data)

    def _parse(self, data: bytes | None) -> int:
        try:
            return int(data or b"0")
        except ValueError:
            reason = f"its data begins with {(data or b'')[:40]!r}; use another path"
            raise UsageError(f"{shown_path(self.path)} is not a counter: {reason}") from None
