"""The requests that read and write the exact state of an object, for a client without a chroot."""

from __future__ import annotations

from contextlib import suppress

from quorate.cli.importing.choices import Object
from quorate.cli.importing.loans import Entries
from quorate.client import Client, InvalidAcl, Unsupported
from quorate.client.core import calls
from quorate.client.core.requests import Request, encode_acl
from quorate.errors import CallFailed, UsageError
from quorate.objects.imported import encode_import
from quorate.objects.wire import DESCRIBE, RESULT, SAVED
from quorate.protocol.zookeeper_client import HEADS_BYTES_MAX


async def saved_state(client: Client, path: str) -> bytes | None:
    """The state of the object at a path, if there is one; None below feature level 3."""
    if not client._engine.core.is_foreign:  # noqa: SLF001 - ZooKeeper would close the connection
        with suppress(Unsupported):
            answer = await _send(client, calls.query(path.encode(), path, b"", SAVED))
            return answer[1:] if answer[:1] == RESULT else None
    return None


async def require_class(client: Client, path: str, it: Object) -> None:
    """Raise ``Refused`` unless the owner of the path can import an object of this class."""
    if await saved_state(client, path) is None:
        raise Unsupported("objects need quorate at feature level 3; see `quorate status`", path)
    name = it.class_name.encode()
    answer = await _send(client, calls.query(path.encode(), path, name, DESCRIBE))
    if error := calls.lack_of_class(name, answer, calls.ACTIVATION_MS):
        raise error


async def import_object(
    client: Client, path: str, it: Object, acl: Entries, mzxid: int = 0
) -> None:
    """Create an object, or replace the state of the one with this ``mzxid``.

    Raises:
        Refused, UsageError: nothing happened.
    """
    request = calls.command(path.encode(), path, it.class_name.encode(), b"", 0, encode_acl(acl))
    room = client.request_bytes_max - HEADS_BYTES_MAX - len(request.body)
    request.body += encode_import(it.saved, it.time_ms, mzxid, room)
    try:
        answer = await _send(client, request)
    except UsageError as error:
        if isinstance(error, InvalidAcl) or "request_max" in str(error):
            raise
        reason = "cannot take this state; call_failed in the leader's log says why"
        raise CallFailed(f"the cluster's {it.class_name} {reason}") from None
    if answer != RESULT:
        raise CallFailed(answer[1:].decode(errors="replace") or "the class is not active")


async def _send(client: Client, request: Request[bytes]) -> bytes:
    return await client._call(request, None)  # noqa: SLF001
