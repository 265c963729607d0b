"""The backfill protocol: fetches and serves entries that fill gaps in a damaged log.

They travel as requests on the peer port, in chunks of one sequence of bytes.
An entry's bytes are the same on every node, so it does not matter who sends which chunk::

    {"ask": "entries", "cluster_id": "...", "after": [4, 1], "before": [7, 1], "offset": 0}
        -> {"code": 200, "words": "", "size": 312, "data": "..."}      base64
        -> {"code": 404, "words": "..."}               not here, and never will be
        -> {"code": 503, "words": "..."}               not here yet: this log has gaps itself

Every node answers, even a damaged follower. Why any node with both ends has the right entries
is explained in ``storage/gaps.py``; the requester verifies them.

Invariants:
    * a chunk is checked against the size that was promised, and that against a bound
    * entries are read in a thread, never on the loop
"""

import base64
import struct
from collections.abc import Callable, Sequence
from functools import partial

from quorate.cluster.steps import Message, Task, ask, in_thread, sleep, spawn
from quorate.consensus.entry import Entry
from quorate.errors import RemoteProtocolError
from quorate.protocol.peer import Hello
from quorate.storage.gaps import EntryRange, Place
from quorate.storage.store import GAP_BYTES_MAX

ENTRIES_BYTES_MAX = 2 * GAP_BYTES_MAX
_CHUNK_BYTES = 45_000  # as base64 it fits into one answer
_KEEP_SECONDS = 10.0
_KEPT_MAX = 2  # of three nodes two may be damaged, and ask in turn
_ASK_SECONDS = 10.0
_HEAD = struct.Struct(">QQBI")


def encode_entries(entries: Sequence[Entry]) -> bytes:
    """Encode entries identically on every node."""
    parts: list[bytes] = []
    for entry in entries:
        size = len(entry.payload)
        parts += (_HEAD.pack(entry.index, entry.epoch, entry.kind, size), entry.payload)
    return b"".join(parts)


def decode_entries(data: bytes) -> list[Entry]:
    """Inverse of ``encode_entries``.

    Raises:
        RemoteProtocolError: the data is truncated.
    """
    entries: list[Entry] = []
    position = 0
    while position < len(data):
        start = position + _HEAD.size
        if start > len(data):
            raise RemoteProtocolError("entries that end too early")
        index, epoch, kind, size = _HEAD.unpack_from(data, position)
        position = start + size
        if position > len(data):
            raise RemoteProtocolError("entries that end too early")
        entries.append(Entry(index, epoch, kind, data[start:position]))
    return entries


class LogGapServer:
    """Answers requests for entries.

    Args:
        cluster_id: of this node, in hexadecimal digits.
        read: finds entries; called in a thread.
        is_final: whether what is not here now never will be; False during a backfill.
    """

    def __init__(
        self,
        cluster_id: str,
        read: Callable[[EntryRange], Sequence[Entry] | None],
        *,
        is_final: bool = True,
    ) -> None:
        self._cluster_id = cluster_id
        self._read = read
        self._is_final = is_final
        self._kept: dict[EntryRange, bytes] = {}  # transfers in progress
        self._chunks_sent = 0

    def answer(self, request: Message) -> Task[Message]:
        """Handle one request; those of other kinds come here only during a backfill."""
        if request.get("ask") != "entries":
            return {"code": 503, "words": "this node starts, and is repairing its log"}
        wanted, offset = _parse(request)
        if wanted is None or offset < 0 or request.get("cluster_id") != self._cluster_id:
            return {"code": 400, "words": "a malformed request, or one of another cluster"}
        data = self._kept.get(wanted)
        if data is None:
            entries = yield from in_thread(partial(self._read, wanted))
            if entries is None:
                code = 404 if self._is_final else 503
                return {"code": code, "words": "these entries are not in this node's log"}
            data = encode_entries(entries)
        chunk = data[offset : offset + _CHUNK_BYTES]
        yield from self._keep(wanted, data, is_last=offset + len(chunk) >= len(data))
        text = base64.b64encode(chunk).decode()
        return {"code": 200, "words": "", "size": len(data), "data": text}

    def _keep(self, wanted: EntryRange, data: bytes, *, is_last: bool) -> Task[None]:
        """Cache the data of an unfinished transfer for a while."""
        self._chunks_sent += 1
        self._kept.pop(wanted, None)
        if not is_last:
            if len(self._kept) == _KEPT_MAX:
                del self._kept[next(iter(self._kept))]
            self._kept[wanted] = data
        if self._kept:
            yield from spawn(self._forget_if_idle(self._chunks_sent))

    def _forget_if_idle(self, chunks_sent: int) -> Task[None]:
        yield from sleep(_KEEP_SECONDS)
        if chunks_sent == self._chunks_sent:
            self._kept.clear()


def _parse(request: Message) -> tuple[EntryRange | None, int]:
    """Return the requested range and byte offset; None if malformed."""
    places: list[Place] = []
    for key in ("after", "before"):
        match request.get(key):
            case [int(index), int() | None as epoch] if index >= 0:
                places.append(Place(index, epoch))
            case _:
                return None, 0
    offset = request.get("offset")
    if not isinstance(offset, int) or places[1].epoch is None:
        return None, 0
    return EntryRange(*places), offset


def fetch_entries(
    address: str, own: Hello, wanted: EntryRange
) -> Task[tuple[list[Entry] | None, bool]]:
    """Fetch entries from one node; return them, or None and whether a retry may help.

    Raises:
        NoQuorum, OutcomeUnknown: it does not answer.
        RemoteProtocolError: its answer makes no sense.
    """
    after, before = wanted.after, wanted.before
    request: Message = {
        "ask": "entries",
        "cluster_id": own.cluster_id,
        "after": [after.index, after.epoch],
        "before": [before.index, before.epoch],
    }
    data = bytearray()
    while True:
        request["offset"] = len(data)
        _, answer = yield from ask(address, own, request, _ASK_SECONDS)
        if answer.get("code") == 400:
            raise RemoteProtocolError("the node there is not a member of this cluster")
        if answer.get("code") != 200:
            return None, answer.get("code") == 503
        size = answer.get("size")
        try:
            chunk = base64.b64decode(str(answer.get("data")), validate=True)
        except ValueError:  # no base64, or not even ASCII
            raise RemoteProtocolError("entries that cannot be read") from None
        data += chunk
        if not isinstance(size, int) or not len(data) <= size <= ENTRIES_BYTES_MAX:
            raise RemoteProtocolError("more entries than were promised, or too many")
        if len(data) == size:
            break
        if not chunk:
            raise RemoteProtocolError("fewer entries than were promised")
    entries = decode_entries(bytes(data))
    if not wanted.accepts(entries):
        raise RemoteProtocolError("entries that cannot be those that were asked for")
    return entries, False
