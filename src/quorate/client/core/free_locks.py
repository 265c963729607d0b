"""Acquires and releases an uncontended lock through a ``Shortcut``, without changing the core.

The requests are those of ``ContenderCore``: a create with a watching listing, and later a delete.
The lock is granted here only if that listing shows nothing but the new znode. A hold that is still
in the position when the core catches up becomes an ordinary one (``ContenderCore.resume``).

Invariants:
    * a hold begins only with a fresh lease, and passes to the core long before a renewal is due
    * any event but that of its own release ends the shortcut, so the holder misses none
"""

from __future__ import annotations

from typing import Any, Final

from quorate.client.core.contender import Changes, ContenderCore
from quorate.client.core.requests import Request
from quorate.client.core.shortcut import Position, Shortcut
from quorate.protocol.jute import INT, encode_buffer
from quorate.protocol.zookeeper import EVENT_STATE, EventType, Xid, encode_request

_CHILDREN_CHANGED: Final = int(EventType.CHILDREN_CHANGED)
_EVENT_XID: Final = int(Xid.EVENT)
_EVENT_BYTES: Final = INT.size + EVENT_STATE.size


class Acquisition:
    """One round trip that tries to take an uncontended lock: a create and a listing.

    Attributes:
        data: the bytes to send; empty if the core must run this contender.
        before: the attribute changes to apply to the contender before sending.
    """

    def __init__(
        self, shortcut: Shortcut, at: Position, contender: ContenderCore, now_ms: int
    ) -> None:
        self.data = b""
        self.before: Changes = []
        self._shortcut, self._at, self._contender, self._sent_ms = shortcut, at, contender, now_ms
        self._requests: list[Request[Any]] = []
        core, path = shortcut.core, contender.wire_parent
        if shortcut.has_locks and now_ms - core.lease.proved_ms < core.lease.span_ms // 4:
            is_watched = core.watching.has(path) or core.one_shots.has(path)
            if not (contender.delay_ms or is_watched or core.participants.contended_path == path):
                contender.attach(core, core.participants)
                self._requests = contender.open_aside()
        if self._requests and (create := shortcut.encode_write(at, self._requests[0])):
            listing = self._requests[1]
            self.data = create + encode_request(at.xid + 2, listing.opcode, listing.body)

    def decode(self, data: bytes, now_ms: int) -> tuple[Position, Changes] | None:
        """If the replies grant the lock: the next position and the contender's changes."""
        shortcut, sent_ms, lease = self._shortcut, self._sent_ms, self._shortcut.core.lease
        end = 4 + int.from_bytes(data[:4])
        created = shortcut.decode(self._at, self._requests[0], data[:end], sent_ms, now_ms)
        if created is None or created[2] is not None:
            return None
        listed = shortcut.decode(created[0], self._requests[1], data[end:], sent_ms, now_ms)
        if listed is None or listed[2] is not None or not lease.is_fresh(now_ms):
            return None
        changes = self._contender.grant_aside(created[1][0], created[1][1], listed[1])
        if not changes:
            return None
        after = listed[0]
        after.holds = (*after.holds, self._contender)
        after.until_ms = min(after.until_ms, sent_ms + lease.span_ms // 16)
        return after, changes


class Release:
    """One round trip that releases a lock taken by ``Acquisition``; it has the same attributes."""

    def __init__(
        self, shortcut: Shortcut, at: Position, contender: ContenderCore, now_ms: int
    ) -> None:
        self._shortcut, self._at, self._contender, self._sent_ms = shortcut, at, contender, now_ms
        self._request, self.before, self._after = contender.release_aside()
        self.data = shortcut.encode_write(at, self._request)

    def decode(self, data: bytes, now_ms: int) -> tuple[Position, Changes] | None:
        """If the znode was deleted normally: the next position and the contender's changes."""
        path = encode_buffer(self._contender.wire_parent)
        end = _EVENT_BYTES + len(path)
        if data[_EVENT_BYTES:end] != path or int.from_bytes(data[:4]) != end - 4:
            return None
        xid, _, _, event_type, _ = EVENT_STATE.unpack_from(data, 4)
        if xid != _EVENT_XID or event_type != _CHILDREN_CHANGED:
            return None
        deleted = self._shortcut.decode(self._at, self._request, data[end:], self._sent_ms, now_ms)
        if deleted is None or deleted[2] is not None:
            return None
        after = deleted[0]
        after.holds = tuple([each for each in after.holds if each is not self._contender])
        if not after.holds:
            after.until_ms = self._shortcut.start.until_ms
        return after, self._after
