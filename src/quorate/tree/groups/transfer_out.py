"""The source's side of a move: one node walks the shard, and notes what changes meanwhile.

All of this is soft state of the node that the mover reads from. On another connection it gets
BAD_VERSION and starts again, since its last slice may be another node's in place of a lost one.

    data    long zxid | long time | row ...
    row     string path | buffer record | buffer owner or class          no record: it is gone

After a reconciliation, a first row without a path has ``Trust.restored_below`` for its record.

Invariant: applied in order, the rows create parents before their children, remove them after their
children, and create siblings in the order that they have here.
"""

from collections import OrderedDict
from typing import Final

from quorate.objects.active import ActiveClass
from quorate.objects.declare import LATEST_BEHAVIOUR
from quorate.protocol.groups import SPREAD, read_id
from quorate.protocol.jute import LONG, Reader, encode_buffer
from quorate.protocol.moves import DATA_HEAD, Slice, encode_slice, read_move, restored_row
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.old_levels import LEVEL_WITH_DISMISSALS
from quorate.tree.changes import ChangeListener
from quorate.tree.groups import adoption, hand_over
from quorate.tree.groups.group import Group, require_supervisor
from quorate.tree.groups.moves import Shard
from quorate.tree.groups.strays import SLICE_BYTES_MAX, VISIT_BYTES, walk
from quorate.tree.paths import parent_of
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import Owner, Session
from quorate.tree.state import State
from quorate.tree.store.znode import ObjectZnode, Stored, Znode, encode_record

CHANGED_SPARE: Final = 1_000_000
"""With so many more changed paths than znodes the mover must be gone, and the notes are dropped."""


class Immovable(Exception):
    """The shard cannot move; the message says why, and what to do."""


class Export(ChangeListener):
    """One node's copying of a shard.

    Attributes:
        changed: the paths to export again, and whether each was created since the walk began.
        asker, position: the mover's connection, and how many slices were answered.
    """

    def __init__(self, state: State, group: Group, shard: Shard, asker: Owner) -> None:
        self.shard, self.asker = shard, asker
        self.changed: OrderedDict[bytes, bool] = OrderedDict()
        self.position = 0
        self.is_walked = shard.move.target == SPREAD
        self._state, self._group = state, group
        self._walk = walk(state.znodes, shard.top, self._is_old, children_first=False)

    def before_change(self, path: bytes, znode: Stored | None) -> None:
        """Note the path; one that is created goes behind all that happened before."""
        if self._group.moves.outgoing is not self.shard:
            self._state.stop_listening(self)
        elif znode is not None:
            if path not in self.changed and self.shard.has(path):
                self.changed[path] = False
        elif len(self.changed) > len(self._state.znodes) + CHANGED_SPARE:
            self._state.stop_listening(self)
        elif self.shard.has(path):
            self.changed[path] = True
            self.changed.move_to_end(path)

    def before_removal(self, path: bytes, znode: Stored) -> None:  # noqa: ARG002
        """A removal takes its turn as a create does."""
        self.before_change(path, None)

    def _is_old(self, path: bytes) -> bool:
        self._require_no_queue(path)  # also in the ranges that stay
        return self.shard.has(path) and not self.changed.get(path, False)

    def next_rows(self, room: int, is_forced: bool) -> list[bytes]:
        """Rows of about so many bytes: of the walk, and after it of the changed paths."""
        rows: list[bytes] = []
        while room > 0 and (self.changed or not self.is_walked):
            path = self.changed.popitem(last=False)[0] if self.is_walked else next(self._walk, None)
            room -= VISIT_BYTES
            if path is None:
                self.is_walked = True
            elif path and (path != self.shard.top or self.shard.has(path)):
                self._require_no_queue(path)
                rows.append(_row(self._state, path, is_forced))
                room -= len(rows[-1])
        return rows

    def _require_no_queue(self, path: bytes) -> None:
        """The contenders of a lock, split by their names' ranges, would be those of two locks.

        A spread path has none, and no number above its parent's counter is a sequence number.
        """
        top = self.shard.top
        if self.shard.move.ranges and path[-10:].isdigit() and parent_of(path) == top:
            znode = self._state.znodes.get(path)
            is_numbered = int(path[-10:]) <= hand_over.existing(self._state, top).sequence
            is_queued = is_numbered and top not in self._group.shards.spread
            if is_queued and isinstance(znode, Znode) and znode.ephemeral_owner > 0:
                raise Immovable("a lock, an election or members use it; move it as a whole")


def export(state: State, group: Group, session: Session, reader: Reader) -> bytes:
    """Answer ``export`` with the next slice."""
    require_supervisor(session)
    move, position = read_move(reader), reader.int64()
    room, seal = min(reader.int32(), SLICE_BYTES_MAX), read_id(reader)
    moves, shard = group.moves, group.moves.outgoing
    if shard is None or shard.move != move:
        raise Refused(ErrorCode.BAD_VERSION)
    copying = _continued(state, group, shard, session.owner, position)
    try:
        if reason := hand_over.why_not(state, group, move):
            raise Immovable(reason)
        # Owners that cannot follow pass only if a seal is yet to dismiss them.
        may_dismiss = state.level >= LEVEL_WITH_DISMISSALS and seal not in group.ledger.prepared
        rows = copying.next_rows(room, may_dismiss and moves.requests[move.path].is_forced)
    except Immovable as refusal:
        state.stop_listening(copying)
        return encode_slice(Slice(str(refusal), False, 0, False, 0, b"", 0, b""))
    is_drained = copying.is_walked and not copying.changed
    is_final = is_drained and seal in group.ledger.prepared and is_quiet(group, shard)
    head = DATA_HEAD.pack(state.zxid, max(state.time_ms, state.host.time_ms))
    if restored_zxid := group.trust.restored_below(state.floor):
        head += restored_row(restored_zxid)
    top = hand_over.encode_top(state, move.path)
    status = (copying.is_walked, len(copying.changed), is_final, group.shards.version)
    data = head + b"".join(rows)
    return encode_slice(Slice("", *status, top, len(rows), data, state.gate.policy.version))


def is_quiet(group: Group, shard: Shard) -> bool:
    """Whether the transactions that were prepared in the shard before its seal are over."""
    return not any(shard.seals(path) for path in group.locks)


def _continued(state: State, group: Group, shard: Shard, asker: Owner, position: int) -> Export:
    copying: Export | None = None
    for listener in state.listeners:
        if isinstance(listener, Export):
            if listener.shard is shard and (listener.asker, listener.position) == (asker, position):
                copying = listener
            else:
                state.stop_listening(listener)
    if copying is None:
        if position:
            raise Refused(ErrorCode.BAD_VERSION)
        copying = Export(state, group, shard, asker)
        state.listen(copying)
    copying.position += 1
    return copying


def describe_class(active: ActiveClass) -> bytes:
    """What must be equal in both groups for an object to behave alike.

    Not the version, which counts switches: a group that was added later has seen fewer.
    """
    code = encode_buffer(active.name) + LONG.pack(active.shape) + LONG.pack(active.fingerprint)
    return code if active.behaviour == LATEST_BEHAVIOUR else code + LONG.pack(active.behaviour)


def _row(state: State, path: bytes, is_forced: bool) -> bytes:
    znode, record, more = state.znodes.get(path), b"", b""
    if isinstance(znode, ObjectZnode):
        instance = znode.instance
        if not instance.is_audited or instance.is_outdated:
            raise Immovable(f"the object {path.decode()} is being converted; try again afterwards")
        instance.base()  # only saving shows that it is lost, and then gives an earlier state
        if path in state.frozen or path in state.host.doubts or instance.is_lost:
            raise Immovable(f"the object {path.decode()} is being repaired; try again afterwards")
        more = describe_class(instance.active)
        if instance.is_stored:  # the other group may be at feature level 2
            znode.instance = instance.without_changes()
            record = encode_record(path, znode)
            znode.instance = instance
    elif isinstance(znode, Znode) and znode.ephemeral_owner > 0:
        owner = state.sessions[znode.ephemeral_owner]
        if not is_forced and not adoption.routes(owner):
            raise Immovable(
                f"{path.decode()} is an ephemeral znode of session 0x{owner.session_id:x}, whose "
                "client cannot follow it; close that client, or force the move (--force), which "
                f"ends that session and needs feature level {LEVEL_WITH_DISMISSALS}"
            )
        more = adoption.export_owner(owner)
    if znode is not None and not record:
        record = encode_record(path, znode)
    return encode_buffer(path) + encode_buffer(record) + encode_buffer(more)
