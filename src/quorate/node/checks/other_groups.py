"""What a node asks the other groups when it starts, before its own can have a supervisor.

Every change of the shard map involves all groups. So once any map has changed, a group with empty
directories has lost its data, and would answer for paths that it no longer knows. And a number that
they have not heard of must wait to be added. Groups that do not answer in time, or refuse ``envi``,
prove nothing.
"""

from __future__ import annotations

import asyncio
import re
import ssl
from collections.abc import Awaitable
from contextlib import closing, suppress
from typing import Final

from quorate.cluster.addresses import Address
from quorate.errors import QuorateError
from quorate.node.settings.node_settings import NodeSettings
from quorate.node.settings.units import parse_addresses
from quorate.protocol.directory import NOWHERE, Directory, from_settings
from quorate.protocol.shards import ROOT_GROUP
from quorate.replication.log_state import LEVEL_WITH_RECONCILING
from quorate.service.controls import OtherGroup

_ASK_SECONDS: Final = 2.0
_FURTHER_SECONDS: Final = 0.1
_ANSWER_BYTES_MAX: Final = 1 << 20
_ONLY_ROOT: Final = (
    "--empty-data lost is only for group 1 at feature level 3, and needs the addresses of another "
    "group in --groups (docs/groups.md#a-lost-group)"
)
_NAMESPACE: Final = re.compile(rb"\nquorate.groups.namespace=((?:[0-9a-f]{2})+)\n")
_FACTS: Final = re.compile(rb"\nquorate.groups.map=(\d{1,19})\nquorate.groups.last=(\d{1,3})")


async def why_not_founded_anew(settings: NodeSettings) -> str:
    """The reason why this node must not found its group; empty if none is known."""
    number, count = settings.group or 0, len(settings.groups or ())
    asking = _ask_others(settings, from_settings(settings.groups or ()))
    answers = await asyncio.gather(*asking)
    if settings.empty_data == "lost":
        return _why_not_lost(settings, [each for _, each in answers if each.last_group])
    for address, (_, last_group, version) in answers:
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
                "this node lost its data, replace it (--join). If the whole group did, restore "
                "it or write it off (docs/groups.md#a-lost-group). A new group needs a number "
                f"above {last_group}"
            )
    return ""


def _why_not_lost(settings: NodeSettings, heard: list[OtherGroup]) -> str:
    """It will be in doubt until the other groups answer, and only a changed map keeps it so."""
    can_doubt = settings.feature_level_max >= LEVEL_WITH_RECONCILING
    if settings.group != ROOT_GROUP or not any((settings.groups or ())[1:]) or not can_doubt:
        return _ONLY_ROOT
    if not heard:
        return (
            "--empty-data lost needs an answer from another group in --groups, and none came. "
            "Start them first. If they run, check their addresses, this node's TLS settings, and "
            "that their four_letter_words include envi"
        )
    if not any(each.map_version for each in heard):
        return (
            "the shard map has never changed, so group 1 had all data, and there is nothing to "
            "write off. Wait for session_timeout_max, then start it without --empty-data lost"
        )
    return ""


async def hear_other_groups(settings: NodeSettings, directory: Directory) -> list[OtherGroup]:
    """What the other groups that serve say of their maps. The first answer shortens the wait."""
    asking = [asyncio.ensure_future(each) for each in _ask_others(settings, directory)]
    for answer in asyncio.as_completed(asking):
        if (await answer)[1].namespace:
            await asyncio.wait(asking, timeout=_FURTHER_SECONDS)
            break
    heard = [each.result()[1] for each in asking if not each.cancel()]
    return [each for each in dict.fromkeys(heard) if each.namespace]


def _ask_others(
    settings: NodeSettings, directory: Directory
) -> list[Awaitable[tuple[Address, OtherGroup]]]:
    context = None
    if settings.tls.client_tls_listen:
        from quorate.node.supervisor_client import tls_for  # noqa: PLC0415 - imports the client

        context = tls_for(settings, directory.get(settings.group or 0, NOWHERE).hosts)
    others: list[Address] = []
    for group, servers in directory.items():
        if group != settings.group and servers.hosts:
            with suppress(QuorateError, ValueError):  # clients accept more forms than settings do
                others += parse_addresses(servers.hosts)
    return [_ask(address, context) for address in others]


async def _ask(address: Address, context: ssl.SSLContext | None) -> tuple[Address, OtherGroup]:
    """What a node knows of its group; zeros if nothing, and no namespace unless it serves."""
    text = b""
    with suppress(OSError, UnicodeError):
        async with asyncio.timeout(_ASK_SECONDS):
            reader, writer = await asyncio.open_connection(*address, ssl=context)
            with closing(writer):
                writer.write(b"envi")
                while len(text) < _ANSWER_BYTES_MAX and (chunk := await reader.read(1 << 16)):
                    text += chunk
    facts, namespace = _FACTS.search(text), _NAMESPACE.search(text)
    if facts is None:
        return address, OtherGroup(b"", 0, 0)
    known = bytes.fromhex(namespace[1].decode()) if namespace else b""
    return address, OtherGroup(known, int(facts[2]), int(facts[1]))
