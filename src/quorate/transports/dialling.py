"""Connecting with or without TLS, as ``loop.create_connection`` does."""

import asyncio
import ssl
from typing import Final, cast

from quorate.transports.tls import ProgramTls

_HANDSHAKE_SECONDS: Final = 60.0


async def dial(
    protocol: asyncio.Protocol, address: tuple[str, int], context: ssl.SSLContext | None, name: str
) -> asyncio.Transport:
    """Connect ``protocol``; with a context, only after a handshake with the server ``name``.

    Raises:
        OSError: the connection or the handshake has failed.
        ValueError: the name is not a host name.
    """
    loop = asyncio.get_running_loop()
    if context is None:
        return (await loop.create_connection(lambda: protocol, *address))[0]
    secured = ProgramTls(protocol, context, name, _HANDSHAKE_SECONDS)
    try:
        await loop.create_connection(lambda: secured, *address)
        error = await secured.handshake
    except asyncio.CancelledError:
        secured.give_up()
        raise
    if error is not None:
        raise error
    return cast("asyncio.Transport", secured)
