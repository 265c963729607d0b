"""A replicated map with compare-and-set.

One counter numbers all writes, as in etcd.

Invariant: no revision is used twice, not even after its key was deleted.
"""

from dataclasses import dataclass, field

from quorate.objects import Refused, Shared, command, query
from quorate.objects.shipped.refusals import CONTENT_BYTES_MAX, VALUE_BYTES_MAX, Full, check_range


class Conflict(Refused):
    """The key has another revision; ``args`` are the key and that revision."""


@dataclass(frozen=True)
class Item:
    """A value, and the revision that wrote it."""

    value: bytes
    revision: int


@dataclass
class KeyValue:
    """Bytes by key. A missing key has revision 0."""

    items: dict[str, Item] = field(default_factory=dict)
    revision: int = 0
    size_bytes: int = 0

    @command
    def set(self, key: str, value: bytes) -> int:
        """Store a value; return its revision."""
        check_range("the key's length", len(key.encode()), 1, 512)
        check_range("the value's length", len(value), 0, VALUE_BYTES_MAX)
        item = Item(value, self.revision + 1)
        size_bytes = self.size_bytes + self._size(key, item) - self._size(key, self.get(key))
        if size_bytes > CONTENT_BYTES_MAX:
            raise Full(f"no space beside {len(self.items):,} keys; delete some")
        self.items[key], self.revision, self.size_bytes = item, item.revision, size_bytes
        return item.revision

    @command
    def compare_and_set(self, key: str, value: bytes, revision: int) -> int:
        """Store a value if the key still has this revision; else raise ``Conflict``."""
        self._compare(key, revision)
        return self.set(key, value)

    @command
    def delete(self, key: str, revision: int | None = None) -> bool:
        """Delete a key, optionally only at this revision; return whether it existed."""
        if revision is not None:
            self._compare(key, revision)
        item = self.items.pop(key, None)
        self.size_bytes -= self._size(key, item)
        return item is not None

    @query
    def get(self, key: str) -> Item | None:
        """The key's value and revision."""
        return self.items.get(key)

    @query
    def keys(self, prefix: str = "", after: str = "") -> list[str]:
        """The first 100 keys with this prefix that sort after ``after``."""
        return sorted(key for key in self.items if key.startswith(prefix) and key > after)[:100]

    def _compare(self, key: str, revision: int) -> None:
        found = self.items[key].revision if key in self.items else 0
        if found != revision:
            raise Conflict(key, found)

    def _size(self, key: str, item: Item | None) -> int:
        return 0 if item is None else len(key.encode()) + len(item.value) + 32


class SharedKeyValue(KeyValue, Shared):
    """A ``KeyValue`` for the asyncio client."""
