"""Looks for a leader of the cluster that is about to be recovered or restored.

It only catches a mistake. Silence proves nothing: the old cluster may run behind a partition, and
its peer ports may need a certificate.
"""

import asyncio
from collections.abc import Iterable
from typing import Final

from quorate.cluster.addresses import Address
from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import EntryKind
from quorate.errors import QuorateError
from quorate.node.peers.requests import ask
from quorate.node.settings.units import parse_cluster
from quorate.protocol.peer import Hello
from quorate.storage.backup import BackupHead
from quorate.storage.survivor import Survivor

_ASK_SECONDS: Final = 2.0


def find_old_leader(survivor: Survivor) -> str:
    """The peer address of an old member through which a leader answers; empty if none does."""
    try:
        addresses = _addresses(survivor)
    except QuorateError:  # a check must not stop the last resort
        return ""
    identity = survivor.identity
    own = Hello("", identity.node_id, identity.directory_id.hex(), identity.incarnation, 1)
    return asyncio.run(_ask_all(addresses, own, identity.cluster_id.hex()))


def find_leader_of(head: BackupHead) -> str:
    """Likewise, for the members that a backup names."""
    try:
        addresses = parse_cluster(_members(head.meta.configuration)).values()
    except QuorateError:
        return ""
    return asyncio.run(
        _ask_all(addresses, Hello("", head.node_id, "00" * 16, 0, 1), head.cluster_id)
    )


def _addresses(survivor: Survivor) -> Iterable[Address]:
    """Those of the newest configuration, or else of the founders."""
    found = [survivor.snapshot.configuration] if survivor.snapshot else []
    found += [each.payload for each in survivor.entries if each.kind == EntryKind.CONFIGURATION]
    text = _members(found[-1]) if found else ""
    return parse_cluster(text or survivor.identity.founding).values()


def _members(configuration: bytes) -> str:
    pairs = Configuration.decode(configuration).addresses
    return ",".join(f"{node}={address}" for node, address in pairs)


async def _ask_all(addresses: Iterable[Address], own: Hello, cluster_id: str) -> str:
    async def is_led(address: Address) -> str:
        try:
            hello, answer = await ask(address, own, {"ask": "status"}, _ASK_SECONDS)
        except QuorateError:
            return ""
        is_old = hello.cluster_id == cluster_id
        return str(address) if is_old and answer.get("code") == 200 else ""

    return max(await asyncio.gather(*map(is_led, addresses)), default="")
