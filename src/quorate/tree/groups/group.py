"""One group of several: which paths it owns, and which requests must wait for a lock.

Besides what it owns, its tree has *shells*: znodes without data that stand for those of other
groups. They are the stubs of the tops that it lists, its copies of spread paths, and the ancestors
of those and of its own tops. Only hand-overs make and remove them, without events or counters.

So a znode that exists and is no shell is owned. So is any child of it, unless it is spread or the
child is a shell. The map is consulted only in the other cases, which keeps a write cheap; and
always while a move has *strays* in the tree (``moves.py``), or has sealed a shard.

The ``admit`` methods come before all other checks of a write. They raise ``Misplaced`` or
``Blocked``, and change nothing.
"""

from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.directory import Directory, encode_directory, read_directory
from quorate.protocol.extensions import is_own_session
from quorate.protocol.groups import SUPERVISOR_SCHEME, TRANSACTION_AGE_MS_MAX, Pending
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.shards import OWN_GROUP, ShardMap, encode_map, range_of, read_map
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.old_levels import LEVEL_WITH_AMENDMENTS
from quorate.tree.groups.backup import Armed, awaits_others
from quorate.tree.groups.cut_turns import CutTurns
from quorate.tree.groups.ledger import EXCLUSIVE, Ledger
from quorate.tree.groups.listings import Listings
from quorate.tree.groups.moves import Moves, overlap
from quorate.tree.groups.trust import Trust
from quorate.tree.parking import Parking
from quorate.tree.paths import parent_of
from quorate.tree.refused import Blocked, Misplaced, Refused
from quorate.tree.sessions.sessions import Session
from quorate.tree.store.table import Table
from quorate.tree.store.znode import data_size_of

LAPSED_MAX: Final = 10_000

_ANY_NUMBER: Final = b"\0"
"""Completes a sequential name so that it cannot be that of a top."""


def moved(session: Session) -> Misplaced:
    """The error for a path of another group. A ZooKeeper client would believe NO_NODE."""
    return Misplaced(ErrorCode.MOVED if is_own_session(session.password) else ErrorCode.NO_AUTH)


def across_shards(session: Session) -> Misplaced:
    """The error for what no group would do."""
    is_own = is_own_session(session.password)
    return Misplaced(ErrorCode.ACROSS_SHARDS if is_own else ErrorCode.BAD_ARGUMENTS)


def is_supervisor(session: Session) -> bool:
    """Whether the session has shown the groups' secret."""
    return any(scheme == SUPERVISOR_SCHEME for scheme, _ in session.identities)


def require_supervisor(session: Session) -> None:
    """Refuse with NO_AUTH unless the session has shown the groups' secret."""
    if not is_supervisor(session):
        raise Refused(ErrorCode.NO_AUTH)


class Group:
    """The replicated state of a group, and what follows from it.

    Attributes:
        number, namespace: as founded.
        shards: replaced by each hand-over.
        directory: the addresses that were published; replaced when they change.
        trust: whether it can be sure of its map.
        locks: those of the ledger.
        moves: from and to this group; ``reshards`` are its requests.
        is_moving: there is a seal, or there may be strays; it follows from ``moves``.
        parking: that of the tree.
        shells: sorted; they follow from the map, as do the next three.
        borders: shells, spread paths and tops.
        pins: sorted; its placed paths that no other group has a stub or a copy of.
        unlisted: by spread path, its children here that another group lists.
        is_freed: locks were released; whoever resumes what waited resets it. Not state.
        commits, aborts, conflicts: counted since this node loaded the group; not state.
        listings, cut_turns, armed: this node's; not state.
        lapsed: the zxids at which unclaimed ephemerals have expired, by adopted password.
        adopted: ids of adopted sessions by password, built on demand; not state.
        released: adopted sessions whose timeouts the service has yet to start; not state.
    """

    def __init__(
        self, znodes: Table, parking: Parking, number: int, namespace: bytes, shards: ShardMap
    ) -> None:
        self._loose = znodes.loose
        self.number = number
        self.namespace = namespace
        self.directory: Directory = {}
        self.trust = Trust()
        self.ledger = Ledger()
        self.locks = self.ledger.locks
        self.moves = Moves()
        self.reshards = self.moves.requests
        self.is_moving = False
        self.parking = parking
        self.is_freed = False
        self.commits = self.aborts = self.conflicts = 0
        self.listings = Listings()
        self.cut_turns = CutTurns()
        self.armed: Armed | None = None
        self.adopted: dict[bytes, list[int]] | None = None
        self.lapsed: dict[bytes, int] = {}
        self.released: list[Session] = []
        self.adopt(shards)

    # ---- ownership -----------------------------------------------------------------------------

    def adopt(self, shards: ShardMap) -> None:
        """Follow this map from now on; the caller makes and removes the shells."""
        self.shards = shards
        self.moves.listed.clear()
        tops = [*shards.placed, *shards.spread]
        kept = {b"/": None}
        for top in tops:
            if top in shards.spread or self.owns(top) or shards.lister_of(top) == self.number:
                path = top
                while path not in kept:
                    kept[path] = None
                    path = parent_of(path)
        self.shells = dict.fromkeys(sorted([path for path in kept if not self.owns(path)]))
        self.borders = dict.fromkeys([*self.shells, *tops])
        pins = [top for top in shards.placed if self.owns(top) and not shards.is_shared(top)]
        self.pins = dict.fromkeys(sorted(pins))
        self.unlisted: dict[bytes, list[bytes]] = {}
        for path in kept:
            if parent_of(path) in shards.spread and shards.lister_of(path) != self.number:
                self.unlisted.setdefault(parent_of(path), []).append(path)

    def note_moves(self) -> None:
        """Call after a seal, an import or a sweep has begun or ended."""
        moves = self.moves
        self.is_moving = not (moves.sealed is None and moves.incoming is None and not moves.sweeps)
        if not self.is_moving:
            moves.listed.clear()

    def owns(self, path: bytes) -> bool:
        """Whether requests for this path belong here, whether or not it exists."""
        owner = self.shards.owner_of(path)
        return owner in (self.number, OWN_GROUP)

    def owns_subtree(self, path: bytes) -> bool:
        """Whether no other group owns this path or anything below it."""
        return self.shards.groups_within(path) in ([self.number], [OWN_GROUP])

    def require_owned(self, session: Session, path: bytes) -> None:
        """Refuse a foreign path; wait if a prepared hand-over may change its owner."""
        if not self.owns(path):
            if self.is_handed_over(path):
                raise Blocked(self.ledger.handing)
            raise moved(session)

    def sees_all(self, path: bytes, *, is_recursive: bool) -> bool:
        """Whether a persistent watch in this group alone would miss no event."""
        if is_recursive:
            return self.owns_subtree(path)
        return self.owns(path) and path not in self.shards.spread

    # ---- locks ---------------------------------------------------------------------------------

    def is_locked(self, path: bytes) -> bool:
        """Whether a prepared transaction has read or will change this znode."""
        return path in self.locks or self.is_handed_over(path)

    def is_handed_over(self, path: bytes) -> bool:
        """Whether the prepared hand-over has sealed this path."""
        return self.moves.sealed is not None and self.moves.sealed.seals(path)

    def is_sealed_near(self, top: bytes) -> bool:
        """Whether it has sealed a path above, at or below this one."""
        return self.moves.sealed is not None and overlap(self.moves.sealed.top, top)

    def is_changing(self, path: bytes) -> bool:
        """Whether a read of this path must wait."""
        return self.locks.get(path, 0) == EXCLUSIVE or self.is_handed_over(path)

    def is_pinned(self, path: bytes) -> bool:
        """Whether a lock keeps this znode from being made or removed."""
        return self.is_locked(path) or self.is_locked(parent_of(path))

    def wait_for(self, path: bytes) -> None:
        """Keep a write away from a locked znode."""
        if path in self.locks:
            raise Blocked(path)
        if self.is_handed_over(path):
            raise Blocked(self.ledger.handing)

    def admit_end(self, session: Session) -> None:
        """Admit the end of a session, which deletes its ephemerals."""
        for path in sorted(session.ephemerals) if self.locks else []:
            self.wait_for(path)
            self.wait_for(parent_of(path))

    def note_lapse(self, session: Session, zxid: int) -> None:
        """Remember that an adopted session has lost its znodes; its client's own may live on."""
        self.lapsed.pop(session.password, None)
        self.lapsed[session.password] = zxid
        if len(self.lapsed) > LAPSED_MAX:
            del self.lapsed[next(iter(self.lapsed))]

    # ---- admitting writes ----------------------------------------------------------------------

    def admit_change(self, session: Session, path: bytes) -> None:
        """Admit a change of one znode."""
        if path in self.shells or path not in self._loose or self.is_moving:
            self.require_owned(session, path)
        if self.locks:
            self.wait_for(path)

    def admit_check(self, session: Session, path: bytes, *, is_listing: bool = False) -> None:
        """Admit a condition; that of a listing also on a copy of a spread path."""
        if not (is_listing and path in self.shards.spread):
            self.require_owned(session, path)
        if self.locks.get(path, 0) == EXCLUSIVE or self.is_handed_over(path):
            self.wait_for(path)

    def admit_create(self, session: Session, parent: bytes, path: bytes, is_numbered: bool) -> None:
        """Admit a create. The caller waits for a sequential name once it is known."""
        ranges = self.shards.spread.get(parent)
        if ranges is None:
            is_owned = parent in self._loose and parent not in self.shells
        elif is_numbered:
            raise across_shards(session)
        else:
            is_owned = ranges[range_of(path[len(parent) + 1 :])] == self.number
        if is_numbered:
            path += _ANY_NUMBER
        if not is_owned or path in self.shells or self.is_moving:
            self.require_owned(session, path)
        if self.locks:
            self.wait_for(path)
            self.wait_for(parent)

    def admit_delete(self, session: Session, parent: bytes, path: bytes, level: int) -> None:
        """Admit a delete, at this feature level."""
        self.admit_create(session, parent, path, False)
        if path in self.borders and (path not in self.pins or level < LEVEL_WITH_AMENDMENTS):
            raise across_shards(session)

    def admit_acl(self, session: Session, path: bytes, is_part: bool) -> None:
        """Admit a setACL. That of a spread path is a part in each group, and no other is a part."""
        if path not in self.shards.spread:
            self.admit_change(session, path)
            if is_part:
                raise across_shards(session)
        elif not is_part:
            raise moved(session)
        self.wait_for(path)

    # ---- for supervisors and snapshots ---------------------------------------------------------

    def pending(self, time_ms: int) -> Pending:
        """The work for supervisors, at this time of the log."""
        if not self.trust.knows_outcomes:
            return Pending([], {})
        if self.trust.ballot or awaits_others(self.ledger):  # its map may be outdated
            must_sweep = self.trust.ballot > 0 and self._has_strays(time_ms)
            return Pending(self.ledger.open_transactions(time_ms), {}, must_sweep)
        reshards = {path: request.group for path, request in self.reshards.items()}
        return Pending(self.ledger.open_transactions(time_ms), reshards, self._has_strays(time_ms))

    def _has_strays(self, time_ms: int) -> bool:
        return bool(self.moves.sweeps) or self.moves.is_abandoned(time_ms)

    def has_work(self, time_ms: int) -> bool:
        """Whether there is a request, a stray or an overdue transaction; it looks at the oldest."""
        due_ms = time_ms - TRANSACTION_AGE_MS_MAX
        prepared = next(iter(self.ledger.prepared.values()), None)
        committed = next(iter(self.ledger.committed.values()), None)
        return (
            bool(self.reshards)
            or self._has_strays(time_ms)
            or (prepared is not None and prepared.time_ms <= due_ms)
            or (committed is not None and committed.time_ms <= due_ms)
        )

    def rows(self, *, for_digest: bool = False) -> list[bytes]:
        """For snapshots and the digest, in pieces: the large ones are shared, not copied."""
        rows = [INT.pack(self.number), encode_buffer(self.namespace)]
        rows += (encode_map(self.shards), encode_directory(self.directory))
        rows += self.ledger.rows(for_digest=for_digest)
        rows += self.moves.rows(for_digest=for_digest)
        rows.append(INT.pack(len(self.lapsed)))
        rows += [encode_buffer(key) + LONG.pack(zxid) for key, zxid in self.lapsed.items()]
        return rows + self.parking.rows(for_digest=for_digest) + self.trust.rows()

    def check(self, znodes: Table) -> bool:
        """Whether the tree has the shells, empty, strays, and what it owns. Slow: for tests."""
        incoming = self.moves.incoming
        unswept = [*self.moves.sweeps.values(), *([] if incoming is None else [incoming.top])]
        shells = [
            path
            for path in znodes
            if not self.owns(path)
            and (path in self.shells or not any(overlap(path, top) for top in unswept))
        ]
        empty = [path for path in shells if incoming is None or not incoming.has(path)]
        tops = [path for path in self.borders if self.owns(path) and path not in self.pins]
        ledger = Ledger()
        ledger.read(Reader(b"".join(self.ledger.rows())))
        return (
            sorted(shells) == list(self.shells)
            and not any(data_size_of(znodes[path]) for path in empty)
            and all(path in znodes for path in tops)
            and (ledger.locks, ledger.handing) == (self.locks, self.ledger.handing)
        )


def read_group(znodes: Table, parking: Parking, reader: Reader) -> Group:
    """Decode what ``Group.rows`` made; raises ``RemoteProtocolError`` if it is malformed."""
    group = Group(znodes, parking, reader.int32(), reader.string(), read_map(reader))
    if group.number < 1:
        raise RemoteProtocolError(f"there is no group {group.number}")
    group.directory = read_directory(reader)
    group.ledger.read(reader)
    group.moves.read(reader, group.shards)
    group.note_moves()
    for _ in range(reader.count(12)):
        key = reader.string()
        group.lapsed[key] = reader.int64()
    group.parking.read(reader)
    group.trust.read(reader)
    return group
