"""An actor's record in memory, with what has changed since it was saved."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from quorate.actors.core.code import Code
from quorate.actors.core.method_run import MethodRun
from quorate.client.core import requests
from quorate.client.core.actors.store import Store
from quorate.client.core.actors.wire import Change
from quorate.client.core.requests import Request
from quorate.client.values import Znode
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor, folder_of
from quorate.protocol.actor_records import Record, Reminder, State

ABSENT: Final = -1
ANSWER_KEEP_MS: Final = 300_000
ANSWERS_BYTES_MAX: Final = 256 << 10


class CachedRecord:
    """A worker's copy of an actor's znode, in which commands collect changes for the next save.

    Attributes:
        version: the znode's version; ``ABSENT`` if there is no znode.
        data: the znode's bytes as last read or saved; an empty record if there is no znode.
        content: the decoded record, with the changes. A state that cannot be loaded stays as read.
        is_foreign: the znode's data cannot be decoded as a record, and must not be overwritten.
        defect: why the actor cannot be loaded; "" if it can.
        state: the fields that the next command sees; None if there is a defect.
        saved_state: the fields as of the last save, which queries see.
        outbox: the receiver and the data of each message that the next save sends.
    """

    def __init__(self, actor: Actor, code: Code, znode: Znode | None) -> None:
        self.actor, self.code = actor, code
        self.version = ABSENT if znode is None else znode.version
        self.data = records.encode(Record()) if znode is None else znode.data
        record = records.decode(self.data, Record)
        self.content, self.is_foreign = record or Record(), record is None
        self.outbox: list[tuple[Actor, bytes]] = []
        self.is_dirty = False
        self._saved = self.content.state, self.content.reminders
        state = code.fit(record.state) if record else "its znode holds other data, or a later form"
        self.defect = state if isinstance(state, str) else ""
        self.state = self.saved_state = None if isinstance(state, str) else state

    @property
    def reminders(self) -> dict[str, Reminder]:
        """The actor's reminders by the name of their method, unsaved changes included."""
        return self.content.reminders

    def apply(self, run: MethodRun, state: State, messages: list[tuple[Actor, bytes]]) -> bool:
        """Add the effects of a successful command; return whether it has any that need a save."""
        self.outbox += messages
        has_effect = bool(messages or run.changes)
        # A default such as a random id is fixed by the first command, even if that changes nothing.
        if state != (self.content.state or self.code.blank):
            self.state = self.content.state = state
            has_effect = True
        for name, reminder in run.reminders.items():
            has_effect |= self.set_reminder(name, reminder)
        self.is_dirty |= has_effect
        return has_effect

    def set_reminder(self, name: str, reminder: Reminder | None) -> bool:
        """Set the reminder for a method, or remove it with None; return whether it has changed."""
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
        self.is_dirty |= stored_ms != self.alarm_ms

    def may_have_forgotten(self, date_ms: int) -> bool:
        """Whether a call first sent at ``date_ms`` may have run although no answer is stored."""
        return date_ms <= self.content.forgot_ms

    @property
    def alarm_ms(self) -> int:
        """The date at which the actor's earliest reminder is due; 0 if it has none."""
        reminders = self.content.reminders
        return min(each.due_ms for each in reminders.values()) if reminders else 0

    @property
    def is_superfluous(self) -> bool:
        """Whether the znode exists but holds only a new actor's state, and so can be deleted."""
        record = self.content
        is_blank = not self.defect and record.state in (None, self.code.blank)
        has_more = record.answers or record.forgot_ms or record.reminders
        return self.version != ABSENT and is_blank and not has_more

    def change(self, alarms: Mapping[str, int], date_ms: int) -> Change:
        """What a save must write, given the stored ``alarms``. Drops old or excess answers."""
        record, size_bytes = self.content, 0
        for call, (asked_ms, answer) in reversed(list(record.answers.items())):
            size_bytes += len(answer) + 40
            if asked_ms < date_ms - ANSWER_KEEP_MS or size_bytes > ANSWERS_BYTES_MAX:
                record.forgot_ms = max(record.forgot_ms, asked_ms)
                del record.answers[call]
        assert not self.is_foreign, "data that is no record is never overwritten"
        dates = (alarms.get(self.actor.key, 0), self.alarm_ms)
        return Change(self.actor, self.version, records.encode(record), dates, list(self.outbox))

    def on_saved(self, change: Change) -> None:
        """Make the copy clean and advance its version, after ``change`` has been committed."""
        assert change.version == self.version, "each change is committed once, in order"
        self.version = 0 if self.version == requests.VERSION_MAX else self.version + 1
        self.data, self.saved_state = change.record, self.state
        self._saved = self.content.state, self.content.reminders
        self.outbox, self.is_dirty = [], False

    def roll_back(self) -> None:
        """Discard the unsaved state, reminders and messages of an aborted transaction."""
        self.state = self.saved_state
        self.content.state, self.content.reminders = self._saved
        self.outbox, self.is_dirty = [], False


def parts_of(store: Store, change: Change) -> list[Request[Any]]:
    """The operations of a transaction that write one actor's record, alarm and sent messages."""
    actor, (old_ms, new_ms), path = change.actor, change.alarms, change.actor.path("state")
    parts: list[Request[Any]] = []
    if change.hold:
        hold = f"{folder_of(actor.kind, actor.partition, 'lock')}/{change.hold}"
        parts.append(requests.check(*store.at(hold), None))
    if change.version == requests.VERSION_MAX:  # the next version would be negative
        parts.append(store.deletion(path, change.version))
    if change.version in (ABSENT, requests.VERSION_MAX):
        parts.append(store.creation(path, change.record))
    else:
        parts.append(requests.set_data(*store.at(path), change.record, change.version))
    if old_ms and old_ms != new_ms:
        parts.append(store.deletion(actor.alarm(old_ms)))
    if new_ms and old_ms != new_ms:
        parts.append(store.creation(actor.alarm(new_ms)))
    for receiver, letter in change.posts:
        parts.append(store.creation(receiver.path("inbox") + "-", letter, sequential=True))
    return parts
