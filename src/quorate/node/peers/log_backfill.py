"""A start with a damaged log: first the others are asked for exactly the entries that are missing.

Before anything else of the node runs, and only when the log turned out to be damaged. The node
listens on its peer port meanwhile: it answers others that ask the same of it, from what it can
still read, and refuses links. So three nodes whose logs are damaged at different places bring each
other back, though none of them is whole.

If it works, the directory is whole and the node starts as an ordinary member. If not (nobody has
the entries, or nobody answers in time), nothing was changed, and the start goes on as it would have
without this module: the damage is set aside, and the node votes for nobody until it is repaired.

What is missing, and what may be taken for it, is decided in ``storage/gaps.py``.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping

from quorate.consensus.entry import Entry
from quorate.consensus.membership import Configuration
from quorate.errors import CorruptData, QuorateError
from quorate.identity.addresses import AddressBook, Source
from quorate.node.bootstrap import Bootstrap, addresses_of
from quorate.node.early_listener import answering
from quorate.node.events import LOG_MENDED, LOG_NOT_MENDED, MENDING_LOG
from quorate.node.peers.link import as_address
from quorate.node.peers.log_gaps import LogGapServer, fetch_entries
from quorate.node.peers.requests import Request
from quorate.node.tls.security import PeerSecurity
from quorate.protocol.peer import Hello
from quorate.storage.disk import Disk
from quorate.storage.gaps import Wanted
from quorate.storage.identity import Identity
from quorate.storage.log_backfill import LogBackfill

PATIENCE_SECONDS = 15.0
"""After the first answer others have so long to start, or to be mended themselves."""

NOBODY_SECONDS = 60.0
"""Without any answer: nobody would be elected meanwhile, so waiting costs little."""

_PAUSE_SECONDS = 0.25
_WORDS = "puts its damaged log together before it starts"


async def backfill_log(
    disk: Disk,
    identity: Identity,
    bootstrap: Bootstrap,
    security: PeerSecurity,
    damage: CorruptData,
) -> None:
    """Bring back what a damaged log lacks, if that is possible; else change nothing.

    Args:
        disk: the data directory; nobody else uses it.
        identity: whose it is.
        bootstrap: where this node listens, and the first members.
        security: TLS between nodes.
        damage: what was found.

    Raises:
        DiskFailed: writing failed; starting again is safe.
        OSError: the peer address cannot be bound.
    """
    mending = LogBackfill.find(disk, identity)
    members = _members(mending, identity.node_id, bootstrap) if mending is not None else {}
    if mending is None or not members:
        return
    own = Hello(
        identity.cluster_id.hex(),
        identity.node_id,
        identity.directory_id.hex(),
        identity.incarnation,
        secrets.randbits(63),
        str(bootstrap.peer_address or ""),
    )
    MENDING_LOG.say(damage=str(damage).partition("; ")[0], missing=mending.describe())
    desk = LogGapServer(own.cluster_id, mending.entries, _not_now, is_final=False)
    async with answering(own, bootstrap.peer_listen, security, desk.answer, _WORDS):
        found, why = await _gather(mending, own, members, security)
    if found is None:
        LOG_NOT_MENDED.say(reason=why)
    elif mending.put_back(found):
        LOG_MENDED.say(count=sum(len(entries) for entries in found.values()))
    else:
        LOG_NOT_MENDED.say(reason="what they have does not fit")


def _members(mending: LogBackfill, node_id: int, bootstrap: Bootstrap) -> dict[int, AddressBook]:
    """Whom to ask: everybody who ever was a member, as far as can be read. Nobody for a witness."""
    members = dict(bootstrap.founders)
    if bootstrap.last_known is not None:
        members |= addresses_of(bootstrap.last_known)
    now = None
    for now in map(Configuration.decode, mending.configurations):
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
    mending: LogBackfill, own: Hello, members: Mapping[int, AddressBook], security: PeerSecurity
) -> tuple[dict[Wanted, list[Entry]] | None, str]:
    """Ask everybody, again and again, until all is there; else why not."""
    clock = asyncio.get_running_loop().time
    found: dict[Wanted, list[Entry]] = {}
    deadline, is_answered = clock() + NOBODY_SECONDS, False
    while missing := [wanted for wanted in mending.wanted if wanted not in found]:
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
            return None, "none of the others has what is missing"
        if clock() > deadline:
            words = "has what is missing" if is_answered else "answers"
            return None, f"nobody {words} in time"
        if len(found) < len(mending.wanted):
            await asyncio.sleep(_PAUSE_SECONDS)
    return found, ""


async def _not_now(_request: Request) -> Request:
    return {"code": 503, "words": "this node starts, and puts its damaged log together"}
