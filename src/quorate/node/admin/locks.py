"""``/locks``: the holders and waiters of each lock, semaphore and election in this node's tree.

Recipes are ordinary znodes, so they are recognised by their names, and the first contenders in a
queue count as its holders. An election is an exclusive lock whose holder leads.

Invariant: the work per request is bounded; ``truncated`` says that something was left out.
"""

import re
from itertools import chain, islice
from typing import Any

from quorate.protocol.recipe_layout import EXCLUSIVE, SHARED, Place, queue
from quorate.tree.store.znode import Znode, is_public
from quorate.tree.tree import Tree

EPHEMERALS_MAX = 50_000
CHILDREN_MAX = 5_000
LOCKS_MAX = 100
LISTED_MAX = 10
_NOTE_BYTES_MAX = 80
_SEEMS = re.compile(rb"(?:lock__|lock-|latch-|__READ__|__WRIT__)-?[0-9]{9}").search
PARTITION_LOCK = re.compile(rb"(?s)(.*/actors/[^/]+)/[0-9]+/lock").fullmatch


def list_locks(tree: Tree, *, shows_notes: bool) -> dict[str, Any]:
    """The locks by path. With ``shows_notes``, notes that every client may read are included."""
    parents, has_more = contended_paths(tree)
    # One class of actors has enough locks to crowd out all others; ``actors.py`` shows them.
    parents = {path for path in parents if not PARTITION_LOCK(path)}
    is_truncated = has_more or len(parents) > LOCKS_MAX
    locks, budget = [], CHILDREN_MAX
    for parent in sorted(parents)[:LOCKS_MAX]:
        children = tree.znodes[parent or b"/"].children or ()
        if len(children) > budget:
            is_truncated = True
            continue
        budget -= len(children)
        names = {child[len(parent) + 1 :].decode(errors="replace"): child for child in children}
        if places := queue(names, EXCLUSIVE, SHARED):
            locks.append(_lock(tree, parent.decode(errors="replace"), places, names, shows_notes))
    return {"locks": locks, "truncated": is_truncated}


def contended_paths(tree: Tree) -> tuple[set[bytes], bool]:
    """Paths that seem to have contenders, the root's being empty; and whether there may be more."""
    ephemerals = chain.from_iterable(session.ephemerals for session in tree.sessions.values())
    parents = {
        path.rpartition(b"/")[0] for path in islice(ephemerals, EPHEMERALS_MAX) if _SEEMS(path)
    }
    return parents, any(ephemerals)


def _lock(
    tree: Tree, path: str, places: list[Place], names: dict[str, bytes], shows_notes: bool
) -> dict[str, Any]:
    holders: list[tuple[Place, Znode]] = []
    waiters: list[tuple[Place, Znode]] = []
    ahead = exclusive_ahead = delay_ms = 0
    for place in places:
        znode = tree.znodes[names[place.name]]
        if place.delay_ms and place.name.rpartition(".")[0] not in names:  # its holder died
            delay_ms = max(delay_ms, place.delay_ms)
        elif znode.ephemeral_owner in tree.sessions:
            blockers = exclusive_ahead if place.label == SHARED else ahead
            (holders if blockers < place.count_max else waiters).append((place, znode))
        else:
            continue
        ahead += 1
        exclusive_ahead += place.label == EXCLUSIVE
    return {
        "path": path or "/",
        "permits": places[0].count_max,
        "delay_ms": delay_ms,
        "holder_count": len(holders),
        "waiter_count": len(waiters),
        "holders": [_contender(tree, *each, shows_notes) for each in holders[:LISTED_MAX]],
        "waiters": [_contender(tree, *each, shows_notes) for each in waiters[:LISTED_MAX]],
    }


def _contender(tree: Tree, place: Place, znode: Znode, shows_notes: bool) -> dict[str, Any]:
    session = tree.sessions[znode.ephemeral_owner]
    note = (znode.data or b"")[:_NOTE_BYTES_MAX].decode(errors="replace")
    return {
        "session": f"{session.session_id:#x}",
        "node": session.owner.node,
        "address": dict(session.identities).get("ip", ""),
        "note": note if shows_notes and is_public(znode) else None,
        "shared": place.label == SHARED,
        "fence": znode.czxid,
        "queued_ms": znode.ctime,
    }
