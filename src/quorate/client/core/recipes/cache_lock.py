"""The lock with which a write through a cache excludes the caches of 0.3.0.

Those keep their copies under a shared hold, and have no marks. A writer queues for the same lock
exclusively, touches the znode of each such hold to recall it, and writes under its own. It needs no
lock once the nodes say that they admit no such reader, and have none (``Survey.is_closed``).

Without an access policy, the locks are below one path outside every chroot. With one, the nodes
refuse that *common* lock and name another (``protocol/cache_layout.py``). In groups, the lock and
the znode may have different owners, so each has a participant of its own.

While grants change, contenders for one znode may be at different locks. They exclude each other as
in Dekker's algorithm: each first creates its znode, and then waits until it sees no contender of
the opposite kind at any other possible lock. Those at the common lock do not look, so the others
also wait until its group has closed it. Safety thus needs no agreement on the policy. For progress,
the nodes wake all contenders when grants change, and those at a wrong lock leave it.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, TypeAlias

from quorate.client.core import access, requests
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import (
    RETRY_MS,
    Participant,
    Steps,
    ask,
    value_of,
)
from quorate.client.errors import BadVersion, NoAuth, NodeExists, NoNode, Refused
from quorate.client.values import OPEN_ACL, PARENT_ACL, AclEntry, inherited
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

_SURVEY_PAUSE_MS_MAX: Final = 1_000

_RECALLABLE: Final = (AclEntry(Permission.READ | Permission.WRITE, "world", "anyone"),)


def lock_of(wire_path: bytes) -> str:
    """The path of a cached znode's lock, unless a node names another."""
    return common_lock(wire_path).decode()


def survey_of(cached: bytes, at: bytes, used: bytes = b"") -> requests.Request[Survey]:
    """Ask the group that owns ``at`` about the locks of a cached znode, other than ``used``."""
    more = encode_buffer(cached) + encode_buffer(used)
    return access.inquiry(Question.CACHE_LOCKS, read_survey, at, more)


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


class Writer(ContenderCore):
    """The exclusive lock, granted once all caches drop their copies. It has its parent's ACL.

    Attributes:
        next_lock: the lock for the next contender; if that is another, this one has left.
        blocker: the znode data that identifies a cache for which it waits, if any.
    """

    asks_node = False  # caches and writers must see each other in the listing
    meets_kazoo = False

    def __init__(self, wire_path: bytes, lock: str, note: bytes, enter: Enter) -> None:
        super().__init__(lock, note=note, acl=_RECALLABLE, shared=False)
        self.next_lock, self.blocker = lock, b""
        self._notes: dict[str, bytes] = {}
        self._cached, self._enter = wire_path, enter
        self._is_common = lock == lock_of(wire_path)
        self._has_second_try = not self._is_common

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
        while True:
            core = asker.core
            if core.layout is not None:  # a single cluster orders it after the create
                yield from ask(requests.sync(requests.SYNC_PATH, self.parent))
            survey = yield from ask(survey_of(self._cached, asker.wire_parent, self.wire_parent))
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
        """Whether a reader may be at another lock, in any group."""
        survey = yield from self._survey_or_leave()
        unseen = survey.unseen if survey else []
        while isinstance(survey, Survey):
            if survey.has_readers:
                self.was_blocked = True
                break
            unseen = [lock for lock in unseen if lock in survey.unseen]
            if not unseen:
                return False
            survey = yield from self._run_at(unseen[0].decode(), self._survey)
            if isinstance(survey, Survey) and unseen[0] in survey.unseen:  # it is moving
                break
        return True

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


def _wake(participant: Participant) -> None:
    """Wake a participant that may be in another group's session."""
    participant.scheduler.wake(participant)
    if participant.core.sibling is not None:
        participant.core.sibling.touch()
