"""What a node asks the other groups while its own has no leader, and so no supervisor.

Every change of the shard map involves all groups. So once any map has changed, a group with empty
directories has lost its data, and would answer for paths that it no longer knows. And a number that
they have not heard of must wait to be added. Groups that do not answer in time, or refuse ``envi``,
prove nothing.
"""

import asyncio
import re
import ssl
from collections.abc import Awaitable
from contextlib import closing, suppress
from typing import Final, NamedTuple

from quorate.cluster.addresses import Address
from quorate.errors import QuorateError
from quorate.node.settings.node_settings import NodeSettings
from quorate.node.settings.units import parse_addresses
from quorate.protocol.directory import NOWHERE, Directory, from_settings
from quorate.protocol.shards import ROOT_GROUP
from quorate.service.controls import OtherGroup
from quorate.transports.dialling import dial
lazy from quorate.node.supervisor_client import tls_for

_ASK_SECONDS: Final = 2.0
_FURTHER_SECONDS: Final = 0.1
_ANSWER_BYTES_MAX: Final = 1 << 20
_ONLY_ROOT: Final = (
    "--empty-data lost is only for group 1, and needs the addresses of another group in --groups "
    "(docs/operations/groups.md#a-lost-group)"
)
_NAMESPACE: Final = re.compile(rb"\nquorate.groups.namespace=((?:[0-9a-f]{2})+)\n")
_FACTS: Final = re.compile(rb"\nquorate.groups.map=(\d{1,19})\nquorate.groups.last=(\d{1,3})")
_BALLOT: Final = re.compile(rb"\nquorate.groups.ballot=(\d{1,19})\n")
_POLICY: Final = re.compile(rb"\nquorate.groups.policy=(\d{1,19})\n")
_NUMBER: Final = re.compile(rb"\nquorate.group=(\d{1,3})\n")


class _Answer(NamedTuple):
    """What a node said; the last two are its group by this node's settings, and by its own."""

    address: Address
    heard: OtherGroup
    named_in: int
    found_in: int


async def why_not_founded_anew(settings: NodeSettings) -> str:
    """The reason why this node must not found its group; empty if none is known."""
    number, count = settings.group or 0, len(settings.groups or ())
    asking = _ask_others(settings, from_settings(settings.groups or ()))
    answers = await asyncio.gather(*asking)
    if settings.empty_data == "lost":
        return _why_not_lost(settings, answers)
    for address, (_, last_group, version, _, _), _, _ in answers:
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
                "it or write it off; for group 1 that takes --empty-data lost "
                "(docs/operations/groups.md#a-lost-group). A new group needs a number above "
                f"{last_group}"
            )
    return ""


def _why_not_lost(settings: NodeSettings, answers: list[_Answer]) -> str:
    """The write-off publishes the addresses in its settings, so each must be in its right place."""
    if settings.group != ROOT_GROUP or not any((settings.groups or ())[1:]):
        return _ONLY_ROOT
    has_changed = any(each.heard.map_version for each in answers)
    for each in answers:
        if each.found_in not in (0, each.named_in):
            return (
                f"--groups names {each.address} as group {each.named_in}, but it is in group "
                f"{each.found_in}. Leave the place of a missing group empty, as in 'a:2181;;c:2181'"
            )
        count = each.heard.last_group
        if not has_changed and count not in (0, len(settings.groups or ())):
            return (
                f"{each.address} was founded as one of {count} groups. If a group was added later "
                "and has its disks, name it and start it first. Otherwise --groups must name "
                f"exactly those {count}, also the lost ones"
            )
    return ""


async def hear_other_groups(settings: NodeSettings, directory: Directory) -> list[OtherGroup]:
    """What the other groups say of their maps. The first answer shortens the wait."""
    asking = [asyncio.ensure_future(each) for each in _ask_others(settings, directory)]
    for answer in asyncio.as_completed(asking):
        if (await answer).heard.namespace:
            await asyncio.wait(asking, timeout=_FURTHER_SECONDS)
            break
    heard = [each.result().heard for each in asking if not each.cancel()]
    return [each for each in dict.fromkeys(heard) if each.namespace]


def _ask_others(settings: NodeSettings, directory: Directory) -> list[Awaitable[_Answer]]:
    context = None
    if settings.tls.client_tls_listen:
        context = tls_for(settings, directory.get(settings.group or 0, NOWHERE).hosts)
    others: list[tuple[int, Address]] = []
    for group, servers in directory.items():
        if group != settings.group and servers.hosts:
            with suppress(QuorateError, ValueError):  # clients accept more forms than settings do
                others += [(group, each) for each in parse_addresses(servers.hosts)]
    return [_ask(group, address, context) for group, address in others]


async def _ask(group: int, address: Address, context: ssl.SSLContext | None) -> _Answer:
    """What a node knows of its group; zeros if nothing, and no namespace if it is in doubt."""
    text = b""
    try:
        async with asyncio.timeout(_ASK_SECONDS):
            protocol = asyncio.StreamReaderProtocol(reader := asyncio.StreamReader())
            with closing(await dial(protocol, address, context, address[0])) as transport:
                if not transport.is_closing():  # uvloop would raise
                    transport.write(b"envi")
                while len(text) < _ANSWER_BYTES_MAX and (chunk := await reader.read(1 << 16)):
                    text += chunk
    except (OSError, ValueError) as error:
        error.__traceback__ = None  # its frames form a cycle with it
    facts, namespace = _FACTS.search(text), _NAMESPACE.search(text)
    found_in = int(number[1]) if (number := _NUMBER.search(text)) else 0
    if facts is None:
        return _Answer(address, OtherGroup(b"", 0, 0), group, found_in)
    known = bytes.fromhex(namespace[1].decode()) if namespace else b""
    ballot = int(promised[1]) if (promised := _BALLOT.search(text)) else 0
    policy_version = int(policy[1]) if (policy := _POLICY.search(text)) else 0
    heard = OtherGroup(known, int(facts[2]), int(facts[1]), ballot, policy_version)
    return _Answer(address, heard, group, found_in)
