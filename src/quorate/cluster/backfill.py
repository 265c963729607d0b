"""Log backfill: at start-up, fetches the entries missing from a damaged log from peers.

Runs before the rest of the node. Meanwhile the peer port refuses links but serves the readable
entries, so three nodes with damage in different places can repair each other.

On success the node starts as an ordinary member. If no peer has the entries or answers in time,
nothing is changed: start-up sets the damage aside, and the node does not vote until it is repaired.
``storage/gaps.py`` decides what is missing and which entries may fill the gaps.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from quorate.cluster.addresses import AddressBook, Source, addresses_of
from quorate.cluster.backfill_protocol import LogGapServer, fetch_entries
from quorate.cluster.peer_checks import early_hello
from quorate.cluster.steps import Task, listening, log, now, sleep
from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Entry
from quorate.errors import CorruptData, QuorateError
from quorate.events import BACKFILL_FAILED, BACKFILL_FINISHED, BACKFILL_STARTED
from quorate.protocol.peer import Hello
from quorate.storage.disk import Disk
from quorate.storage.gaps import EntryRange
from quorate.storage.identity import Identity
from quorate.storage.log_backfill import LogBackfill

_PAUSE_SECONDS = 0.25


class Timeouts(NamedTuple):
    """When a backfill is given up.

    Attributes:
        answered_seconds: after the first answer, for other peers to start or finish their repair.
        unanswered_seconds: if no peer answers; no leader could be elected meanwhile, so waiting
            costs little.
    """

    answered_seconds: float = 15.0
    unanswered_seconds: float = 60.0


def backfill_log(
    disk: Disk,
    identity: Identity,
    damage: CorruptData,
    *,
    address: str,
    known: Mapping[int, str],
    listed: Mapping[int, str],
    timeouts: Timeouts,
) -> Task[None]:
    """Fill the gaps of a damaged log if possible; otherwise change nothing.

    Args:
        disk: the data directory, not otherwise in use.
        identity: its identity.
        damage: what was found.
        address: where others dial this node.
        known: addresses of members that the directory names outside its log.
        listed: peer addresses from the settings.
        timeouts: when to give up.

    Raises:
        DiskFailed: writing failed; starting again is safe.
        OSError: the peer address cannot be bound.
    """
    backfill = LogBackfill.find(disk, identity)
    peers = _peers(backfill, identity.node_id, known, listed) if backfill is not None else []
    if backfill is None or not peers:
        return
    own = yield from early_hello(identity, address)
    what = str(damage).partition("; ")[0]
    yield from log(BACKFILL_STARTED, damage=what, missing=backfill.describe())
    server = LogGapServer(own.cluster_id, backfill.entries, is_final=False)
    polling = poll_peers(backfill.wanted, own, peers, timeouts)
    found = yield from listening(own, server.answer, "is repairing its log", polling)
    if isinstance(found, str):
        yield from log(BACKFILL_FAILED, reason=found)
    elif backfill.fill_gaps(found):
        yield from log(BACKFILL_FINISHED, count=sum(map(len, found.values())))
    else:
        reason = "the peers' entries do not fit, or the damage has grown"
        yield from log(BACKFILL_FAILED, reason=reason)


def _peers(
    backfill: LogBackfill, node_id: int, known: Mapping[int, str], listed: Mapping[int, str]
) -> list[AddressBook]:
    """The peers to ask: all known past and present members; none if this node is a witness."""
    members, newest = dict(known), None
    for newest in map(Configuration.decode, backfill.configurations):
        members |= {node: str(address) for node, address in addresses_of(newest).items()}
    if newest is not None and newest.role(node_id) == "witness":
        return []
    books = {node: AddressBook() for node in members if node != node_id}
    for node, book in books.items():
        book.know(Source.LOG, [members[node]])
        if node in listed:
            book.know(Source.SETTINGS, [listed[node]])
    return list(books.values())


def poll_peers(
    gaps: Sequence[EntryRange], own: Hello, peers: Sequence[AddressBook], timeouts: Timeouts
) -> Task[dict[EntryRange, list[Entry]] | str]:
    """Ask the peers until all gaps are filled; return the entries, or the reason for giving up."""
    found: dict[EntryRange, list[Entry]] = {}
    deadline, is_answered = (yield from now()) + timeouts.unanswered_seconds, False
    while missing := [wanted for wanted in gaps if wanted not in found]:
        possible_sources = dict.fromkeys(missing, len(peers))
        for book in peers:
            address = book.next
            for wanted in missing:
                if wanted in found:
                    continue
                try:
                    entries, may_come = yield from fetch_entries(address, own, wanted)
                except QuorateError:
                    book.failed(address)
                    break  # it is down, starts, or has moved; the next round asks again
                if not is_answered:
                    deadline, is_answered = (yield from now()) + timeouts.answered_seconds, True
                if entries is not None:
                    found[wanted] = entries
                elif not may_come:
                    possible_sources[wanted] -= 1
        if all(wanted in found for wanted in missing):
            break
        if 0 in possible_sources.values():
            return "no peer has the missing entries"
        if (yield from now()) > deadline:
            return f"no peer {'sent the missing entries' if is_answered else 'answered'} in time"
        yield from sleep(_PAUSE_SECONDS)
    return found
