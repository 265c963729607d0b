"""Znodes that a group has and does not own (``moves.py``): making, hiding and sweeping them.

Nothing here fires a watch or changes a parent's counters. A sweep names its paths, because nodes
may walk a tree in different orders.
"""

from collections.abc import Callable, Iterator
from typing import Final

from quorate.protocol.jute import Reader
from quorate.protocol.moves import Sweep, encode_sweep, read_sweep
from quorate.protocol.shards import is_within, range_of
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree.access.acl import OPEN_ACL
from quorate.tree.groups import adoption
from quorate.tree.groups.group import Group, require_supervisor
from quorate.tree.groups.listings import all_names
from quorate.tree.limits.footprint import footprint_bytes
from quorate.tree.objects import znodes as objects
from quorate.tree.paths import parent_of
from quorate.tree.refused import Refused
from quorate.tree.reply_cache import ReplyCache
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State, Transaction
from quorate.tree.store.table import Table
from quorate.tree.store.znode import ObjectZnode, Stored, Znode

SLICE_BYTES_MAX: Final = 1 << 20
VISIT_BYTES: Final = 32
"""What a path counts towards a slice at least, so that passing over many is no long step."""

# ---- changing the tree ---------------------------------------------------------------------------


def add(state: State, path: bytes, znode: Stored) -> None:
    """Add a znode whose parent exists."""
    parent = state.find(parent_of(path))
    assert parent is not None
    state.touch(parent_of(path), parent)
    state.add_znode(path, znode, parent)


def replace(state: State, path: bytes, new: Znode) -> None:
    """Put ``new`` in the place of a znode, with that one's children."""
    old = state.find(path)
    assert old is not None
    state.touch(path, old)
    if state.capture is not None:
        # It tells by the czxid whether a parent is older than itself, and the czxid changes here.
        state.capture.keep_children(path, old)
        state.capture.keep_children(path, new)
    if state.quotas is not None:  # a deleted quota may still be counted, for when it is set again
        state.quotas.replace(state, path, old, new.data, is_undo=True)
    if state.policy_quotas is not None:
        state.policy_quotas.count(path, old, -1)
        state.policy_quotas.count(path, new, 1)
    if isinstance(old, ObjectZnode) != isinstance(new, ObjectZnode):
        state.note_children(old)
    new.children, new.folded = old.children, old.folded
    state.znodes.loose[path] = new
    state.size_bytes += footprint_bytes(path, new) - footprint_bytes(path, old)
    state.drop_container(path)
    if old.ephemeral_owner > 0:
        state.sessions[old.ephemeral_owner].disown(path)
    elif state.objects.pop(path, None) is not None:
        state.drop_guess(path)
        state.replaced[path] = None
    if new.ephemeral_owner > 0:
        state.sessions[new.ephemeral_owner].own(path)
    elif isinstance(new, ObjectZnode):
        state.objects[path], state.replaced[path] = new, None
    elif new.ephemeral_owner:
        state.add_container(path, new.ephemeral_owner)
    state.update_accounting()


def keep_own_part(new: Znode, old: Znode) -> None:
    """Each group has a spread path's ACL, and counts its own children there."""
    new.acl, new.aversion = old.acl, old.aversion
    new.pzxid, new.cversion, new.sequence = old.pzxid, old.cversion, old.sequence


def blank(state: State, group: Group, txn: Transaction, path: bytes) -> None:
    """Make the znode at ``path`` an empty one, whatever is there."""
    old, new = state.znodes.shown(path), Znode(b"", OPEN_ACL, txn.zxid, txn.time_ms, 0)
    if old is None:
        add(state, path, new)
        return
    if path in group.shards.spread:
        keep_own_part(new, old)
    replace(state, path, new)


def prune(state: State, group: Group, path: bytes) -> None:
    """Remove a stray without children, and the strays above it that have no others."""
    while path not in group.shells and not group.owns(path):
        if path not in state.znodes or state.children_of(path):
            return
        state.drop_znode(path)
        path = parent_of(path)


def publish(state: State) -> None:
    """End a transaction that may have added, replaced or removed objects."""
    objects.thaw(state)
    objects.publish(state)


def give_up_import(state: State, group: Group, txn: Transaction) -> None:
    """Have what is staged swept, if there is any."""
    moves, shard = group.moves, group.moves.incoming
    if shard is not None:
        end_import(state, group)
        moves.add_sweep(shard.top)
        group.note_moves()
        for shell in group.shells:
            if shard.has(shell):
                blank(state, group, txn, shell)


def end_import(state: State, group: Group) -> None:
    """Accept no further slice, and start the timeouts of the adopted sessions."""
    moves = group.moves
    assert moves.incoming is not None
    adoption.release_owners(state, group, moves.incoming.move.number)
    moves.incoming, moves.pieces = None, []


# ---- looking at the tree -------------------------------------------------------------------------


def walk(
    znodes: Table, top: bytes, is_wanted: Callable[[bytes], bool], *, children_first: bool
) -> Iterator[bytes]:
    """The top and the wanted paths below it, siblings in order; an empty one for each other.

    The tree may change meanwhile. A znode that exists throughout is found.
    """
    stack = [(b"", iter([top[1:]]))]
    while stack:
        parent, names = stack[-1]
        name = next(names, None)
        if name is None:
            stack.pop()
            yield parent if children_first else b""
            continue
        path = parent + b"/" + name
        znode = znodes.loose.get(path)
        if path != top and not is_wanted(path):
            yield b""
        elif isinstance(znode, Znode) and znode.children:
            stack.append((path, all_names(znodes, znode)))
            yield b"" if children_first else path
        else:
            yield path


def count_listed(state: State, group: Group, path: bytes, znode: Znode) -> int:
    """How many children of a spread path this group lists.

    With strays among them they are counted once. From then on the counters show what clients do.
    """
    moves, owners = group.moves, group.shards.spread[path]
    net_creates = 2 * znode.sequence - znode.cversion
    if path not in moves.listed:
        count = len(znode.children or ()) - len(group.unlisted.get(path, []))
        is_staging = moves.incoming is not None and is_within(moves.incoming.top, path)
        if is_staging or moves.is_sweeping(path):
            names = all_names(state.znodes, znode)
            count = len([name for name in names if owners[range_of(name)] == group.number])
        if not group.is_moving:
            return count
        moves.listed[path] = count - net_creates
    return (moves.listed[path] + net_creates) % (1 << 32)


def count_owned(state: State, group: Group, top: bytes) -> int:
    """How many descendants of a znode this group owns, by asking the map for each."""
    count, parents = 0, [top]
    while parents:
        for path in state.children_of(parents.pop()):
            is_owned = group.owns(path)
            count += int(is_owned)
            if is_owned or path in group.shells:
                parents.append(path)
    return count


# ---- sweeping ------------------------------------------------------------------------------------


def find(state: State, group: Group, session: Session, reader: Reader) -> bytes:
    """Answer ``strays``: the next paths of the oldest sweep."""
    require_supervisor(session)
    moves, position, room = group.moves, reader.int64(), min(reader.int32(), SLICE_BYTES_MAX)
    if not moves.sweeps:
        return encode_sweep(Sweep(0, True, []))
    serial, top = next(iter(moves.sweeps.items()))
    if not position:
        rest = walk(state.znodes, top, lambda path: not group.owns(path), children_first=True)
    elif moves.walk is not None and moves.walk[1] == (session.owner, serial, position):
        rest = moves.walk[0]
    else:
        raise Refused(ErrorCode.BAD_VERSION)
    moves.walk = (rest, (session.owner, serial, position + 1))
    paths: list[bytes] = []
    for path in rest:
        if path:
            paths.append(path)
        room -= VISIT_BYTES + len(path)
        if room <= 0:
            return encode_sweep(Sweep(serial, False, paths))
    return encode_sweep(Sweep(serial, True, paths))


def sweep(state: State, group: Group, txn: Transaction, reader: Reader) -> tuple[bool, bytes]:
    """Remove the strays that ``find`` has named, and give up an import whose mover is gone."""
    require_supervisor(txn.session)
    moves, (serial, is_last, paths) = group.moves, read_sweep(reader)
    top = moves.sweeps.get(serial)
    if top is not None:
        for path in paths:
            if is_within(path, top):
                prune(state, group, path)
        if is_last:
            above = top
            while above not in state.znodes:  # nothing was staged but the ancestors
                above = parent_of(above)
            prune(state, group, above)
            del moves.sweeps[serial]
            moves.walk = None
            state.replies = ReplyCache()  # it may have a Stat that counts strays
            group.note_moves()
    if moves.is_abandoned(state.time_ms):
        give_up_import(state, group, txn)
    publish(state)
    return True, b""
