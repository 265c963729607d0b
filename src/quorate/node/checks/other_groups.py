"""Before a group is founded: have the other groups worked with an earlier one of this number?

Every change of the shard map involves all groups. So once any map has changed, a group with empty
directories has lost its data, and would answer for paths that it no longer knows. And a number that
they have not heard of must wait to be added. Groups that do not answer in time, or refuse ``envi``,
prove nothing.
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
_FACTS: Final = re.compile(rb"(\d{1,19})\nquorate.groups.last=(\d{1,3})")


async def why_not_founded_anew(settings: NodeSettings) -> str:
    """The reason why this node must not found its group; empty if none is known."""
    context = None
    if settings.tls.client_tls_listen:
        from quorate.node.supervisor_client import tls_for  # noqa: PLC0415 - imports the client

        context = tls_for(settings)
    others = [
        address
        for group, servers in enumerate(settings.groups or (), 1)
        if group != settings.group and servers
        for address in parse_addresses(servers)
    ]
    number, count = settings.group or 0, len(settings.groups or ())
    facts = await asyncio.gather(*(_ask(address, context) for address in others))
    for address, (version, last_group) in zip(others, facts, strict=True):
        if 0 < last_group < number <= count:
            return (
                f"--groups makes group {number} one of the first groups, but {address} was founded "
                "without it. To add it, name only the existing groups in --groups, and then run "
                "`quorate groups add`"
            )
        if number <= last_group and (version or number > count):
            return (
                f"{settings.data} is empty, but group {settings.group} exists already: {address} "
                "has worked with it. Is the volume of this node mounted? If only "
                "this node lost its data, replace it (--join). If the whole group did, restore all "
                "groups from their backups, or empty them all. A new group needs a number "
                f"above {last_group}"
            )
    return ""


async def _ask(address: Address, context: ssl.SSLContext | None) -> tuple[int, int]:
    """The version of a node's map, and the highest number of a group; zeros if not known."""
    with suppress(OSError, EOFError, asyncio.LimitOverrunError):
        async with asyncio.timeout(_ASK_SECONDS):
            reader, writer = await asyncio.open_connection(*address, ssl=context)
            with closing(writer):
                writer.write(b"envi")
                await reader.readuntil(_KEY)
                lines = await reader.readuntil(b"\n") + await reader.readuntil(b"\n")
                if found := _FACTS.match(lines):
                    return int(found[1]), int(found[2])
    return 0, 0
