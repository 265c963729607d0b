"""``/actors``: the classes of actors in this node's tree; in a group, with its own partitions.

Classes are found like jobs: through their workers' locks or by the search, and then remembered.
Only names, counts and the notes of locks are read, so no key, argument or secret can be shown.

Invariant: the work per request is bounded; ``truncated`` says that something may be left out.
"""

from dataclasses import asdict
from itertools import islice
from typing import Any

from quorate.node.admin.locks import PARTITION_LOCK, contended_paths
from quorate.node.admin.search import is_actor_class, small_directories
from quorate.protocol.actor_layout import ROOT
from quorate.protocol.actor_status import ClassStatus
from quorate.protocol.recipe_layout import EXCLUSIVE, queue
from quorate.tree.store.znode import is_public
from quorate.tree.tree import Tree

CLASSES_MAX = 30
PARTITIONS_MAX = 2_000
ALARMS_MAX = 5_000
_CONTENDERS_MAX = 10
_NOTE_BYTES_MAX = 80
_COUNTS = ("records", "waiting", "failed", "late", "late_ms")


class ActorList:
    """The classes of one tree. With ``shows_data``, what every client may read is shown."""

    def __init__(self, tree: Tree, *, shows_data: bool) -> None:
        self._tree, self._shows_data = tree, shows_data
        self._known: list[bytes] = []

    def answer(self, now_ms: int) -> dict[str, Any]:
        """The classes by path."""
        tree = self._tree
        locks = filter(None, map(PARTITION_LOCK, contended_paths(tree)[0]))
        candidates = {*self._known, *small_directories(tree)[0], *(lock[1] for lock in locks)}
        candidates.update(self._children(ROOT.encode(), 10 * CLASSES_MAX))
        found = sorted(path for path in candidates if is_actor_class(tree, path))
        self._known = found[:CLASSES_MAX]
        classes, budget = [], PARTITIONS_MAX
        for path in self._known:
            if (size := self._size(path)) <= budget:
                budget -= size
                classes.append(self._describe(path, ALARMS_MAX // len(self._known) // size, now_ms))
        return {"classes": classes, "truncated": len(classes) < len(found)}

    def _describe(self, path: bytes, alarms_max: int, now_ms: int) -> dict[str, Any]:
        znodes, group = self._tree.znodes, self._tree.state.group
        status = ClassStatus(_name(path))
        is_shown, has_more_alarms = self._shows_data, False
        for top in self._children(path, PARTITIONS_MAX):
            number = top.rpartition(b"/")[2]
            if not number.isdigit() or len(number) > 4 or (group and not group.owns(top)):
                continue
            status.add_partition(int(number), self._holder(top + b"/lock"))
            *counted, alarms = (top + it for it in (b"/state", b"/inbox", b"/failed", b"/alarms"))
            is_shown &= all(map(is_public, filter(None, map(znodes.get, (*counted, alarms)))))
            status.add_folders(*map(self._size, counted))
            status.add_alarms(map(_name, self._children(alarms, alarms_max)), now_ms)
            has_more_alarms |= self._size(alarms) > alarms_max
        status.unheld.sort()
        more = {"path": path.decode(errors="replace"), "may_be_later": has_more_alarms and is_shown}
        return asdict(status) | more | ({} if is_shown else dict.fromkeys(_COUNTS))

    def _holder(self, lock: bytes) -> str | None:
        names = {_name(child): child for child in self._children(lock, _CONTENDERS_MAX)}
        for place in queue(names, EXCLUSIVE):
            znode = self._tree.znodes[names[place.name]]
            if znode.ephemeral_owner in self._tree.sessions:
                note = znode.data if self._shows_data and is_public(znode) else None
                address = (note or b"")[:_NOTE_BYTES_MAX].decode(errors="replace")
                return address or f"session {znode.ephemeral_owner:#x}"
        return None

    def _size(self, path: bytes) -> int:
        znode = self._tree.znodes.get(path)
        return len(znode.children or ()) if znode else 0

    def _children(self, path: bytes, count_max: int) -> list[bytes]:
        """The oldest ones."""
        znode = self._tree.znodes.get(path)
        return list(islice(znode.children or (), count_max)) if znode else []


def _name(path: bytes) -> str:
    return path.rpartition(b"/")[2].decode(errors="replace")
