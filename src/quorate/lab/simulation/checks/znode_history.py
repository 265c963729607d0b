"""Every state that one group's tree has had, as the oracle for feeds and caches.

It reads the tree of whichever node applies a batch first, and learns from ``State.listen`` when to
look. It uses neither the ring nor the events of watches, from which the ring is filled.
"""

from bisect import bisect_right
from collections.abc import Callable
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final, NamedTuple

from quorate.client.values import Stat, Znode
from quorate.protocol.access import Policy
from quorate.protocol.merging_rows import HEAD as MERGING_HEAD
from quorate.protocol.shards import ShardMap, is_within
from quorate.protocol.zookeeper import STAT, Permission
from quorate.replication.state_machine import ApplyContext, StateMachine
from quorate.tree.changes import PathListener
from quorate.tree.state import State
from quorate.tree.store.znode import ObjectZnode, encode_stat

ANYONE, MEMBER, OPERATOR = "anyone", "member", "operator"
"""Who a client is: nobody in particular, a user that ACLs and grants name, or the superuser."""

_ZXID: Final = itemgetter(0)


def comparable(znode: Znode) -> Znode:
    """Without the fields that a feed does not keep up to date."""
    owner = int(znode.stat.is_ephemeral)
    stat = znode.stat._replace(cversion=0, pzxid=0, num_children=0, ephemeral_owner=owner)
    return Znode(znode.data, stat)


def _names(identity: str, who: str) -> bool:
    return identity.partition(":")[0] in (ANYONE, who)


class _Version(NamedTuple):
    znode: Znode
    readers: tuple[str, ...]
    is_object: bool


@dataclass(slots=True)
class Period:
    """Zxids at which the policy, the map and the floor of restores were certainly these."""

    first: int
    last: int
    floor: int
    policy: Policy
    shards: ShardMap | None


class ZnodeHistory:
    """The versions of each znode of one group.

    Attributes:
        zxid: the highest that any node has applied.
        acl_changes: the zxids at which a znode got other readers.
        ring_floor: the highest floor that any node's ring has had. It only excuses resets.
    """

    def __init__(self, group: int) -> None:
        self.group = group
        self.zxid = self.ring_floor = 0
        self.periods: list[Period] = []
        self.acl_changes: list[int] = []
        self._versions: dict[str, list[tuple[int, _Version | None]]] = {}
        self._zxids: set[int] = set()
        self._views: dict[tuple[int, str, str], dict[str, Znode]] = {}

    # ---- recording -----------------------------------------------------------------------------

    def record(self, state: State, apply: Callable[[], object]) -> None:
        """Let a node apply a batch, and note what it changes if no other node has done so."""
        if not self.periods or state.floor > self.zxid:  # the start, or a restore
            for path in [*state.znodes, *map(str.encode, self._versions)]:
                self._note(state, path, state.zxid)
            self._note_period(state)
        if state.zxid < self.zxid:
            apply()
            return
        touched: dict[bytes, int] = {}

        def on_touch(path: bytes) -> None:
            if path in touched:
                self._note(state, path, touched[path])
            touched[path] = state.zxid + 1

        state.listen(listener := PathListener(on_touch))
        apply()
        state.stop_listening(listener)
        for path, zxid in touched.items():
            self._note(state, path, zxid)
        if state.zxid > self.zxid:
            self._note_period(state)

    def _note(self, state: State, path: bytes, zxid: int) -> None:
        """A later note replaces one for the same zxid, which a multi may have undone."""
        versions, new = self._versions.setdefault(path.decode(), [(-1, None)]), _read(state, path)
        if new == (old := versions[-1][1]):
            return
        if new and old and new.znode.stat.aversion > old.znode.stat.aversion:
            self.acl_changes += [zxid] * (new.readers != old.readers)
        elif new and new.is_object and new.znode.stat.mzxid == zxid - 1:
            zxid -= 1  # a call takes its zxid before it changes anything
        while versions[-1][0] >= zxid:
            versions.pop()
        versions.append((zxid, new))
        self._zxids.add(zxid)

    def _note_period(self, state: State) -> None:
        self.zxid, shards = state.zxid, state.group.shards if state.group else None
        new = Period(self.zxid, self.zxid, state.floor, state.gate.policy, shards)
        if self.periods and _versions_in(self.periods[-1]) == _versions_in(new):
            self.periods[-1].last = self.zxid
        else:
            self.periods.append(new)

    # ---- asking --------------------------------------------------------------------------------

    def awaits_founding(self) -> bool:
        """Whether the tree has had no transaction as a group."""
        return not self.periods or self.periods[-1].shards is None

    def versions_of(self, path: str, after: int) -> list[Znode | None]:
        """What a znode has been since this zxid, in order."""
        versions = self._versions.get(path, [])
        return [it and it.znode for zxid, it in versions if zxid > after]

    def view(self, zxid: int, top: str, who: str) -> dict[str, Znode]:
        """What the ACLs let a client find from ``top`` down, parents first; do not modify it."""
        if (key := (zxid, top, who)) not in self._views:
            view, parents = self._views.setdefault(key, {}), set[str]()
            for path, versions in sorted(self._versions.items()):
                parent, _, name = path.rpartition("/")
                if path == top or (parent in parents and name not in ("zookeeper", "__caches__")):
                    it = versions[bisect_right(versions, zxid, key=_ZXID) - 1][1]
                    if it and (who == OPERATOR or any(_names(each, who) for each in it.readers)):
                        view[path] = it.znode
                        parents.update(() if it.is_object else (path.rstrip("/"),))
        return self._views[key]

    def changes(
        self, after: int, last: int, top: str, who: str
    ) -> dict[int, dict[str, Znode | None]]:
        """What each transaction in this range has changed in a client's view, by zxid."""
        found, old = {}, self.view(after, top, who)
        for zxid in sorted(each for each in self._zxids if after < each <= last):
            if (new := self.view(zxid, top, who)) != old:
                found[zxid] = {it: new.get(it) for it in old | new if new.get(it) != old.get(it)}
            old = new
        return found

    def periods_in(self, first: int, last: int) -> list[Period]:
        """Those that have any of these zxids."""
        return [each for each in self.periods if each.first <= last and first <= each.last]

    def serves(self, period: Period, top: str, who: str) -> bool:
        """Whether the group owns this whole subtree, and the client has a grant for it."""
        path, policy = top.encode(), period.policy
        if period.shards is not None and period.shards.groups_within(path) != [self.group]:
            return False
        is_granted = any(_names(it.id, who) and is_within(path, it.path) for it in policy.grants)
        return is_granted or who == OPERATOR or not policy.is_enabled


class RecordedStateMachine:
    """A node's state machine, whose batches a history records."""

    def __init__(self, inner: StateMachine, state: State, history: ZnodeHistory) -> None:
        self._inner, self._state, self._history = inner, state, history
        self.snapshot, self.restore, self.digest = inner.snapshot, inner.restore, inner.digest

    def apply(self, payload: bytes, context: ApplyContext) -> Any:
        self._history.record(self._state, lambda: self._inner.apply(payload, context))


class RecordedGap:
    """The same for the end of a restore's wait, which deletes ephemerals outside any batch."""

    def __init__(self, inner: Any, state: State, history: ZnodeHistory) -> None:
        self._inner, self._state, self._history = inner, state, history

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    def end_old_sessions(self) -> None:
        self._history.record(self._state, self._inner.end_old_sessions)


def _versions_in(period: Period) -> tuple[int, int, int]:
    return period.floor, period.policy.version, period.shards.version if period.shards else -1


def _read(state: State, path: bytes) -> _Version | None:
    if (znode := state.znodes.shown(path)) is None:
        return None
    data, stat = znode.data or b"", Stat(*STAT.unpack(encode_stat(znode)))
    if is_object := isinstance(znode, ObjectZnode):
        data, stat = b"", stat._replace(data_length=0)
    elif data.startswith(MERGING_HEAD):
        data = b""
    readers = tuple(each.id for each in znode.acl.entries if each.permissions & Permission.READ)
    return _Version(comparable(Znode(data, stat)), readers, is_object)
