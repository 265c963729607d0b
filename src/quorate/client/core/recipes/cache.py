"""A consistent cache of one znode (Chubby §2.7), made of a shared lock.

A cache keeps its copy under a shared hold. A writer queues for the same lock exclusively, touches
the znode of each such hold to recall it, and writes under its own. So a cache watches only its own
znode, and caches that come and go do not wake each other.

Without an access policy, the locks are below one path outside every chroot. With one, the nodes
refuse that *common* lock and name another (``protocol/cache_layout.py``). In groups, the lock and
the znode may have different owners, so each has a participant of its own.

While grants change, contenders for one znode may be at different locks. They exclude each other as
in Dekker's algorithm: each first creates its znode, and then waits until it sees no contender of
the opposite kind at any other possible lock. Those at the common lock do not look, so the others
also wait until its group has closed it. Safety thus needs no agreement on the policy. For progress,
the nodes wake all contenders when grants change, and those at a wrong lock leave it.

Invariants:
    * a copy is kept only if its hold was granted before the sync that precedes its read
    * a copy is served only while that same hold's lease lasts
    * a caller gets such a copy, or the answer to a sync and a read that began after its call
    * a copy is served for at most a session timeout after the service last showed it unchanged
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, NamedTuple, TypeAlias

from quorate.client.core import access, requests
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import (
    PARENT,
    REFUSED_RETRY_MS,
    RETRY_MS,
    Participant,
    Stage,
    Steps,
    ask,
    value_of,
)
from quorate.client.errors import BadVersion, NoAuth, NodeExists, NoNode, Refused, Withheld
from quorate.client.values import OPEN_ACL, PARENT_ACL, AclEntry, EventKind, Stat, Znode, inherited
from quorate.errors import QuorateError
from quorate.protocol.access import Question
from quorate.protocol.cache_layout import FOLDER, FOR_A_WRITER, Survey, common_lock, read_survey
from quorate.protocol.jute import encode_buffer
from quorate.protocol.recipe_layout import SHARED, Place, queue
from quorate.protocol.zookeeper import Permission

Enter: TypeAlias = Callable[[Participant], None]
"""Starts a participant in the session that serves its path."""

_Work: TypeAlias = Callable[[Participant], Steps[Any]]

LOCKS: Final = FOLDER.decode()

GRANT_WAIT_MS: Final = 500
"""How long a read waits for an unblocked shared hold; a read-only service never grants one."""

_SURVEY_PAUSE_MS_MAX: Final = 1_000

_RECALLABLE: Final = (AclEntry(Permission.READ | Permission.WRITE, "world", "anyone"),)


def lock_of(wire_path: bytes) -> str:
    """The path of a cached znode's lock, unless a node names another."""
    return common_lock(wire_path).decode()


class _Errand(Participant):
    """Does some work at a path for a contender, whose own group may not own that path."""

    def __init__(self, path: str, work: _Work, contender: Participant) -> None:
        super().__init__(path, "")
        self.answer: Any = None
        self._work, self._contender = work, contender

    def run(self) -> Steps[None]:
        return self._take_part()

    def _take_part(self) -> Steps[None]:
        try:
            self.answer = yield from self._work(self)
        except QuorateError as error:
            self.answer = error
        _wake(self._contender)


def _read_acl(errand: Participant) -> Steps[Any]:
    return ask(requests.get_acl(errand.wire_parent, errand.parent))


class _Contender(ContenderCore):
    """A contender for the lock of a cached znode. The lock has the ACL of its parent.

    Attributes:
        next_lock: the lock for the next contender; if that is another, this one has left.
    """

    asks_node = False  # caches and writers must see each other in the listing
    meets_kazoo = False

    def __init__(
        self, wire_path: bytes, lock: str, note: bytes, enter: Enter, *, shared: bool
    ) -> None:
        super().__init__(lock, note=note, acl=_RECALLABLE, shared=shared)
        self.next_lock = lock
        self._cached, self._enter = wire_path, enter
        self._is_common = lock == lock_of(wire_path)
        self._has_second_try = not (shared or self._is_common)

    @property
    def is_redirected(self) -> bool:
        """Whether it has left because a node named another lock."""
        return self.next_lock != self.parent

    def _run_at(self, path: str, work: _Work) -> Steps[Any]:
        """Return the value or error of an errand; None if this contender leaves first."""
        self._enter(errand := _Errand(path, work, self))
        while errand.answer is None and not self.wants_out:
            yield None
        return errand.answer

    def _create_parents(self) -> Steps[None]:
        """Create the lock or else its parent, but nothing above, which is the application's."""
        folder = self.parent.rpartition("/")[0]
        answer = yield from self._run_at(folder, _read_acl)
        if isinstance(answer, NoNode):  # ``_create`` then calls this method again
            if folder == LOCKS:
                part = requests.create_part(FOLDER, b"", OPEN_ACL)
            else:
                part = requests.recipe_path_part(folder.encode(), OPEN_ACL)
            with suppress(NodeExists):
                yield from ask(requests.create(part, folder.encode(), folder))
        elif answer is not None:
            self._acl = inherited(PARENT_ACL, value_of(answer).entries, folder)
            with suppress(NodeExists, NoNode):
                value_of((yield from self._create_own_path()))

    def _on_error(self, error: QuorateError) -> Steps[None]:
        may_be_misplaced = isinstance(error, NoAuth if self._is_common else Refused)
        if may_be_misplaced and self.core.is_own and not self.was_granted:
            try:
                if not (yield from self._survey_or_leave()):
                    return
                if self._has_second_try:  # the grants may have changed back since the refusal
                    self._has_second_try = False
                    return
            except QuorateError as later:
                error = later if self._may_retry(later) else error
        yield from super()._on_error(error)

    def _delete_own(self) -> Steps[None]:
        """Without a grant at its lock, only the session's own list shows whether it has a znode."""
        try:
            return (yield from super()._delete_own())
        except NoAuth:
            if not self.core.is_own:
                raise
        prefix, due_ms = self._at(self._prefix), self.core.now_ms + self.core.session.timeout_ms
        while not (paths := (yield from ask(requests.ephemerals(*prefix)))):
            if not self._has_moved or self.core.now_ms >= due_ms:
                return None
            yield self.core.now_ms + RETRY_MS  # the session may have yet to claim it
        return (yield from self._delete(paths[0].rpartition("/")[2]))

    def _survey(self, asker: Participant) -> Steps[Survey]:
        """Ask the group of ``asker``; the answer is no older than this contender's znode."""
        more = encode_buffer(self._cached) + encode_buffer(self.wire_parent)
        while True:
            core = asker.core
            if core.layout is not None:  # a single cluster orders it after the create
                yield from ask(requests.sync(b"/zookeeper", self.parent))
            question = access.inquiry(Question.CACHE_LOCKS, read_survey, asker.wire_parent, more)
            survey = yield from ask(question)
            if asker.core is core:
                return survey

    def _survey_or_leave(self) -> Steps[Survey | None]:
        """Ask the lock's own group. If that names another lock, leave and return None."""
        survey = yield from self._survey(self)
        self.next_lock = survey.lock.decode()
        if not self.is_redirected:
            return survey
        self.leave()
        return None

    def _confirm(self) -> Steps[bool]:
        pause_ms = RETRY_MS // 10
        while not self._is_common and self._is_present and (yield from self._may_have_rivals()):
            yield self.core.now_ms + pause_ms
            pause_ms = min(2 * pause_ms, _SURVEY_PAUSE_MS_MAX)
        return (yield from super()._confirm())

    def _may_have_rivals(self) -> Steps[bool]:
        """Whether a contender of the opposite kind may be at another lock, in any group."""
        survey = yield from self._survey_or_leave()
        unseen = survey.unseen if survey else []
        while isinstance(survey, Survey):
            if survey.has_writers if self.shared else survey.has_readers:
                self.was_blocked = True
                break
            unseen = [lock for lock in unseen if lock in survey.unseen]
            if not unseen:
                return False
            survey = yield from self._run_at(unseen[0].decode(), self._survey)
            if isinstance(survey, Survey) and unseen[0] in survey.unseen:  # it is moving
                break
        return True


class Writer(_Contender):
    """The exclusive lock for writing a cached znode, granted once all caches drop their copies.

    Attributes:
        blocker: the znode data that identifies a cache for which it waits, if any.
    """

    def __init__(self, wire_path: bytes, lock: str, note: bytes, enter: Enter) -> None:
        super().__init__(wire_path, lock, note, enter, shared=False)
        self.blocker = b""
        self._notes: dict[str, bytes] = {}

    def _create_own_path(self) -> Steps[object]:
        if self._is_common:
            return super()._create_own_path()
        part = requests.recipe_path_part(self.wire_parent, self._acl, FOR_A_WRITER)
        return ask(requests.create(part, *self._at()))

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
        lock = cache.reader.next_lock if cache.reader else lock_of(cache.wire_parent)
        super().__init__(cache.wire_parent, lock, note, enter, shared=True)
        self.entered_ms = now_ms
        self._cache = cache
        self._doubts_lock = False  # its watch has fired since a node last named its lock

    def start_successor(self) -> Reader:
        """Start a contender at ``next_lock``, which continues this one's wait."""
        self._enter(reader := Reader(self._cache, self._note, self._enter, self.entered_ms))
        return reader

    def lose(self, reason: str) -> None:  # noqa: ARG002
        """Release the lock at once, since no work runs under a cache's hold."""
        self.leave()
        _wake(self)

    def _set_stage(self, stage: Stage) -> None:
        super()._set_stage(stage)
        _wake(self._cache)

    def _read_behind_create(self) -> requests.Request[list[str]]:
        return requests.children(*self._at())

    def _wait_for_one_of(self, places: list[Place]) -> Steps[None]:
        _wake(self._cache)
        return super()._wait_for_one_of(places)

    def _wait_for_old_holders(self, error: Withheld) -> Steps[None]:
        _wake(self._cache)
        return super()._wait_for_old_holders(error)

    def _while_it_exists(self) -> Steps[None]:
        while self._is_present:
            self._doubts_lock |= self._name not in self._watches
            (stat,) = yield from self._stats([self._name], watch=True)
            if stat is None or stat.version:
                break
            if (
                self._doubts_lock
                and not self._is_common
                and not (yield from self._survey_or_leave())
            ):
                break
            self._doubts_lock = False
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
        if reader is None or reader.error is None or reader.is_redirected:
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

    def _wait_for_reader(self) -> Steps[Reader]:
        reader = self.reader
        assert reader is not None
        due_ms = reader.entered_ms + GRANT_WAIT_MS
        while (
            reader.stage is Stage.WAITING and not reader.was_blocked and self.core.now_ms < due_ms
        ):
            yield due_ms
        return reader

    def _fetch(self) -> Steps[Znode | None]:
        reader = yield from self._wait_for_reader()
        if reader.is_redirected and not self.wants_out:
            if reader is self.reader:
                self.reader = reader.start_successor()
            reader = yield from self._wait_for_reader()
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
        due_ms = copy.until_ms - timeout_ms // 2
        due_ms -= due_ms % max(timeout_ms // 16, 1)  # so that many caches share a round trip
        if now_ms < due_ms:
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
