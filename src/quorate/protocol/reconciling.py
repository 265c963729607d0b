"""How groups check each other, and agree on a map after a loss.

All of it is for supervisors. A ``roster`` request with a body asks for a report in place of the
roster.

    roster      boolean is whole                           -> empty buffer | report
    reconcile   int step | its fields                      -> nothing

    confirm     nothing
    accuse      int doubt | rank
    promise     long ballot | long former ballot | buffer namespace
                | buffer groups that have lost data
    install     shard map | directory | acls

    report      int doubt | buffer namespace | rank | reach | long ballot | int groups heard
                | boolean is pledged | boolean withholds | boolean is moving | long policy version
                | if whole: shard map | next map | int its home | acls | losses
    rank        int last group | long map version
    acls        int count | (string path | int aversion | buffer ACL) ...
    losses      int count | (long date | string text | strings paths) ...

See docs/internals/groups-protocol.md#losses.
"""

from collections.abc import Collection
from enum import IntEnum
from typing import Any, Final, NamedTuple, TypeAlias

from quorate.protocol.jute import INT, LONG, Reader, encode_buffer, encode_strings
from quorate.protocol.shards import RANGES, ROOT_GROUP, ShardMap, encode_map, first_map, read_map

Rank: TypeAlias = tuple[int, int]
"""The highest number of a group, and the version. Of two maps, the later one ranks higher."""

Acls: TypeAlias = dict[bytes, tuple[int, bytes]]
"""The ``aversion`` and the encoded ACL of some paths."""

VETO_MS: Final = 25_000
"""Within this time, a supervisor has vetoed, even if its surveys wait for groups that are down."""

NO_MAP: Final = first_map(1)


class Doubt(IntEnum):
    """Why a group cannot be sure of what it owns. With any but NONE it serves only supervisors."""

    NONE = 0
    NEW = 1  # it was founded empty, and the other groups have not confirmed that yet
    RECOVERED = 2  # or restored alone
    BEHIND = 3  # another group has a map that this one took no part in
    FOREIGN = 4
    WRITTEN_OFF = 5
    LOST = 6  # an operator has founded the root anew, and has not yet written off its data


class Step(IntEnum):
    """What a ``reconcile`` request asks for."""

    CONFIRM = 1
    ACCUSE = 2
    PROMISE = 3
    INSTALL = 4


class Loss(NamedTuple):
    """A shard or a transaction that the loss of a group has affected.

    Attributes:
        text: names no path but that of a shard, before its last colon.
        paths: those that the transaction writes in this group.
    """

    date_ms: int
    text: str
    paths: list[bytes]


class Details(NamedTuple):
    """The large part of a report.

    Attributes:
        next_shards: the map if the prepared change commits; without one, the same as ``shards``.
        home: the group that decides that change; 0 if there is none.
        acls: of the spread paths, and of the placed paths and their ancestors that it owns.
    """

    shards: ShardMap
    next_shards: ShardMap
    home: int
    acls: Acls
    losses: list[Loss]


class GroupReport(NamedTuple):
    """What a group says of itself.

    Attributes:
        reach: the highest rank that it has agreed to.
        ballot: of the reconciliation that it has promised to wait for; else 0.
        groups_heard: the highest number of a group that its accusers knew.
        is_pledged: it was restored with all others, and has not heard from all of them.
        withholds: it still waits for the leases from before its restore.
        is_moving: it takes part in a move.
        policy_version: of its access policy; 0 if it has none.
    """

    doubt: int
    namespace: bytes
    rank: Rank
    reach: Rank
    ballot: int
    groups_heard: int
    is_pledged: bool
    withholds: bool
    is_moving: bool
    details: Details
    policy_version: int = 0


def shard_of(loss: Loss) -> bytes:
    """The path that a loss is about; empty for a transaction."""
    return loss.text.rpartition(":")[0].encode()


def loss_fields(loss: Loss) -> dict[str, Any]:
    """A loss, ready for JSON."""
    paths = [path.decode(errors="replace") for path in loss.paths]
    return {"date_ms": loss.date_ms, "text": loss.text, "paths": paths}


def describe_shards(shards: ShardMap, groups: Collection[int]) -> list[str]:
    """What these groups own, a line for each subtree and spread path."""
    owners = {b"/": ROOT_GROUP, **shards.placed}
    lines = [top.decode() for top, owner in sorted(owners.items()) if owner in groups]
    for path, ranges in sorted(shards.spread.items()):
        if count := sum(owner in groups for owner in ranges):
            lines.append(f"the children of {path.decode()} in {count} of {RANGES} ranges")
    return lines


def is_sound(report: GroupReport) -> bool:
    """Whether a group serves clients, so that other groups go by its map."""
    return report.doubt == Doubt.NONE and not report.is_pledged and report.rank[1] >= 0


def is_veto(ballot: int) -> bool:
    """Whether a sound group that was left out has raised this ballot; the others are even."""
    return ballot % 2 == 1


def has_missed(report: GroupReport, rank: Rank) -> bool:
    """Whether a map of this rank was made without what this group remembers.

    The ``add`` that it has prepared may have been aborted; a reconciliation may use up a number.
    """
    is_later = rank[0] >= report.rank[0] and rank[1] > report.reach[1]
    return is_later or (rank[0] > report.reach[0] and not report.ballot)


def lacks_data(report: GroupReport, shards: ShardMap) -> bool:
    """Whether these nodes took no part in this map, and were not recovered or restored either."""
    is_behind = report.reach[1] < max(shards.version, 0)
    return report.doubt == Doubt.LOST or (is_behind and report.doubt != Doubt.RECOVERED)


def rank_of(shards: ShardMap) -> Rank:
    """The rank of a map. That of a blank one is the lowest."""
    return shards.last_group, shards.version


def only_map(shards: ShardMap) -> Details:
    """The details of a group of which no more is known."""
    return Details(shards, shards, 0, {}, [])


def encode_rank(rank: Rank) -> bytes:
    """Encode a rank."""
    return INT.pack(rank[0]) + LONG.pack(rank[1])


def read_rank(reader: Reader) -> Rank:
    """Decode a rank. Like every reader here, it raises ``RemoteProtocolError`` if malformed."""
    return reader.int32(), reader.int64()


def encode_acls(acls: Acls) -> bytes:
    """Encode ACLs."""
    rows = [
        encode_buffer(path) + INT.pack(n) + encode_buffer(acl) for path, (n, acl) in acls.items()
    ]
    return INT.pack(len(rows)) + b"".join(rows)


def read_acls(reader: Reader) -> Acls:
    """Decode ACLs."""
    rows = [(reader.string(), reader.int32(), reader.string()) for _ in range(reader.count(12))]
    return {path: (aversion, acl) for path, aversion, acl in rows}


def encode_losses(losses: list[Loss]) -> bytes:
    """Encode losses."""
    rows = [
        LONG.pack(each.date_ms) + encode_buffer(each.text.encode()) + encode_strings(each.paths)
        for each in losses
    ]
    return INT.pack(len(rows)) + b"".join(rows)


def read_losses(reader: Reader) -> list[Loss]:
    """Decode losses."""
    return [
        Loss(reader.int64(), reader.string().decode(errors="replace"), reader.strings())
        for _ in range(reader.count(16))
    ]


def encode_report(report: GroupReport, *, is_whole: bool) -> bytes:
    """Encode the reply to a ``roster`` request with a body."""
    rows = [encode_buffer(b""), INT.pack(report.doubt), encode_buffer(report.namespace)]
    rows += (encode_rank(report.rank), encode_rank(report.reach), LONG.pack(report.ballot))
    rows.append(INT.pack(report.groups_heard))
    rows.append(bytes([report.is_pledged, report.withholds, report.is_moving]))
    rows.append(LONG.pack(report.policy_version))
    if is_whole:
        shards, next_shards, home, acls, losses = report.details
        rows += (encode_map(shards), encode_map(next_shards), INT.pack(home))
        rows += (encode_acls(acls), encode_losses(losses))
    return b"".join(rows)


def read_report(reader: Reader) -> GroupReport | None:
    """Decode that reply; None if it is a roster, from a group whose upgrade is unfinished."""
    if reader.string():
        return None
    head = (reader.int32(), reader.string(), read_rank(reader), read_rank(reader), reader.int64())
    facts = (reader.int32(), reader.boolean(), reader.boolean(), reader.boolean())
    policy_version, details = reader.int64(), only_map(NO_MAP)
    if reader.at < reader.end:
        maps = (read_map(reader), read_map(reader), reader.int32())
        details = Details(*maps, read_acls(reader), read_losses(reader))
    return GroupReport(*head, *facts, details, policy_version)
