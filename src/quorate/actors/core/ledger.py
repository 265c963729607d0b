"""An actor's record in memory, with what has changed since it was saved."""

from __future__ import annotations

from typing import Any, Final

from quorate.actors.core.code import Code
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


class Ledger:
    """What a save writes.

    Attributes:
        version: of the znode; ``ABSENT`` if there is none.
        data: of the znode, or that of a record with nothing in it.
        record: with the changes. A state that this worker cannot load stays as it was read.
        is_foreign: the znode has no record, and is never written.
        defect: why no method can run; "" if they can.
        state: what the next command runs on; None with a defect.
        saved_state: what queries run on.
        posts: the messages to send.
    """

    def __init__(self, code: Code, znode: Znode | None) -> None:
        self.version = ABSENT if znode is None else znode.version
        self.data = records.encode(Record()) if znode is None else znode.data
        record = records.decode(self.data, Record)
        self.record, self.is_foreign = record or Record(), record is None
        self.posts: list[tuple[Actor, bytes]] = []
        self.is_dirty = False
        self._blank = code.blank
        state = code.fit(record.state) if record else "its znode holds other data, or a later form"
        self.defect = state if isinstance(state, str) else ""
        self.state = self.saved_state = None if isinstance(state, str) else state

    def set_state(self, state: State) -> bool:
        """Take a command's state; return whether it must be saved."""
        # A default such as a random id is fixed by the first command, even if that changes nothing.
        if state == (self.record.state or self._blank):
            return False
        self.state = self.record.state = state
        self.is_dirty = True
        return True

    def set_reminder(self, name: str, reminder: Reminder | None) -> bool:
        """Replace or remove a reminder; return whether it differs."""
        reminders = dict(self.record.reminders)  # a join may have to go back to the old ones
        if reminders.pop(name, None) == reminder:
            return False
        self.record.reminders = reminders if reminder is None else {**reminders, name: reminder}
        self.is_dirty = True
        return True

    def keep_answer(self, call: str, date_ms: int, answer: bytes) -> None:
        """Save the answer to a call that has had an effect."""
        self.record.answers[call] = date_ms, answer
        self.is_dirty = True

    def may_have_forgotten(self, date_ms: int) -> bool:
        """Whether a call with this date may have had an answer that was dropped."""
        return date_ms <= self.record.forgot_ms

    @property
    def alarm_ms(self) -> int:
        """When its first reminder is due; 0 without one."""
        reminders = self.record.reminders
        return min(each.due_ms for each in reminders.values()) if reminders else 0

    @property
    def is_superfluous(self) -> bool:
        """Whether it has a znode that says no more than its absence would."""
        record = self.record
        is_blank = not self.defect and record.state in (None, self._blank)
        has_more = record.answers or record.forgot_ms or record.reminders
        return self.version != ABSENT and is_blank and not has_more

    def change(self, actor: Actor, old_alarm_ms: int, date_ms: int) -> Change:
        """What must be written. Answers that are too old or too many are dropped."""
        record, size_bytes = self.record, 0
        for call, (asked_ms, answer) in reversed(list(record.answers.items())):
            size_bytes += len(answer) + 40
            if asked_ms < date_ms - ANSWER_KEEP_MS or size_bytes > ANSWERS_BYTES_MAX:
                record.forgot_ms = max(record.forgot_ms, asked_ms)
                del record.answers[call]
        alarms = (old_alarm_ms, self.alarm_ms)
        return Change(actor, self.version, records.encode(record), alarms, list(self.posts))

    def on_saved(self, change: Change) -> None:
        """Note that this change is committed."""
        self.version = 0 if self.version == requests.VERSION_MAX else self.version + 1
        self.data, self.saved_state, self.posts, self.is_dirty = (
            change.record,
            self.state,
            [],
            False,
        )


def parts_of(store: Store, change: Change) -> list[Request[Any]]:
    """A change as parts of a transaction."""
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
