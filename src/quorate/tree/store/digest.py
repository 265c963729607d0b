"""The digest of a tree: an incremental 64-bit checksum for comparing replicas.

The digest is the sum (mod 2^64) of one hash per znode, one per session and one of the zxid. So it
is independent of order, and a change costs one subtraction and one addition. A write only marks its
path dirty (a *note*: one dict operation); ``fold`` hashes each dirty znode once.

A note keeps the hash that the sum currently holds for its path, or 0 for a znode that was never
folded. So a znode created and deleted between two folds leaves no note, and notes never outnumber
the current znodes plus those at the last fold.

Znodes inside pages have no notes: a write hashes them at once, and ``pages.py`` keeps their sum.

After a large snapshot is loaded the digest is *behind*: the records are not hashed yet.
``catch_up`` hashes them, and later changes, in slices while the node serves. ``fold`` is exact at
any time, but slow until then.
"""

from struct import Struct
from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.tree.sessions.sessions import DISMISSED, Owner, Session
from quorate.tree.store.pages import Pages
from quorate.tree.store.znode import ObjectZnode, Stored, Znode, digest_share, hash_record

_MASK: Final = 2**64 - 1

SLICE_ZNODES: Final = 4_000
"""Znodes hashed per slice while the digest is rebuilt: 3 to 4 ms."""

_SESSION: Final = Struct(">q16siqqqBxHi")
_PAIR: Final = Struct(">ii")
_ZXID: Final = Struct(">4sq")


def encode_session(session: Session) -> bytes:
    """Encode a session without its ephemerals, whose own records name their owner.

    Layout: id, password, timeout in ms, owner (node, incarnation, connection), standing, number
    of identities, size of what follows; then for each identity the sizes of scheme and id and both.
    """
    parts: list[bytes] = []
    for scheme, id_ in session.identities:
        scheme_bytes, id_bytes = scheme.encode(), id_.encode()
        parts += (_PAIR.pack(len(scheme_bytes), len(id_bytes)), scheme_bytes, id_bytes)
    tail = b"".join(parts)
    head = _SESSION.pack(
        session.session_id,
        session.password,
        session.timeout_ms,
        *session.owner,
        session.standing,
        len(session.identities),
        len(tail),
    )
    return head + tail


def hash_session(session: Session) -> int:
    """A session's part of the digest: its record and its stored results."""
    record = encode_session(session)
    if session.results is not None:
        record += session.results.digest_record()
    return hash_record(record)


def decode_session(data: bytes, at: int) -> tuple[Session, int]:
    """Read a session's record at ``data[at:]``; also returns where the next one begins.

    Raises:
        struct.error, UnicodeDecodeError, RemoteProtocolError: the record is malformed.
    """
    session_id, password, timeout_ms, node, incarnation, connection, standing, count, size = (
        _SESSION.unpack_from(data, at)
    )
    at += _SESSION.size
    end = at + size
    if session_id <= 0 or timeout_ms < 0 or size < 0 or end > len(data) or standing > DISMISSED:
        raise RemoteProtocolError("a session's record has an invalid id, timeout or size")
    identities: list[tuple[str, str]] = []
    for _ in range(count):
        scheme_size, id_size = _PAIR.unpack_from(data, at)
        scheme_at = at + _PAIR.size
        id_at = scheme_at + scheme_size
        at = id_at + id_size
        if scheme_size < 0 or id_size < 0 or at > end:
            raise RemoteProtocolError("a session's identity is larger than its record")
        identities.append((data[scheme_at:id_at].decode(), data[id_at:at].decode()))
    if at != end:
        raise RemoteProtocolError("a session's record is longer than its identities")
    owner = Owner(node, incarnation, connection)
    session = Session(session_id, password, timeout_ms, owner, tuple(identities))
    session.standing = standing
    return session, end


class Digest:
    """The running sum and the notes of what changed since it was last brought up to date.

    Attributes:
        znodes: path -> hash that the sum holds for it, or the record that this is the hash of. Hot
            paths write ``znodes.setdefault(path, znode.folded)`` before they change a znode.
        sessions: the same by session id.
        objects: those of the tree.
        is_behind: the backlog is large enough that ``fold`` would stall the node.
    """

    __slots__ = ("_loaded", "_pages", "_sum", "is_behind", "objects", "sessions", "znodes")

    def __init__(self, objects: dict[bytes, ObjectZnode], pages: Pages) -> None:
        self.objects = objects
        self._pages = pages
        self._sum = 0
        self._loaded: list[bytes] = []
        self.is_behind = False
        self.znodes: dict[bytes, int | bytes] = {}
        self.sessions: dict[int, int] = {}

    def begin_with(self, total: int, records: list[bytes]) -> None:
        """Start from a snapshot: ``total`` is the sum so far, ``records`` are not yet hashed."""
        assert not self.znodes
        assert not self.sessions
        self._sum = total & _MASK
        self._loaded = records
        self.is_behind = len(records) + self._pages.count > SLICE_ZNODES

    def catch_up(self, znodes: dict[bytes, Stored]) -> None:
        """Hash one slice of the backlog."""
        loaded, notes = self._loaded, self.znodes
        if self._pages.unhashed:
            self._pages.hash_some(SLICE_ZNODES)
        elif loaded:
            self._sum = (self._sum + sum(map(hash_record, loaded[-SLICE_ZNODES:]))) & _MASK
            del loaded[-SLICE_ZNODES:]
        elif len(notes) > SLICE_ZNODES:
            some = dict(notes.popitem() for _ in range(SLICE_ZNODES))
            self._sum = (self._sum + _change(some, znodes, self.objects)) & _MASK
        else:
            self.is_behind = False

    def forget(self, path: bytes, znode: Stored) -> None:
        """Note that ``znode`` leaves ``path``; drop the note if the sum never held anything."""
        held = znode if isinstance(znode, bytes) else znode.folded
        if not self.znodes.setdefault(path, held):
            del self.znodes[path]

    def adopt(self, record: bytes, stored_hash: int) -> int | bytes:
        """Count a record that has left a page, perhaps unhashed; return its ``folded``."""
        if not stored_hash:
            self._loaded.append(record)
            return record
        self._sum += stored_hash
        return stored_hash

    def release(self, path: bytes, folded: int | bytes) -> None:
        """Stop counting a znode that moves into a page."""
        held = self.znodes.pop(path, folded)
        self._sum -= held if isinstance(held, int) else hash_record(held)

    def forget_session(self, session: Session) -> None:
        """Note that a session ends."""
        if self.sessions.setdefault(session.session_id, session.folded) == 0:
            del self.sessions[session.session_id]

    def fold(self, znodes: dict[bytes, Stored], sessions: dict[int, Session], zxid: int) -> int:
        """Bring the sum up to date and return the digest.

        Costs about 3 us for each changed znode, 1 us if it is packed.
        """
        total = self._sum + _change(self.znodes, znodes, self.objects)
        if self._loaded:
            total += sum(map(hash_record, self._loaded))
            self._loaded = []
        self._pages.hash_some(self._pages.unhashed * self._pages.slots)
        self.is_behind = False
        for session_id, old in self.sessions.items():
            total -= old
            session = sessions.get(session_id)
            if session is not None:
                session.folded = hash_session(session)
                total += session.folded
        self.znodes.clear()
        self.sessions.clear()
        self._sum = total & _MASK
        return (self._sum + self._pages.total() + hash_record(_ZXID.pack(b"zxid", zxid))) & _MASK


def _change(
    notes: dict[bytes, int | bytes], znodes: dict[bytes, Stored], objects: dict[bytes, ObjectZnode]
) -> int:
    """By how much the sum changes when the noted znodes are hashed again."""
    change = 0
    for path, old in notes.items():
        change -= old if isinstance(old, int) else hash_record(old)
        znode = znodes.get(path)
        if isinstance(znode, Znode):
            znode.folded = share = digest_share(path, znode, objects)
            change += share
        elif znode is not None:
            change += hash_record(znode)
    return change
