"""An actor's record in memory, with what has changed since it was saved."""

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any, Final

from msgspec.structs import replace

from quorate.actors.core.code import Code
from quorate.actors.core.method_run import MethodRun
from quorate.client.core import requests
from quorate.client.core.actors.store import Store
from quorate.client.core.actors.wire import Change
from quorate.client.core.requests import Request
from quorate.client.values import Stat, Znode
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor, folder_of
from quorate.protocol.actor_records import Record, Reminder, State
from quorate.protocol.groups import ABSENT_ZXID, ANY_ZXID

ABSENT: Final = -1
ANSWER_KEEP_MS: Final = 300_000
ANSWERS_BYTES_MAX: Final = 256 << 10
STALE_BYTES_MAX: Final = 256
"""Answers that nobody needs stay in the record of an idle actor only if not worth a write."""
_NO_FIELDS: Final = records.encode({})


class CachedRecord:
    """A worker's copy of an actor's znode, in which commands collect changes for the next save.

    Attributes:
        version: the znode's version; ``ABSENT`` if there is no znode.
        pzxid: the znode's, which no save changes and no later znode has; 0 if it is not known.
        data: the znode's bytes as last read or saved; an empty record if there is no znode.
        content: the decoded record, with the changes. A state that cannot be loaded stays as read.
        is_foreign: the znode's data cannot be decoded as a record, and must not be overwritten.
        defect: why the actor cannot be loaded; "" if it can.
        state: the fields that the next command sees; None if there is a defect.
        saved_state: the fields as of the last save, which queries see.
        outbox: the receiver and the data of each message that the next save sends.
        is_stored: the znode has every value of ``saved_state``; none is only a default.
        is_unseen: the znode has only defaults, which no method has returned from.
        is_in_the_way: the cluster had no room for its alarm, so once empty it keeps no answers.
        is_writing: a write is under way, and no other may begin. Its writer sets this.
        removal_ms: the date of the alarm for a deleted actor, in case its worker cannot remove it.
    """

    def __init__(self, actor: Actor, code: Code, znode: Znode | None) -> None:
        self.actor, self.code = actor, code
        self.version = ABSENT if znode is None else znode.version
        self.pzxid = ABSENT_ZXID if znode is None else znode.stat.pzxid
        self.data = records.encode(Record()) if znode is None else znode.data
        record = records.decode(self.data, Record)
        self.content, self.is_foreign = record or Record(), record is None
        self.outbox: list[tuple[Actor, bytes]] = []
        self.is_dirty = self.is_unseen = self.is_in_the_way = self.is_writing = False
        self.removal_ms = 0
        self._saved = self.content.state, self.content.reminders
        state = code.fit(record.state) if record else "its znode holds other data, or a later form"
        self.defect = state if isinstance(state, str) else ""
        self.state = self.saved_state = None if isinstance(state, str) else state
        self.is_stored = self._has_all_values()

    def _has_all_values(self) -> bool:
        stored = _NO_FIELDS if self.content.state is None else self.content.state.base
        return self.state is not None and self.state.base == stored

    @property
    def reminders(self) -> dict[str, Reminder]:
        """The actor's reminders by name, unsaved changes included."""
        return self.content.reminders

    def apply(self, run: MethodRun, state: State, messages: list[tuple[Actor, bytes]]) -> bool:
        """Add the effects of a successful command; return whether it has any that need a save."""
        self.outbox += messages
        has_effect = bool(messages) or run.has_commanded
        for name, reminder in run.reminders.items():
            has_effect |= self.set_reminder(name, reminder)
        if run.deletes:
            has_effect |= self._delete_state(run.host.date_ms())
        elif state != self.content.state and (
            has_effect or self.content.state or state.base != _NO_FIELDS
        ):
            self.state = self.content.state = state
            has_effect = True
        self.is_dirty |= has_effect
        self.is_unseen &= run.job.is_joined  # that may yet be aborted
        return has_effect

    def has_room_for(self, changes: dict[str, Reminder | None]) -> bool:
        """Whether the reminders stay within their limits, or at least none is set."""
        if not any(changes.values()):
            return True
        after = {**self.content.reminders, **changes}
        sizes = [len(name.encode()) + len(it.asked) for name, it in after.items() if it]
        return len(sizes) <= records.REMINDERS_MAX and sum(sizes) <= records.REMINDERS_BYTES_MAX

    def delete(self, date_ms: int) -> bool:
        """Drop the reminders and the state, even one with a defect; say whether there were any."""
        has_effect = self._delete_state(date_ms) or bool(self.content.reminders)
        self.content.reminders = {}
        self.is_dirty |= has_effect
        if self.state is not None:
            self.defect = ""
        return has_effect

    def _delete_state(self, date_ms: int) -> bool:
        if self.content.state is None:
            return False
        state = self.code.fit(None)
        self.state = None if isinstance(state, str) else state
        self.content.state, self.removal_ms = None, date_ms + ANSWER_KEEP_MS
        return True

    def change_of_defaults(self, alarms: Mapping[str, int]) -> Change:
        """What stores the state as it was loaded, with its defaults, and nothing else."""
        assert not self.is_dirty, "no unsaved change is written with them"
        data = records.encode(replace(self.content, state=self.state))
        dates = alarms.get(self.actor.key, 0), self.alarm_ms if self.reminders else 0
        return Change(self.actor, self.version, data, dates, [], pzxid=self.pzxid)

    def on_defaults_saved(self, change: Change, zxid_of: Callable[[str], int]) -> None:
        """Note that commit. Reminders and answers may have changed meanwhile, but no field."""
        self._advance(change, zxid_of)
        self.is_stored, self.is_unseen = True, self.content.state is None
        self.content.state, self._saved = self.state, (self.state, self._saved[1])

    def tidy(self, date_ms: int, alarm_ms: int) -> None:
        """Drop what an actor that leaves memory need not keep; ask for a save if that pays."""
        record, state = self.content, self.content.state
        if self.defect or self.version == ABSENT:
            return
        is_bare = state is not None and state.base == _NO_FIELDS and not state.kept
        if (state is None or self.is_unseen or is_bare) and not record.reminders:
            record.state = None
            self.is_dirty = self.answers_expire_ms > date_ms and self.alarm_ms != alarm_ms
        else:
            self._drop_old_answers(date_ms)
            self.is_dirty = len(self.data) > len(records.encode(record)) + STALE_BYTES_MAX

    def set_reminder(self, name: str, reminder: Reminder | None) -> bool:
        """Set the reminder of this name, or remove it with None; return whether it has changed."""
        reminders = dict(self.content.reminders)  # ``roll_back`` needs the old dict
        if reminders.pop(name, None) == reminder:
            return False
        self.content.reminders = reminders if reminder is None else {**reminders, name: reminder}
        self.is_dirty = True
        return True

    def keep_answer(self, call_id: str, date_ms: int, answer: bytes) -> None:
        """Store a call's answer with the next save, so that a repeated call does not run twice."""
        self.content.answers[call_id] = date_ms, answer
        self.is_dirty = True

    def drop_answer(self, call_id: str) -> None:
        """Leave a call's answer out of the next save, because its caller has received it."""
        self.content.answers.pop(call_id, None)

    def check_alarm(self, stored_ms: int) -> None:
        """Require a save if the date of the alarm's znode is not that of the earliest reminder."""
        self.is_dirty |= stored_ms != self.alarm_ms and bool(stored_ms or self.reminders)

    def may_have_forgotten(self, date_ms: int) -> bool:
        """Whether a call first sent at ``date_ms`` may have run although no answer is stored."""
        return date_ms <= self.content.forgot_ms

    @property
    def alarm_ms(self) -> int:
        """When the earliest reminder is due, or else an empty record can be removed; 0: never."""
        if reminders := self.content.reminders:
            return min(each.due_ms for each in reminders.values())
        return max(self.removal_ms, self.answers_expire_ms) if self.content.state is None else 0

    @property
    def is_empty(self) -> bool:
        """Whether the record has at most answers, as after ``quorate.delete``."""
        return self.content.state is None and not (self.content.reminders or self.is_foreign)

    @property
    def is_being_deleted(self) -> bool:
        """Whether the next save deletes the state."""
        return self.content.state is None and self._saved[0] is not None

    @property
    def unconfirmed_ms(self) -> int:
        """The latest date of a call whose caller may lack its answer; 0 if there is none."""
        return max([self.content.forgot_ms, *(it for it, _ in self.content.answers.values())])

    @property
    def answers_expire_ms(self) -> int:
        """From when on no such call is owed its answer."""
        return self.unconfirmed_ms and self.unconfirmed_ms + ANSWER_KEEP_MS

    def _drop_old_answers(self, date_ms: int) -> None:
        record, size_bytes = self.content, 0
        for call, (asked_ms, answer) in reversed(list(record.answers.items())):
            size_bytes += len(answer) + 40
            if asked_ms < date_ms - ANSWER_KEEP_MS or size_bytes > ANSWERS_BYTES_MAX:
                record.forgot_ms = max(record.forgot_ms, asked_ms)
                del record.answers[call]

    def check(self, hold: str = "") -> Change:
        """What a save must check if it has only read this actor, under the lock ``hold``."""
        is_blank = self.version == ABSENT and not self.code.has_fields  # nothing was read
        pzxid = 0 if is_blank else self.pzxid
        return Change(self.actor, self.version, b"", (0, 0), [], hold, pzxid=pzxid)

    def change(self, alarms: Mapping[str, int], date_ms: Callable[[], int]) -> Change:
        """What a save must write, given the stored ``alarms``. Drops old or excess answers."""
        record = self.content
        if record.answers:
            self._drop_old_answers(date_ms())
        assert not self.is_foreign, "data that is no record is never overwritten"
        dates = (alarms.get(self.actor.key, 0), self.alarm_ms)
        data, posts = records.encode(record), list(self.outbox)
        return Change(self.actor, self.version, data, dates, posts, pzxid=self.pzxid)

    def has_seen(self, stat: Stat | None) -> bool:
        """Whether this copy has every write that the znode had when ``stat`` was read."""
        if stat is None:
            return self.version == ABSENT
        return stat.pzxid == self.pzxid and stat.version <= self.version

    def _advance(self, change: Change, zxid_of: Callable[[str], int]) -> None:
        assert change.version == self.version, "each change is committed once, in order"
        if self.version in (ABSENT, requests.VERSION_MAX):  # the change has created the znode
            self.pzxid = zxid_of(self.actor.path("state"))
        self.version = 0 if self.version == requests.VERSION_MAX else self.version + 1
        self.data = change.record

    def on_saved(self, change: Change, zxid_of: Callable[[str], int]) -> None:
        """Make the copy clean and advance its version, after ``change`` has been committed."""
        self._advance(change, zxid_of)
        self.saved_state = self.state
        self._saved = self.content.state, self.content.reminders
        self.outbox, self.is_dirty = [], False
        self.is_stored = self.state is self.content.state is not None or self._has_all_values()
        self.is_unseen = False

    def roll_back(self) -> None:
        """Discard the unsaved state, reminders and messages of an aborted transaction."""
        self.state = self.saved_state
        self.content.state, self.content.reminders = self._saved
        self.outbox, self.is_dirty = [], False


def guards_of(store: Store, changes: list[Change]) -> list[Request[Any]]:
    """The operations that check the hold of each partition from which an actor has joined."""
    guards: dict[Request[Any], None] = {}
    for each in changes:
        if each.hold:
            guards[_guard_of(store.host.root, each.actor[:2], each.hold)] = None
    return list(guards)


@lru_cache(maxsize=4_096)
def _guard_of(root: str, place: tuple[str, int], hold: str) -> Request[Any]:
    path = f"{folder_of(*place, 'lock')}/{hold}"
    return requests.check((root + path).encode(), path, None)


@lru_cache(maxsize=4_096)
def _paths_of(root: str, actor: Actor) -> tuple[bytes, str]:
    path = actor.path("state")
    return (root + path).encode(), path


def is_current(change: Change, stat: Stat | None) -> bool:
    """Whether the znode with this Stat is still the record from which a change was made."""
    if stat is None:
        return change.version == ABSENT
    return stat.version == change.version and change.pzxid in (0, stat.pzxid)


def checks_of(store: Store, change: Change) -> list[Request[Any]]:
    """What fails if a record was created since it was read, which its version may not show."""
    is_creation = change.version == ABSENT and change.record  # that fails by itself
    if is_creation or not change.pzxid or not store.host.has_extensions():
        return []
    zxids = (ABSENT_ZXID, ANY_ZXID) if change.version == ABSENT else (ANY_ZXID, change.pzxid)
    return [requests.unchanged(*_paths_of(store.host.root, change.actor), *zxids)]


def parts_of(store: Store, change: Change) -> list[Request[Any]]:
    """The operations of a transaction that write one actor's record, alarm and sent messages."""
    actor, (old_ms, new_ms) = change.actor, change.alarms
    wire_path, path = _paths_of(store.host.root, actor)
    parts = checks_of(store, change)
    if not change.record:
        if change.version != ABSENT:
            parts.append(requests.check(wire_path, path, change.version))
        return parts
    if change.version == requests.VERSION_MAX:  # the next version would be negative
        parts.append(store.deletion(path, change.version))
    if change.version in (ABSENT, requests.VERSION_MAX):
        parts.append(store.creation(path, change.record))
    else:
        parts.append(requests.set_data(wire_path, path, change.record, change.version))
    if old_ms and old_ms != new_ms:
        parts.append(store.deletion(actor.alarm(old_ms)))
    if new_ms and old_ms != new_ms:
        parts.append(store.creation(actor.alarm(new_ms)))
    for receiver, letter in change.posts:
        parts.append(store.posting(receiver, letter))
    return parts
