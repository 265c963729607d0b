"""The marks of caches, and the claims of the writes that wait for them (Chubby §2.7).

A cache may serve its copy only while its *mark* lasts: a lease of at most one session timeout, in
the log's time (Gray and Cheriton, 1989). The mark outlives an expired session, so it depends on no
timer of a leader. It ends early only if its client drops it, or closes the session.

A write that meets a mark recalls the copies, and *claims* the path, so that no mark is granted or
renewed there. A claim ends with its write, or ``CLAIM_MS`` after the last attempt.

Invariants:
    * a znode is not created, changed or deleted while a mark on its path lasts
    * so no write waits longer than the longest lease, however the caches behave
"""

from collections.abc import Callable
from struct import Struct
from typing import Final, TypeAlias

from quorate.protocol.jute import INT, Reader, encode_buffer
from quorate.tree.refused import Blocked
from quorate.tree.store.znode import hash_record

CLAIM_MS: Final = 2_000
"""Longer than any pause between a client's attempts."""

BYTES_MAX: Final = 64 << 20
SESSION_BYTES_MAX: Final = 4 << 20
ROW_BYTES: Final = 500
"""What a mark or a claim is counted with, besides its path and its note."""

_NUMBERS: Final = Struct(">qqq")  # session, token, end

Holder: TypeAlias = tuple[int, int]
"""A session's id and a token. That of a claim is 0."""


class Cached(Blocked):
    """A write must wait for the caches of ``path``. Nothing was changed."""

    __slots__ = ()


class Leases:
    """Rows that end at a time of the log.

    Attributes:
        by_path: the end and the note of each holder's row.
        by_session: the paths and tokens of each session's rows.
        size_bytes, session_bytes: what they are counted with.
    """

    def __init__(self) -> None:
        self.by_path: dict[bytes, dict[Holder, tuple[int, bytes]]] = {}
        self.by_session: dict[int, dict[tuple[bytes, int], None]] = {}
        self.session_bytes: dict[int, int] = {}
        self.size_bytes = self._checksum = 0
        self._hashes: dict[bytes, int] = {}  # of the paths that are in the checksum
        self._unhashed: dict[bytes, None] = {}  # all other paths

    def has_room(self, session_id: int, path: bytes) -> bool:
        """Whether this session may get another row."""
        own_bytes = self.session_bytes.get(session_id, 0) + len(path)
        return self.size_bytes < BYTES_MAX and own_bytes < SESSION_BYTES_MAX

    def put(self, path: bytes, holder: Holder, until_ms: int, note: bytes = b"") -> None:
        """Add a row, or replace it."""
        self.remove(path, holder)
        self.by_path.setdefault(path, {})[holder] = (until_ms, note)
        self.by_session.setdefault(holder[0], {})[path, holder[1]] = None
        self._count(path, holder[0], ROW_BYTES + len(path) + len(note))

    def remove(self, path: bytes, holder: Holder) -> None:
        """Remove a row, if it is there."""
        rows = self.by_path.get(path)
        if rows is None or holder not in rows:
            return
        self._count(path, holder[0], -ROW_BYTES - len(path) - len(rows.pop(holder)[1]))
        own = self.by_session[holder[0]]
        del own[path, holder[1]]
        if not own:
            del self.by_session[holder[0]], self.session_bytes[holder[0]]
        if not rows:
            del self.by_path[path], self._unhashed[path]

    def _count(self, path: bytes, session_id: int, size_bytes: int) -> None:
        self.size_bytes += size_bytes
        self.session_bytes[session_id] = self.session_bytes.get(session_id, 0) + size_bytes
        if path not in self._unhashed:
            self._unhashed[path] = None
            self._checksum ^= self._hashes.pop(path, 0)

    def checksum(self) -> int:
        """For the digest; only the paths that have changed since the last call are hashed."""
        for path in self._unhashed:
            self._hashes[path] = hash_record(b"".join(self._rows(path)))
            self._checksum ^= self._hashes[path]
        self._unhashed.clear()
        return self._checksum

    def ended(self, path: bytes, time_ms: int) -> list[Holder]:
        """The holders whose rows at this path have ended by this time."""
        rows = self.by_path.get(path)
        return [] if rows is None else [key for key, row in rows.items() if row[0] <= time_ms]

    def lasts(self, path: bytes, time_ms: int) -> bool:
        """Remove the rows at this path that have ended; return whether any are left."""
        for holder in self.ended(path, time_ms):
            self.remove(path, holder)
        return path in self.by_path

    def encode(self) -> bytes:
        """For a snapshot."""
        rows = [row for path in self.by_path for row in self._rows(path)]
        return INT.pack(len(rows)) + b"".join(rows)

    def _rows(self, path: bytes) -> list[bytes]:
        head = encode_buffer(path)
        return [
            head + _NUMBERS.pack(holder[0], holder[1], row[0]) + encode_buffer(row[1])
            for holder, row in self.by_path[path].items()
        ]

    def read(self, reader: Reader) -> None:
        """Add what ``encode`` made; raises ``RemoteProtocolError`` if it is malformed."""
        for _ in range(reader.count(32)):
            path, holder = reader.string(), (reader.int64(), reader.int64())
            self.put(path, holder, reader.int64(), reader.string())


class CacheMarks:
    """The same object for the life of a tree.

    Attributes:
        marks, claims: replicated state.
        on_recall: is told of each mark whose copy is recalled; must not change the tree.
        is_freed: marks have ended; whoever resumes what waited resets it. Not state.
        waits: how many writes have had to wait since this node started; not state.
        met: while a multi is applied, the marked or claimed paths of its parts.
    """

    def __init__(self) -> None:
        self.on_recall: Callable[[bytes, Holder], None] | None = None
        self.waits = 0
        self.met: list[bytes] | None = None
        self.clear()

    def clear(self) -> None:
        """Remove everything, before a restore."""
        self.marks, self.claims = Leases(), Leases()
        self.is_freed = False

    @property
    def is_empty(self) -> bool:
        """Whether no write needs to ask."""
        return not (self.marks.by_path or self.claims.by_path)

    def recall(self, session_id: int, path: bytes, time_ms: int) -> bool:
        """Whether a write of this session must wait. If so, claim the path and tell the caches."""
        self.expire(path, time_ms)
        if path not in self.marks.by_path:
            return False
        if not self.claims.lasts(path, time_ms):
            for holder in self.marks.by_path[path]:
                self.tell(path, holder)
        self.waits += int((session_id, 0) not in self.claims.by_path.get(path, ()))
        self.claim(session_id, path, time_ms)
        return True

    def tell(self, path: bytes, holder: Holder) -> None:
        """Ask one cache to drop its copy."""
        if self.on_recall is not None:
            self.on_recall(path, holder)

    def claim(self, session_id: int, path: bytes, time_ms: int) -> None:
        """Keep new marks from this path for a while."""
        is_known = (session_id, 0) in self.claims.by_path.get(path, ())
        if is_known or path in self.marks.by_path or self.claims.has_room(session_id, path):
            self.claims.put(path, (session_id, 0), time_ms + CLAIM_MS)

    def drop(self, path: bytes, holder: Holder) -> None:
        """End a mark."""
        self.marks.remove(path, holder)
        self.is_freed |= path not in self.marks.by_path

    def expire(self, path: bytes, time_ms: int) -> None:
        """Remove the marks and claims at this path whose time has passed."""
        for holder in self.marks.ended(path, time_ms):
            self.drop(path, holder)
        self.claims.lasts(path, time_ms)

    def of_session(self, session_id: int) -> list[tuple[bytes, Holder]]:
        """The marks of a session, sorted."""
        own = self.marks.by_session.get(session_id, {})
        return [(path, (session_id, token)) for path, token in sorted(own)]

    def encode(self, *, for_digest: bool = False) -> bytes:
        """For snapshots and the digest; empty if there is nothing."""
        if self.is_empty:
            return b""
        if for_digest:
            return b"%d %d" % (self.marks.checksum(), self.claims.checksum())
        return self.marks.encode() + self.claims.encode()

    def read(self, reader: Reader) -> None:
        """Add what ``encode`` made; raises ``RemoteProtocolError`` if it is malformed."""
        self.marks.read(reader)
        self.claims.read(reader)
