"""Builders and decoders of the requests in ``protocol/groups.py``, and the group of a request."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from quorate.client.core.one_shot_watches import parent_of
from quorate.client.core.requests import Kind, Multi, Pinned, Request
from quorate.client.values import Stat
from quorate.errors import RemoteProtocolError
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.groups import (
    SPREAD,
    Page,
    Pending,
    TransactionId,
    encode_id,
    encode_longs,
    encode_mark,
    read_mark,
    read_page,
    read_pending,
)
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.moves import Progress, Reshard, encode_reshard, read_progress
from quorate.protocol.reconciling import Loss, read_losses
from quorate.protocol.shards import ShardMap
from quorate.protocol.zookeeper import MULTI_END, REPLY_HEADER, STAT, ErrorCode, OpCode

Parts = Sequence[Request[Any]]

_SEQUENTIAL_MODES: Final = (2, 3, 6)
_NO_ERRORS: Final = (ErrorCode.OK, ErrorCode.RUNTIME_INCONSISTENCY)

# ---- looking into requests -----------------------------------------------------------------------


def path_of(request: Request[Any]) -> bytes:
    """The wire path of a request whose body begins with one."""
    return Reader(request.body).string()


def is_sequential(request: Request[Any]) -> bool:
    """Whether the request creates a sequential znode."""
    if request.opcode == OpCode.CREATE_TTL:
        return INT.unpack(request.body[-12:-8])[0] in _SEQUENTIAL_MODES
    is_create = request.opcode in (OpCode.CREATE, OpCode.CREATE2)
    return is_create and INT.unpack(request.body[-4:])[0] in _SEQUENTIAL_MODES


def routed_path(request: Request[Any]) -> bytes:
    """Return the path that selects a request's group; for a sequential create, the parent."""
    path = path_of(request)
    return parent_of(path) if is_sequential(request) else path


def owner_of(shards: ShardMap, request: Request[Any]) -> int:
    """Return the group that owns a request's (first) path; ``OWN_GROUP`` if each has a copy."""
    if isinstance(request, Multi):
        request = request.parts[0]
    if isinstance(request, Pinned) and path_of(request) in shards.spread:
        return request.group
    return shards.owner_of(routed_path(request))


def copy_of[T](request: Request[T], due_ms: int | None) -> Request[T]:
    """Return an unsent copy of a request, with the deadline ``due_ms``."""
    part = (request.opcode, request.body)
    copy = Request(request.name, request.path, part, request.decode, request.kind)
    copy.due_ms = due_ms
    return copy


# ---- transactions --------------------------------------------------------------------------------


class Applied(NamedTuple):
    """A group has applied or prepared all operations; has a path, a Stat or None for each."""

    values: list[str | Stat | None]
    zxid: int
    mark: int = 0


class Rejected(NamedTuple):
    """A group has refused the operation at ``position`` with the error ``code``."""

    position: int
    code: int


Answer = Applied | Rejected | None
"""A group's answer to a step of a commit; None for a ``finish`` that returns no results."""


def prepare(txn: TransactionId, parts: Parts, due_ms: int | None) -> Request[Answer]:
    """Build phase one of a commit: the group validates the operations and locks their paths."""
    return _about(parts, OpCode.PREPARE, encode_id(txn) + _encode(parts), due_ms)


def decide(
    txn: TransactionId,
    others: Sequence[int],
    forget: list[int],
    parts: Parts,
    due_ms: int | None,
    mark: int = 0,
) -> Request[Answer]:
    """Build the request that commits: the deciding group applies ``parts``, and records that.

    ``forget`` lists earlier transactions of this session whose records may be dropped.
    """
    head = encode_id(txn) + encode_buffer(bytes(others)) + encode_longs(forget)
    request = _about(parts, OpCode.DECIDE, head + _encode(parts) + encode_mark(mark), due_ms)
    request.is_bound = True  # the id names this session
    return request


def finish(
    txn: TransactionId, parts: Parts, due_ms: int, *, commit: bool, mark: int = 0
) -> Request[Answer]:
    """Build the request that commits or aborts a prepared transaction, and releases its locks.

    ``parts`` is not sent. It is needed only to decode the results, and may be empty.
    """
    return _about(
        parts, OpCode.FINISH, encode_id(txn) + bytes([commit]) + encode_mark(mark), due_ms
    )


def multi(parts: Parts, due_ms: int | None) -> Request[Answer]:
    """Build an ordinary single-group multi whose answer is decoded like that of ``decide``."""
    request = _about(parts, OpCode.MULTI, _encode(parts), due_ms)
    request.is_bound = True
    return request


def outcome(txn: TransactionId, due_ms: int) -> Request[tuple[bool, int]]:
    """Build the request that asks whether ``txn`` has committed, and aborts it if it has not."""
    return _request("outcome", "", (OpCode.OUTCOME, encode_id(txn)), _outcome, Kind.WRITE, due_ms)


def forget(session: int, numbers: list[int], due_ms: int) -> Request[None]:
    """Build the request that drops the records of commits that all groups have finished."""
    part = (OpCode.FORGET, LONG.pack(session) + encode_longs(numbers))
    return _request("forget", "", part, _nothing, Kind.WRITE, due_ms)


def _encode(parts: Parts) -> bytes:
    return wire.multi([wire.Part(part.opcode, part.body) for part in parts]).body


def _about(parts: Parts, opcode: int, body: bytes, due_ms: int | None) -> Request[Answer]:
    decode = partial(_answer, len(parts), opcode == OpCode.FINISH)
    request = _request("transaction", "", (opcode, body), decode, Kind.WRITE, due_ms)
    request.answer_bytes += sum(part.answer_bytes for part in parts)
    return request


def _answer(count: int, is_finish: bool, frame: bytes, at: int) -> Answer:
    if is_finish and (len(frame) == at or not count):
        return None
    results = wire.Reply(0, 0, 0, frame[at:]).results()
    if len(results) != count:
        raise RemoteProtocolError(f"{len(results)} results for {count} parts")
    values: list[str | Stat | None] = []
    for position, (opcode, code, value) in enumerate(results):
        if opcode == -1 and code not in _NO_ERRORS:
            return Rejected(position, code)
        values.append(value.decode() if isinstance(value, bytes) else value and Stat._make(value))
    has_mark = frame[-len(MULTI_END) :] != MULTI_END  # a mark is not negative
    mark = LONG.unpack(frame[-LONG.size :])[0] if has_mark else 0
    return Applied(values, REPLY_HEADER.unpack_from(frame)[2], mark)


# ---- shards --------------------------------------------------------------------------------------


def reshard(
    wire_path: bytes, path: str, group: int, ranges: bytes = b"", *, force: bool = False
) -> Request[None]:
    """Build the request to move a subtree or hash ranges to ``group``, or to ``SPREAD`` it."""
    part = (OpCode.RESHARD, encode_reshard(wire_path, Reshard(group, ranges, force)))
    name = "spread" if group == SPREAD else "move" if ranges else "place"
    return Request(name, path, part, _nothing, Kind.WRITE)


def moves(due_ms: int | None = None) -> Request[list[Progress]]:
    """Build the request that lists a group's running and recently abandoned shard moves."""
    return _request("moves", "", (OpCode.MOVES, b""), _progress, Kind.READ, due_ms)


def page(caller: Request[Any], wire_path: bytes, cursor: bytes) -> Request[tuple[Page, Stat]]:
    """Build the request for one page of a path's children in one group, and its Stat there."""
    part = (OpCode.LIST, encode_buffer(wire_path) + encode_buffer(cursor))
    return _request(caller.name, caller.path, part, _page, Kind.READ, caller.due_ms)


def count(caller: Request[Any], wire_path: bytes) -> Request[tuple[int, int]]:
    """Build the request for a group's shard map version and its count of a path's descendants."""
    part = (OpCode.COUNT, encode_buffer(wire_path))
    return _request(caller.name, caller.path, part, _counted, Kind.READ, caller.due_ms)


def pending() -> Request[Pending]:
    """Build the request for a group's unfinished work: transactions, moves and clean-up."""
    return Request("pending", "", (OpCode.PENDING, b""), _pending)


def losses() -> Request[list[Loss]]:
    """Build the request for what losses of groups have cost."""
    return Request("pending", "", (OpCode.PENDING, b"\1"), _losses)


def _losses(frame: bytes, at: int) -> list[Loss]:
    reader = Reader(frame, at)
    read_pending(reader)
    return read_losses(reader) if reader.at < reader.end else []


def _request[T](
    name: str,
    path: str,
    part: tuple[int, bytes],
    decode: Callable[[bytes, int], T],
    kind: Kind,
    due_ms: int | None,
) -> Request[T]:
    request = Request(name, path, part, decode, kind)
    request.due_ms = due_ms
    return request


def _nothing(_frame: bytes, _at: int) -> None:
    return None


def _outcome(frame: bytes, at: int) -> tuple[bool, int]:
    reader = Reader(frame, at)
    return reader.boolean(), read_mark(reader)


def _page(frame: bytes, at: int) -> tuple[Page, Stat]:
    reader = Reader(frame, at)
    return read_page(reader), Stat._make(STAT.unpack_from(frame, reader.at))


def _counted(frame: bytes, at: int) -> tuple[int, int]:
    reader = Reader(frame, at)
    return reader.int64(), reader.int64()


def _progress(frame: bytes, at: int) -> list[Progress]:
    reader = Reader(frame, at)
    return [read_progress(reader) for _ in range(reader.count(32))]


def _pending(frame: bytes, at: int) -> Pending:
    return read_pending(Reader(frame, at))
