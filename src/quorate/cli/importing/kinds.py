"""Tells replicated objects from plain znodes, and whether a service has merging values.

Invariants:
    * a service without quorate's extensions is asked nothing: ZooKeeper would close the connection
    * no request changes anything
"""

from contextlib import suppress
from typing import Final

from quorate.client import Client, Unsupported, Znode
from quorate.client.config.address import encode_path
from quorate.client.core.recipes import calls
from quorate.client.core.requests import Request, raw_body
from quorate.errors import Refused, UsageError
from quorate.objects.wire import DESCRIBE, RESULT
from quorate.protocol.jute import INT, encode_buffer
from quorate.protocol.merging import ADD, Delta, encode_delta
from quorate.protocol.zookeeper import OpCode

_EMPTY_DELTA: Final = INT.pack(ADD) + encode_delta(Delta(replica=b"0" * 16))
"""Its number is 0, which no node applies."""


def is_like_a_state(data: bytes) -> bool:
    """Whether data begins as a msgpack map, which is how ``get`` shows an object."""
    return data == b"\x80" or b"\x81" <= data < b"\x90" or data[:1] in (b"\xde", b"\xdf")


def may_be_object(znode: Znode) -> bool:
    """False for most plain znodes, which then cost no request."""
    data, stat = znode
    if not data:  # at feature level 1, a command may leave a state that cannot be encoded
        return stat.version != 0
    # The first command counts as a set, or is parked as a child.
    return bool(stat.version or stat.cversion) and is_like_a_state(data)


async def class_of(client: Client, path: str, znode: Znode) -> str:
    """The class of the object that was read as ``znode``; empty if the path holds no object."""
    if not may_be_object(znode) or _is_foreign(client):
        return ""
    request = calls.query(_wire_path(client, path), path, b"", DESCRIBE)
    try:
        answer = await client._call(request, None)  # noqa: SLF001
    except Unsupported:  # a release without objects
        return ""
    return answer[1:].decode(errors="replace") if answer[:1] == RESULT else ""


async def has_merging(client: Client, path: str) -> bool:
    """Whether the cluster or group that owns a path can update merging values."""
    if _is_foreign(client):
        return False
    part = (int(OpCode.EXCHANGE), encode_buffer(_wire_path(client, path)) + _EMPTY_DELTA)
    with suppress(Refused, UsageError):  # a node checks its feature level before all else
        try:
            await client._call(Request("merging", path, part, raw_body), None)  # noqa: SLF001
        except Unsupported:
            return False
    return True


def _is_foreign(client: Client) -> bool:
    return client._engine.core.is_foreign  # noqa: SLF001


def _wire_path(client: Client, path: str) -> bytes:
    return encode_path(path, client._root)  # noqa: SLF001
