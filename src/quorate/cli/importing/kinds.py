"""Tells replicated objects from plain znodes, and whether a service has merging values.

Invariants:
    * a service without quorate's extensions is asked nothing: ZooKeeper would close the connection
    * no request changes anything
"""

from quorate.client import Client, Unsupported, Znode
from quorate.client.config.address import encode_path
from quorate.client.core.recipes import calls
from quorate.objects.wire import DESCRIBE, RESULT


def is_like_a_state(data: bytes) -> bool:
    """Whether data begins as a msgpack map, which is how ``get`` shows an object."""
    return data == b"\x80" or b"\x81" <= data < b"\x90" or data[:1] in (b"\xde", b"\xdf")


def may_be_object(znode: Znode) -> bool:
    """False for most plain znodes, which then cost no request."""
    data, stat = znode
    if not data:  # ``get`` shows nothing of a stored state that cannot be encoded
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
    except Unsupported:  # the node has no class at all
        return ""
    return answer[1:].decode(errors="replace") if answer[:1] == RESULT else ""


def has_merging(client: Client) -> bool:
    """Whether the service can update merging values, which ZooKeeper cannot."""
    return not _is_foreign(client)


def _is_foreign(client: Client) -> bool:
    return client._engine.core.is_foreign  # noqa: SLF001


def _wire_path(client: Client, path: str) -> bytes:
    return encode_path(path, client._root)  # noqa: SLF001
