"""The requests that read and write the exact state of an object, for a client without a chroot."""

import asyncio
from contextlib import suppress
from functools import partial

from quorate.cli.importing.choices import Object
from quorate.cli.importing.loans import Entries
from quorate.client import Client, InvalidAcl, Unsupported
from quorate.client.core.put_off import PAUSE_MAX_MS, PAUSE_MIN_MS
from quorate.client.core.recipes import calls
from quorate.client.core.requests import Request, encode_acl
from quorate.errors import CallFailed, UsageError
from quorate.objects.imported import Saved, encode_import
from quorate.objects.wire import RESTING, RESULT, SAVED, SAVED_HEAD
from quorate.protocol.extensions import WHO_LACKS_IT
from quorate.protocol.zookeeper_client import HEADS_BYTES_MAX


async def saved_state(client: Client, path: str) -> Saved | None:
    """The state of the object at a path; None without one, as on ZooKeeper."""
    if not (found := await _ask_saved(client, path)):
        return None
    shape, version = SAVED_HEAD.unpack_from(found)
    return Saved(shape, version, found[SAVED_HEAD.size :], [])


async def _ask_saved(client: Client, path: str) -> bytes | None:
    if not client._engine.core.is_foreign:  # noqa: SLF001 - ZooKeeper would close the connection
        with suppress(Unsupported):
            answer = await _send(client, calls.query(path.encode(), path, b"", SAVED))
            return answer[1:] if answer[:1] == RESULT else None
    return None


async def require_imports(client: Client, path: str, what: str) -> None:
    """Raise ``Unsupported`` unless the owner of the path knows the requests of an import."""
    if await _ask_saved(client, path) is None:
        raise Unsupported(f"{what} needs requests for imports; {WHO_LACKS_IT}", path)


async def require_class(client: Client, path: str, it: Object) -> str:
    """Raise ``Refused`` unless the owner of the path can import an object of this class.

    Returns:
        The class with holders, or the shipped one, that it is or inherits from; else empty.
    """
    await require_imports(client, path, "an object")
    name = it.class_name.encode()
    answer = await _send(client, calls.query(path.encode(), path, name, SAVED))
    if error := calls.lack_of_class(name, answer, calls.ACTIVATION_MS):
        raise error
    return answer[1:].decode()


async def import_object(
    client: Client, path: str, it: Object, acl: Entries, turn: asyncio.Lock, mzxid: int = 0
) -> None:
    """Create an object, or replace the state of the one with this ``mzxid``.

    Throttled requests wait for their ``turn``, since each repetition takes room in the log.

    Raises:
        Refused, UsageError: nothing happened.
    """
    command = partial(calls.command, path.encode(), path, it.class_name.encode())
    encoded, pause_ms = encode_acl(acl), PAUSE_MIN_MS
    room = client.request_bytes_max - HEADS_BYTES_MAX - len(command(b"", 0, encoded).body)
    asked = encode_import(it.saved, it.time_ms, mzxid, room)
    try:
        if (answer := await _send(client, command(asked, 0, encoded))) == RESTING:
            async with turn:
                while (answer := await _send(client, command(asked, 0, encoded))) == RESTING:
                    pause_ms = min(2 * pause_ms, PAUSE_MAX_MS)
                    await asyncio.sleep(pause_ms / 1000)
    except UsageError as error:
        if isinstance(error, InvalidAcl) or "request_max" in str(error):
            raise
        raise CallFailed(
            f"the cluster's {it.class_name} cannot take this state; the leader's log says why "
            "in a warning with this path. If the class was edited, see "
            "docs/operations/undo.md#edited-classes"
        ) from None
    if answer != RESULT:
        raise CallFailed(answer[1:].decode(errors="replace") or "the class is not active")


async def _send(client: Client, request: Request[bytes]) -> bytes:
    return await client._call(request, None)  # noqa: SLF001
