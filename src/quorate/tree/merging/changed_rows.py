"""The rows of merging values that have changed lately, so that a reply need not have all.

It is a cache of this node, not state. Any other write gives the znode an mzxid that no entry has.
"""

from typing import Final

from quorate.protocol.merging_rows import Rows

BYTES_MAX: Final = 32 << 20
_ROW_BYTES: Final = 200
_VALUE_BYTES_MAX: Final = BYTES_MAX // 4


class _Recent:
    def __init__(self, path: bytes, version: int) -> None:
        self.oldest = self.newest = version
        self.rows: dict[bytes, tuple[int, bytes]] = {}  # with the version of each, oldest first
        self.size_bytes = len(path) + 2 * _ROW_BYTES


class RecentChanges:
    """By path, the least recently changed first."""

    def __init__(self) -> None:
        self._by_path: dict[bytes, _Recent] = {}
        self.size_bytes = 0

    def note(self, path: bytes, before: int, version: int, changes: Rows) -> None:
        """Record the changes from one version to the next."""
        recent = self._by_path.pop(path, None)
        self.size_bytes -= 0 if recent is None else recent.size_bytes
        if recent is None or recent.newest != before or recent.size_bytes > _VALUE_BYTES_MAX:
            recent = _Recent(path, before)
        for key, value in changes.items():
            old = recent.rows.pop(key, None)
            recent.size_bytes += len(value) + (
                _ROW_BYTES + len(key) if old is None else -len(old[1])
            )
            recent.rows[key] = (version, value)
        recent.newest, self._by_path[path] = version, recent
        self.size_bytes += recent.size_bytes
        while self.size_bytes > BYTES_MAX:
            self.size_bytes -= self._by_path.pop(next(iter(self._by_path))).size_bytes

    def between(self, path: bytes, since: int, version: int) -> Rows | None:
        """What has changed after ``since`` up to the present version; None if that is unknown."""
        recent, found = self._by_path.get(path), Rows()
        if since == version:
            return found
        if recent is None or recent.newest != version or not recent.oldest <= since < version:
            return None
        for key, (changed, value) in reversed(recent.rows.items()):
            if changed <= since:
                break
            found[key] = value
        return found
