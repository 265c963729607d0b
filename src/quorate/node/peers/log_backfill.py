"""Log backfill: at start-up, fetches the entries missing from a damaged log from peers.

Runs before the rest of the node. Meanwhile the peer port refuses links but serves the readable
entries, so three nodes with damage in different places can repair each other.

On success the node starts as an ordinary member. If no peer has the entries or answers in time,
nothing is changed: start-up sets the damage aside, and the node does not vote until it is repaired.
``storage/gaps.py`` decides what is missing and which entries may fill the gaps.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping

from quorate.cluster.addresses import AddressBook, Source
from quorate.consensus.entry import Entry
from quorate.consensus.membership import Configuration
from quorate.errors import CorruptData, QuorateError
from quorate.events import BACKFILL_FAILED, BACKFILL_FINISHED, BACKFILL_STARTED
from quorate.node.bootstrap import Bootstrap, addresses_of
from quorate.node.listeners.early import answering
from quorate.node.peers.link import as_address
from quorate.node.peers.log_gaps import LogGapServer, fetch_entries
from quorate.node.peers.requests import Request
from quorate.node.security.security import PeerSecurity
from quorate.protocol.peer import Hello
from quorate.storage.disk import Disk
from quorate.storage.gaps import EntryRange
from quorate.storage.identity import Identity
from quorate.storage.log_backfill import LogBackfill

PATIENCE_SECONDS = 15.0
"""Time after the first answer for other peers to start or finish their own repair."""

NO_ANSWER_SECONDS = 60.0
"""Timeout if no peer answers; no leader could be elected meanwhile, so waiting costs little."""

_PAUSE_SECONDS = 0.25
_WORDS = "puts its damaged log together before it starts"


async def backfill_log(
    disk: Disk,
    identity: Identity,
    bootstrap: Bootstrap,
    security: PeerSecurity,
    damage: CorruptData,
) -> None:
    """Fill the gaps of a damaged log if possible; otherwise change nothing.

    Args:
        disk: the data directory, not otherwise in use.
        identity: its identity.
        bootstrap: where this node listens, and the first members.
        security: TLS between nodes.
        damage: what was found.

    Raises:
        DiskFailed: writing failed; starting again is safe.
        OSError: the peer address cannot be bound.
    """
    backfill = LogBackfill.find(disk, identity)
    members = _members(backfill, identity.node_id, bootstrap) if backfill is not None else {}
    if backfill is None or not members:
        return
    own = Hello(
        identity.cluster_id.hex(),
        identity.node_id,
        identity.directory_id.hex(),
        identity.incarnation,
        secrets.randbits(63),
        str(bootstrap.peer_address or ""),
    )
    BACKFILL_STARTED.log(damage=str(damage).partition("; ")[0], missing=backfill.describe())
    server = LogGapServer(own.cluster_id, backfill.entries, _not_now, is_final=False)
    async with answering(own, bootstrap.peer_listen, security, server.answer, _WORDS):
        found, why = await _gather(backfill, own, members, security)
    if found is None:
        BACKFILL_FAILED.log(reason=why)
    elif backfill.fill_gaps(found):
        BACKFILL_FINISHED.log(count=sum(len(entries) for entries in found.values()))
    else:
        BACKFILL_FAILED.log(reason="the peers' entries do not fit, or the damage has grown")


def _members(backfill: LogBackfill, node_id: int, bootstrap: Bootstrap) -> dict[int, AddressBook]:
    """The peers to ask: all known past and present members; none if this node is a witness."""
    members = dict(bootstrap.founders)
    if bootstrap.last_known is not None:
        members |= addresses_of(bootstrap.last_known)
    now = None
    for now in map(Configuration.decode, backfill.configurations):
        members |= addresses_of(now)
    if now is not None and now.role(node_id) == "witness":
        return {}
    members.pop(node_id, None)
    books = {node: AddressBook() for node in members}
    for node, book in books.items():
        book.know(Source.LOG, [str(members[node])])
        if node in bootstrap.listed:
            book.know(Source.SETTINGS, [str(bootstrap.listed[node])])
    return books


async def _gather(
    backfill: LogBackfill, own: Hello, members: Mapping[int, AddressBook], security: PeerSecurity
) -> tuple[dict[EntryRange, list[Entry]] | None, str]:
    """Poll the peers until all gaps are filled; return the entries, or None and the reason."""
    clock = asyncio.get_running_loop().time
    found: dict[EntryRange, list[Entry]] = {}
    deadline, is_answered = clock() + NO_ANSWER_SECONDS, False
    while missing := [wanted for wanted in backfill.wanted if wanted not in found]:
        hopeless = {wanted: len(members) for wanted in missing}
        for book in members.values():
            address = as_address(book.next)
            for wanted in missing:
                if wanted in found:
                    continue
                try:
                    entries, may_come = await fetch_entries(
                        address, own, own.cluster_id, wanted, security.asking
                    )
                except QuorateError:
                    book.failed(str(address))
                    break  # it is down, starts, or has moved; the next round asks again
                if not is_answered:
                    deadline, is_answered = clock() + PATIENCE_SECONDS, True
                if entries is not None:
                    found[wanted] = entries
                elif not may_come:
                    hopeless[wanted] -= 1
        if any(count == 0 for wanted, count in hopeless.items() if wanted not in found):
            return None, "no peer has the missing entries"
        if clock() > deadline:
            words = "sent the missing entries" if is_answered else "answered"
            return None, f"no peer {words} in time"
        if len(found) < len(backfill.wanted):
            await asyncio.sleep(_PAUSE_SECONDS)
    return found, ""


async def _not_now(_request: Request) -> Request:
    return {"code": 503, "words": "this node starts, and puts its damaged log together"}
