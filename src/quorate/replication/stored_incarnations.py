"""Finds the highest incarnations in a stored log and snapshot.

A recovered cluster must use higher ones: a node that reused an incarnation would mistake old
batches for its own, and its own for duplicates. A node that has just started also reads its peers'
incarnations from its log, before it knows which entries are committed.
"""

from collections.abc import Callable, Iterable
from itertools import chain

from quorate.consensus.entry import Entry, EntryKind
from quorate.replication.batch import origins_of
from quorate.replication.snapshots import split_header, split_withheld


def newest_in_snapshot(chunks: Iterable[bytes]) -> int:
    """The highest incarnation in a snapshot, or 0. Reads only the header.

    Raises:
        CorruptData: these bytes are not a quorate snapshot.
    """
    is_withheld, chunks = split_withheld(chunks)
    if is_withheld:
        return 0  # a witness's snapshot holds no data
    _, applied, _ = split_header(chunks)
    return applied.newest_incarnation()


def known_incarnations(
    applied: Callable[[int], int], entries: Iterable[Entry]
) -> Callable[[int], int]:
    """A node's newest incarnation, also from entries found at the start and not applied yet.

    The commit index is not known then, but any logged batch proves its incarnation.
    """
    logged = newest_in_log(entries)
    return lambda node: max(applied(node), logged.get(node, 0))


def newest_in_log(entries: Iterable[Entry]) -> dict[int, int]:
    """The highest incarnation of each node that sent a batch of these entries, committed or not.

    Raises:
        RemoteProtocolError: an entry is malformed.
    """
    newest: dict[int, int] = {}
    for entry in entries:
        if entry.kind == EntryKind.BATCH:
            for node, incarnation in origins_of(entry.payload):
                if incarnation > newest.get(node, 0):
                    newest[node] = incarnation
    return newest


def newest_used(own: int, snapshot: Iterable[bytes], entries: Iterable[Entry]) -> int:
    """The highest incarnation that a data directory names.

    Args:
        own: of the directory itself.
        snapshot: chunks of its newest snapshot; empty if there is none.
        entries: of its log.

    Raises:
        CorruptData, RemoteProtocolError: something is malformed.
    """
    chunks = iter(snapshot)
    first = next(chunks, None)
    used = [own, *newest_in_log(entries).values()]
    if first is not None:
        used.append(newest_in_snapshot(chain([first], chunks)))
    return max(used)
