"""Describes the client service's batches in a few words, for the log cells of the run page.

Invariant: a label holds operations and paths, never values, passwords or identities.
"""

import struct
from collections.abc import Callable, Iterator
from itertools import islice
from typing import TypeAlias

from quorate.errors import RemoteProtocolError
from quorate.protocol.groups import TransactionId, read_id
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import OpCode
from quorate.service import batch

OPERATIONS_MAX = 8
_FRAME_HEAD = struct.Struct(">Iii")  # length, xid, operation
_LENGTH = struct.Struct(">I")
_ONCE_HEAD = struct.Struct(">16xi")  # serial numbers, the wrapped operation
_RUNS: dict[type, str] = {
    batch.Open: "open session",
    batch.Attach: "resume session",
    batch.AddIdentities: "auth",
    batch.Expire: "expire session",
    batch.Dismiss: "dismiss session",
    batch.Reap: "reap",
}
_WITH_PATH: dict[int, str] = {
    OpCode.CREATE: "create",
    OpCode.CREATE2: "create",
    OpCode.CREATE_CONTAINER: "create",
    OpCode.CREATE_TTL: "create",
    OpCode.DELETE: "delete",
    OpCode.SET_DATA: "set",
    OpCode.SET_ACL: "setAcl",
}
_NAMES = {int(code): code.name.lower().replace("_", " ") for code in OpCode}
WITH_ID = (OpCode.PREPARE, OpCode.DECIDE, OpCode.FINISH, OpCode.OUTCOME)
Namer: TypeAlias = Callable[[TransactionId], str]


def describe_batch(payload: bytes, *, shows_paths: bool = True, name: Namer | None = None) -> str:
    """The first operations of a batch, or its size if it is not the client service's."""
    try:
        return "; ".join(islice(_operations(payload, shows_paths, name), OPERATIONS_MAX))
    except RemoteProtocolError, struct.error:
        return f"{len(payload)} B"


def requests_in(frames: bytes) -> Iterator[tuple[int, bytes]]:
    """Operation and body of each request; of a ``once``, those of the request that it wraps."""
    at = 0
    while at < len(frames):
        length, _, code = _FRAME_HEAD.unpack_from(frames, at)
        body = frames[at + _FRAME_HEAD.size : at + _LENGTH.size + length]
        if code == OpCode.ONCE:
            code, body = _ONCE_HEAD.unpack_from(body)[0], body[_ONCE_HEAD.size :]
        yield code, body
        at += _LENGTH.size + length


def _operations(payload: bytes, shows_paths: bool, name: Namer | None) -> Iterator[str]:
    for run in batch.read_runs(payload):
        if not isinstance(run, batch.Frames):
            yield _RUNS.get(type(run), type(run).__name__.lower())
            continue
        for code, body in requests_in(run.frames):
            if code in _WITH_PATH and shows_paths:
                path = body[_LENGTH.size :][: _LENGTH.unpack_from(body)[0]]
                yield f"{_WITH_PATH[code]} {path.decode(errors='replace')}"
            elif code in WITH_ID and name is not None:
                reader = Reader(body)
                txn = read_id(reader)
                verb = "abort" if code == OpCode.FINISH and not reader.boolean() else _NAMES[code]
                yield f"{verb} {name(txn)}"
            else:
                yield _WITH_PATH.get(code) or _NAMES.get(code, "write")
