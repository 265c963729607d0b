"""Makes a group's tree fit any other map, after a loss; a hand-over changes only one shard.

What the group no longer owns is swept. What it gains has no data: a path exists only if the map
needs it, and then has the nearest ACL that some group still knows.
"""

from typing import TypeAlias

from quorate.errors import RemoteProtocolError
from quorate.protocol.jute import Reader
from quorate.protocol.reconciling import Acls, Doubt, Loss
from quorate.protocol.shards import RANGES, ShardMap, changes_between, is_within
from quorate.tree.access.acl import OPEN_ACL, Acl, Entry, read_acl
from quorate.tree.groups import strays
from quorate.tree.groups.group import Group
from quorate.tree.paths import ROOT, parent_of
from quorate.tree.reply_cache import ReplyCache
from quorate.tree.state import State, Transaction
from quorate.tree.writes import remove

ParsedAcls: TypeAlias = dict[bytes, tuple[int, tuple[Entry, ...]]]


def _frame_of(shards: ShardMap) -> list[bytes]:
    """The placed and spread paths and their ancestors, parents first. A pin may be void."""
    paths = {ROOT}
    for top in [*shards.placed, *shards.spread]:
        path = top if shards.is_shared(top) else ROOT
        while path not in paths:
            paths.add(path)
            path = parent_of(path)
    return sorted(paths)


def known_acls(state: State, group: Group) -> Acls:
    """The ACLs that another group may need for the paths that it gains."""
    acls: Acls = {}
    for path in _frame_of(group.shards):
        znode = state.znodes.shown(path)
        if znode is not None and (group.owns(path) or path in group.shards.spread):
            acls[path] = (znode.aversion, znode.acl.wire)
    return acls


def parse_acls(acls: Acls) -> ParsedAcls:
    """Decode them; raises ``RemoteProtocolError`` if one is malformed."""
    parsed: ParsedAcls = {}
    for path, (aversion, wire) in acls.items():
        entries = read_acl(Reader(wire))
        if not entries:
            raise RemoteProtocolError("a reconciliation has a path without an ACL")
        parsed[path] = (aversion, entries)
    return parsed


def affected_shards(group: Group, new: ShardMap, date_ms: int) -> list[Loss]:
    """The shards that this group gains without their data, or has only as of an earlier time."""
    old, own = group.shards, group.number
    is_emptied = group.trust.doubt in (Doubt.NEW, Doubt.BEHIND, Doubt.LOST) and not old.version
    texts: list[str] = []
    for top in sorted({ROOT, *old.placed, *new.placed}):
        if new.owner_of(top) == own and (is_emptied or old.owner_of(top) != own):
            texts.append(f"{top.decode()}: its data is lost, with its ACLs")
        elif new.owner_of(top) == own and group.trust.doubt:
            texts.append(f"{top.decode()}: the latest writes in group {own} may be lost")
    for path in sorted({*old.spread, *new.spread}):
        before, after = old.owners_of_ranges(path), new.owners_of_ranges(path)
        owned = [number for number in range(RANGES) if after[number] == own]
        gained = len([number for number in owned if is_emptied or before[number] != own])
        where = f"of {RANGES} ranges, now in group {own},"
        if gained:
            texts.append(f"{path.decode()}: the children in {gained} {where} are lost")
        if group.trust.doubt and (kept := len(owned) - gained):
            texts.append(f"{path.decode()}: the latest writes in {kept} {where} may be lost")
    return [Loss(date_ms, text, []) for text in texts]


def remap(state: State, group: Group, txn: Transaction, new: ShardMap, acls: ParsedAcls) -> None:
    """Adopt this map. The tree must have no strays."""
    old, old_shells, frame = group.shards, group.shells, _frame_of(new)
    group.adopt(new)
    for path in frame:
        if path in group.shells or group.owns(path):
            _provide(state, group, txn, path, path in old_shells, acls)
            if path in new.spread:
                _copy_acl(state, group, txn, path, acls, is_new=path not in old.spread)
    gained = [path for path in sorted(set(old_shells) - set(frame)) if group.owns(path)]
    for path in gained:
        _provide(state, group, txn, path, True, acls)
    for path in reversed(gained):
        if not state.children_of(path):
            state.find(parent_of(path))
            remove(state, txn.watches, txn.zxid, path, state.znodes[path])
    for path in reversed(list(old_shells)):
        strays.prune(state, group, path)
    given = {top for top, source, _ in changes_between(old, new) if source == group.number}
    for top in sorted(given):
        if (znode := state.znodes.shown(top)) is not None:
            group.moves.add_sweep(top)
            txn.watches.fire_moved(top, txn.zxid, znode.acl, group.owns)
    state.replies = ReplyCache()
    state.views.drop_all()  # they have the old owners
    if (ring := txn.watches.ring) is not None:
        ring.clear(txn.zxid)
    strays.publish(state)
    group.note_moves()


def _provide(
    state: State, group: Group, txn: Transaction, path: bytes, was_shell: bool, acls: ParsedAcls
) -> None:
    """Make sure of a znode that the map needs here."""
    old, is_shell = state.znodes.shown(path), path in group.shells
    # In an outdated tree, the path may still be a znode that can have no children, or may vanish.
    is_unfit = old is None or old.ephemeral_owner > 0 or path in state.objects
    is_new = (
        is_unfit
        or is_shell != was_shell
        or (path in state.containers and group.shards.is_shared(path))
    )
    if not is_new:
        return
    strays.blank(state, group, txn, path)
    if not is_shell and path not in group.shards.spread:
        znode = state.find(path)
        assert znode is not None
        state.touch(path, znode)
        state.give_acl(path, znode, _acl_for(state, group, path, acls))
        if any(is_within(top, path) for top in group.borders):
            text = f"{path.decode()}: it is created again, empty; check its ACL"
            group.trust.note([Loss(txn.time_ms, text, [])])


def _acl_for(state: State, group: Group, path: bytes, acls: ParsedAcls) -> Acl:
    """That of the nearest ancestor; if that is open, all that the surviving shards below grant."""
    if path in acls:
        return state.acls.find(acls[path][1])
    above = parent_of(path)
    while above != ROOT and above not in acls and not group.owns(above):
        above = parent_of(above)
    ancestor = state.znodes.shown(above)
    assert ancestor is not None
    is_told = above in acls and not group.owns(above)
    acl = state.acls.find(acls[above][1]) if is_told else ancestor.acl
    below = [entry for each in sorted(acls) if is_within(each, path) for entry in acls[each][1]]
    if below and acl.wire == OPEN_ACL.wire:
        return state.acls.find(tuple(dict.fromkeys(below)))
    return acl


def _copy_acl(
    state: State, group: Group, txn: Transaction, path: bytes, acls: ParsedAcls, *, is_new: bool
) -> None:
    """Give this group's copy of a spread path the ACL that all copies are to have."""
    znode = state.find(path)
    assert znode is not None
    if path not in group.locks:
        state.touch(path, znode)
        znode.pzxid = txn.zxid  # so that no earlier listing is validated
        if path in acls and (is_new or group.trust.doubt or acls[path][0] > znode.aversion):
            state.give_acl(path, znode, state.acls.find(acls[path][1]))
            znode.aversion = acls[path][0]
