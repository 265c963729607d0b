"""Looks for a leader of the cluster that is about to be recovered.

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
from quorate.storage.survivor import Survivor

_ASK_SECONDS: Final = 2.0


def find_old_leader(survivor: Survivor) -> str:
    """The peer address of an old member through which a leader answers; empty if none does."""
    try:
        addresses = _addresses(survivor)
    except QuorateError:  # a check must not stop the last resort
        return ""
    return asyncio.run(_ask_all(addresses, survivor))


def _addresses(survivor: Survivor) -> Iterable[Address]:
    """Those of the newest configuration, or else of the founders."""
    found = [survivor.snapshot.configuration] if survivor.snapshot else []
    found += [each.payload for each in survivor.entries if each.kind == EntryKind.CONFIGURATION]
    pairs = Configuration.decode(found[-1]).addresses if found else ()
    text = ",".join(f"{node}={address}" for node, address in pairs)
    return parse_cluster(text or survivor.identity.founding).values()


async def _ask_all(addresses: Iterable[Address], survivor: Survivor) -> str:
    identity = survivor.identity
    own = Hello("", identity.node_id, identity.directory_id.hex(), identity.incarnation, 1)

    async def is_led(address: Address) -> str:
        try:
            hello, answer = await ask(address, own, {"ask": "status"}, _ASK_SECONDS)
        except QuorateError:
            return ""
        is_old = hello.cluster_id == identity.cluster_id.hex()
        return str(address) if is_old and answer.get("code") == 200 else ""

    return max(await asyncio.gather(*map(is_led, addresses)), default="")
