"""Before a group is founded: have the other groups worked with an earlier one of this number?

Every change of the shard map involves all groups. So once any map has changed, a group with empty
directories has lost its data, and would answer for paths that it no longer knows. Groups that do
not answer in time, or refuse ``envi``, prove nothing.
"""

from __future__ import annotations

import asyncio
import re
import ssl
from contextlib import closing, suppress
from typing import Final

from quorate.cluster.addresses import Address
from quorate.node.settings.node_settings import NodeSettings
from quorate.node.settings.units import parse_addresses

_ASK_SECONDS: Final = 2.0
_KEY: Final = b"\nquorate.groups.map="
_VERSION: Final = re.compile(rb"\d{1,19}")


async def why_not_founded_anew(settings: NodeSettings) -> str:
    """The reason why this node must not found its group; empty if none is known."""
    context = None
    if settings.tls.client_tls_listen:
        from quorate.node.supervisor_client import tls_for  # noqa: PLC0415 - imports the client

        context = tls_for(settings)
    others = [
        address
        for group, servers in enumerate(settings.groups or (), 1)
        if group != settings.group
        for address in parse_addresses(servers)
    ]
    versions = await asyncio.gather(*(_map_version(address, context) for address in others))
    for address, version in zip(others, versions, strict=True):
        if version:
            return (
                f"{settings.data} is empty, but group {settings.group} exists already: {address} "
                "has spread or placed paths with it. Is the volume of this node mounted? If only "
                "this node lost its data, replace it (--join). If the whole group did, restore all "
                "groups from their backups, or empty them all"
            )
    return ""


async def _map_version(address: Address, context: ssl.SSLContext | None) -> int:
    with suppress(OSError, EOFError, asyncio.LimitOverrunError):
        async with asyncio.timeout(_ASK_SECONDS):
            reader, writer = await asyncio.open_connection(*address, ssl=context)
            with closing(writer):
                writer.write(b"envi")
                await reader.readuntil(_KEY)
                if found := _VERSION.match(await reader.readuntil(b"\n")):
                    return int(found[0])
    return 0
