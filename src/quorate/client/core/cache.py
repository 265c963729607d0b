"""A consistent cache of one znode (Chubby §2.7), made of a shared lock.

A cache keeps its copy under a shared hold. A writer queues for the same lock exclusively, touches
the znode of each such hold to recall it, and writes under its own. So a cache watches only its own
znode, and caches that come and go do not wake each other.

The locks are below one path outside every chroot. Beside or below the cached znode they would need
a parent and the right to create there, and would show in listings. In groups, the lock and the
znode may have different owners, so each has a participant of its own.

Invariants:
    * a copy is kept only if its hold was granted before the sync that precedes its read
    * a copy is served only while that same hold's lease lasts
    * a caller gets such a copy, or the answer to a sync and a read that began after its call
    * a copy is served for at most a session timeout after the service last showed it unchanged
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from hashlib import sha256
from typing import Any, Final, NamedTuple, TypeAlias

from quorate.client.core import requests
from quorate.client.core.contender import ContenderCore
from quorate.client.core.participant import (
    PARENT,
    REFUSED_RETRY_MS,
    RETRY_MS,
    Participant,
    Stage,
    Steps,
    ask,
    value_of,
)
from quorate.client.errors import BadVersion, NodeExists, NoNode, Withheld
from quorate.client.values import OPEN_ACL, PARENT_ACL, AclEntry, EventKind, Stat, Znode, inherited
from quorate.errors import QuorateError
from quorate.protocol.recipe_layout import SHARED, Place, queue
from quorate.protocol.zookeeper import Permission

Enter: TypeAlias = Callable[[Participant], None]
"""Starts a participant in the session that serves its path."""

LOCKS: Final = "/__caches__"

GRANT_WAIT_MS: Final = 500
"""How long a read waits for an unblocked shared hold; a read-only service never grants one."""

_RECALLABLE: Final = (AclEntry(Permission.READ | Permission.WRITE, "world", "anyone"),)


def lock_of(wire_path: bytes) -> str:
    """The path of a cached znode's lock; a hash, because an ACL may hide the znode's name."""
    return f"{LOCKS}/{sha256(wire_path).hexdigest()[:32]}"


class _AclLookup(Participant):
    """Reads the ACL of ``LOCKS`` for a contender, whose own group may not own that path."""

    def __init__(self, contender: Participant) -> None:
        super().__init__(LOCKS, "")
        self.answer: Any = None
        self._contender = contender

    def run(self) -> Steps[None]:
        return self._take_part()

    def _take_part(self) -> Steps[None]:
        (self.answer,) = yield [requests.get_acl(*self._at())]
        _wake(self._contender)


class _Contender(ContenderCore):
    """A contender for the lock of a cached znode. The lock has the ACL of ``LOCKS``."""

    def __init__(self, wire_path: bytes, note: bytes, enter: Enter, *, shared: bool) -> None:
        super().__init__(lock_of(wire_path), note=note, acl=_RECALLABLE, shared=shared)
        self._enter = enter

    def _create_parents(self) -> Steps[None]:
        self._enter(lookup := _AclLookup(self))
        while lookup.answer is None:
            if self.wants_out:
                return
            yield None
        if isinstance(lookup.answer, NoNode):  # ``_create`` then calls this method again
            part = requests.create_part(lookup.wire_parent, b"", OPEN_ACL)
            with suppress(NodeExists):
                yield from ask(requests.create(part, lookup.wire_parent, LOCKS))
        else:
            self._acl = inherited(PARENT_ACL, value_of(lookup.answer).entries, LOCKS)
            yield from super()._create_parents()


class Writer(_Contender):
    """The exclusive lock for writing a cached znode, granted once all caches drop their copies.

    Attributes:
        blocker: the znode data that identifies a cache for which it waits, if any.
    """

    def __init__(self, wire_path: bytes, note: bytes, enter: Enter) -> None:
        super().__init__(wire_path, note, enter, shared=False)
        self.blocker = b""
        self._notes: dict[str, bytes] = {}

    def _wait_for_turn(self) -> Steps[bool]:
        names = self._first_listing or (yield from self._list())
        yield from self._invalidate([place.name for place in queue(names, SHARED)])
        self._first_listing = names
        return (yield from super()._wait_for_turn())

    def _invalidate(self, names: list[str]) -> Steps[None]:
        znodes = yield from self._read([requests.get(*self._at(name)) for name in names])
        found = {name: znode for name, znode in zip(names, znodes, strict=True) if znode}
        self._notes = {name: znode.data for name, znode in found.items()}
        answers = yield [
            requests.set_data(*self._at(name), znode.data, 0)
            for name, znode in found.items()
            if not znode.version
        ]
        for answer in answers:
            if not isinstance(answer, (NoNode, BadVersion)):
                value_of(answer)

    def _wait_for_one_of(self, places: list[Place]) -> Steps[None]:
        self.blocker = self._notes.get(places[-1].name, b"")
        return super()._wait_for_one_of(places)


class Reader(_Contender):
    """A cache's shared lock, which it releases when a writer modifies the hold's znode."""

    def __init__(self, cache: CacheCore, note: bytes, enter: Enter, now_ms: int) -> None:
        super().__init__(cache.wire_parent, note, enter, shared=True)
        self.entered_ms = now_ms
        self._cache = cache

    def lose(self, reason: str) -> None:  # noqa: ARG002
        """Release the lock at once, since no work runs under a cache's hold."""
        self.leave()
        _wake(self)

    def _set_stage(self, stage: Stage) -> None:
        super()._set_stage(stage)
        _wake(self._cache)

    def _listing_for_create(self) -> requests.Request[list[str]]:
        return requests.children(*self._at())

    def _wait_for_one_of(self, places: list[Place]) -> Steps[None]:
        _wake(self._cache)
        return super()._wait_for_one_of(places)

    def _wait_for_old_holders(self, error: Withheld) -> Steps[None]:
        _wake(self._cache)
        return super()._wait_for_old_holders(error)

    def _while_it_exists(self) -> Steps[None]:
        while self._is_present:
            (stat,) = yield from self._stats([self._name], watch=True)
            if stat is None or stat.version:
                break
            yield None
        self.leave()


class Copy(NamedTuple):
    """A cached znode, the hold it was read under, and its expiry. Immutable, for other threads."""

    znode: Znode | None
    reader: Reader
    until_ms: int

    def is_valid(self, now_ms: int) -> bool:
        """Whether the copy may be served: it has not expired, and its hold's lease lasts."""
        return now_ms < self.until_ms and self.reader.is_sure(now_ms)


class CacheCore(Participant):
    """Fetches a cached znode for callers that have found no valid copy, and keeps it current.

    Attributes:
        copy: the latest copy, unless it is known to be outdated.
        reader: its latest contender for the shared lock.
        answer: the znode or error for the callers with a ticket up to ``answered``.
    """

    def __init__(self, path: str, *, root: str = "", note: bytes = b"") -> None:
        super().__init__(path, "", root=root, note=note)
        self.copy: Copy | None = None
        self.reader: Reader | None = None
        self.answer: Znode | QuorateError | None = None
        self.answered = self._asked = 0

    def want(self, enter: Enter, now_ms: int) -> int:
        """Ask for the znode; return a ticket for ``answered``. The caller must wake the cache."""
        if self.stage is Stage.WAITING and self._needs_reader(now_ms):
            self.reader = Reader(self, self._note, enter, now_ms)
            enter(self.reader)
        self._asked += 1
        return self._asked

    def _needs_reader(self, now_ms: int) -> bool:
        reader = self.reader
        if reader is None or reader.error is None:
            return reader is None or reader.wants_out
        return reader.stage is Stage.OUT and now_ms >= reader.entered_ms + REFUSED_RETRY_MS

    def leave(self) -> None:
        """Close the cache and release its shared lock, which invalidates the copy."""
        super().leave()
        if self.reader is not None:
            self.reader.lose("the cache was closed")

    def on_event(self, kind: EventKind, name: str) -> None:  # noqa: ARG002
        """Drop the copy at any watch event, since a writer may have ignored the lock."""
        self.copy = None

    def run(self) -> Steps[None]:
        """Serve callers until the cache is closed, then remove its watch."""
        while not self.wants_out:
            yield from self._take_part()
        self._unwatch(keep=())
        self.scheduler.one_shots.unwatch(self.wire_parent)
        self._set_stage(Stage.OUT)

    def _take_part(self) -> Steps[None]:
        ticket, copy = self._asked, self.copy
        if copy is not None and not copy.is_valid(self.core.now_ms):
            self.copy = None
        elif ticket > self.answered:
            try:
                self._reply(ticket, copy.znode if copy else (yield from self._fetch()))
            except QuorateError as error:
                self._reply(ticket, error)
        elif copy is None:
            yield None
        else:
            yield from self._revalidate(copy)

    def _reply(self, ticket: int, answer: Znode | QuorateError | None) -> None:
        self.answer, self.answered = answer, ticket
        self.scheduler.report(self)

    def _fetch(self) -> Steps[Znode | None]:
        reader = self.reader
        assert reader is not None
        due_ms = reader.entered_ms + GRANT_WAIT_MS
        while (
            reader.stage is Stage.WAITING and not reader.was_blocked and self.core.now_ms < due_ms
        ):
            yield due_ms
        may_keep = self._may_keep(reader)
        until_ms = self.core.now_ms + self.core.session.timeout_ms
        while True:
            yield from self._sync()
            watching = requests.exists(*self._at())  # a get leaves no watch on a missing znode
            self._watch(PARENT, watching)
            reads: list[requests.Request[Any]] = [watching, requests.get(*self._at())]
            znode: Znode | None = (yield from self._read(reads))[1]
            layout = self.core.layout
            if znode or layout is None or self.wire_parent not in layout.shards.spread:
                break
            yield self.core.now_ms + RETRY_MS  # a spread path always exists, so it has moved
        if may_keep and PARENT in self._watches:
            self.copy = Copy(znode, reader, until_ms)
        return znode

    def _may_keep(self, reader: Reader) -> bool:
        return reader.was_granted

    def _sync(self) -> Steps[None]:
        yield from ask(requests.sync(b"/zookeeper", self.parent))  # every group has that path

    def _revalidate(self, copy: Copy) -> Steps[None]:
        """Sleep for half the copy's life, then extend it if unchanged. No watch reports ACLs."""
        now_ms, timeout_ms = self.core.now_ms, self.core.session.timeout_ms
        if now_ms < (due_ms := copy.until_ms - timeout_ms // 2):
            yield due_ms
            return
        (stat,) = yield [requests.exists(*self._at())]
        is_same = self.copy is copy and _is_unchanged(stat, copy.znode)
        self.copy = copy._replace(until_ms=now_ms + timeout_ms) if is_same else None


def _is_unchanged(answer: Stat | QuorateError, znode: Znode | None) -> bool:
    if znode is None or isinstance(answer, QuorateError):
        return znode is None and isinstance(answer, NoNode)
    return (answer.mzxid, answer.aversion) == (znode.stat.mzxid, znode.stat.aversion)


def _wake(participant: Participant) -> None:
    """Wake a participant that may be in another group's session."""
    participant.scheduler.wake(participant)
    if participant.core.sibling is not None:
        participant.core.sibling.touch()
