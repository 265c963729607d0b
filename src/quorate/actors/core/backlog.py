"""The jobs that wait for one activation, other than joined calls: calls, messages and reminders.

The three kinds take turns, so none of them starves the others.
"""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import TYPE_CHECKING, Final

from quorate.actors.core.agenda import MAIL
from quorate.actors.core.ledger import Ledger
from quorate.actors.core.turn import Job
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.wire import Status
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import folder_of
from quorate.protocol.actor_records import Letter

if TYPE_CHECKING:
    from quorate.actors.core.activation import Activation

READ_AHEAD: Final = 64
NO_ARGUMENTS: Final = b" \x80"


class Backlog:
    """Says which job is next.

    Attributes:
        calls: in the order of their arrival.
    """

    def __init__(self, activation: Activation) -> None:
        self.calls: deque[Job] = deque()
        self._partition, self._actor = activation.partition, activation.actor
        self._agenda = self._partition.agenda
        self._letters: list[Job] = []  # the first messages, read; the next one is last
        self._reminder: Job | None = None  # a job keeps its count of lost workers when it is undone
        self._kind = 0

    def path_of(self, mail: str) -> str:
        """The path of a message."""
        return f"{folder_of(self._actor.kind, self._actor.partition, 'inbox')}/{mail}"

    @property
    def has_unread(self) -> bool:
        """Whether a message could run, if it were read."""
        key, agenda = self._actor.key, self._agenda
        return not self._letters and key in agenda.mail and not agenda.is_paused(key, MAIL)

    def read(self) -> Steps[None]:
        """Read the first messages."""
        key, agenda = self._actor.key, self._agenda
        names = list(islice(agenda.mail[key], READ_AHEAD))
        znodes = yield from self._partition.store.read(requests.get, *map(self.path_of, names))
        for name, znode in zip(names, znodes, strict=True):
            if znode is None:
                agenda.consume(key, name)
                continue
            letter = records.decode(znode.data, Letter)
            job = Job(letter.id, letter.sent_ms, letter.asked) if letter else Job(name, 0, b"")
            job.letter, job.mail, job.is_suspect = letter, name, agenda.is_inherited(name)
            self._letters.insert(0, job)

    def forget_letters(self) -> None:
        """Read the messages again before the next one runs; an operator may drop them."""
        self._letters.clear()

    def drop(self, mail: str) -> None:
        """Do not run a message that was read, and is gone."""
        for job in [job for job in self._letters if job.mail == mail]:
            self._letters.remove(job)
            self._agenda.consume(self._actor.key, mail)

    def peek(self, ledger: Ledger) -> Job | None:
        """The next job."""
        if not self._letters and not ledger.record.reminders:
            return self._first_call() if self.calls else None
        for _ in range(3):
            if self._kind == 0:
                job = self._first_call()
            elif self._kind == 1:
                job = self._letters[-1] if self._letters else None
            else:
                job = self._due_reminder(ledger) if ledger.record.reminders else None
            if job is not None:
                return job
            self._kind = (self._kind + 1) % 3
        return None

    def take(self, job: Job) -> None:
        """Remove the job that ``peek`` has returned."""
        self._kind = (self._kind + 1) % 3
        if job.ask is not None:
            self.calls.popleft()
        elif job.mail:
            self._letters.pop()

    def put_back(self, job: Job) -> None:
        """Let a job that was undone be the next of its kind."""
        if job.ask is not None:
            self.calls.appendleft(job)
        elif job.mail:
            self._letters.append(job)

    def refuse_calls(self) -> None:
        """Send the calls that have not begun to the next holder."""
        while self.calls:
            self.calls.popleft().reply(Status.MOVED)

    def _first_call(self) -> Job | None:
        while self.calls:
            job = self.calls[0]
            if not job.is_cut_off and job.due_ms > self._partition.host.now_ms():
                return job
            self.calls.popleft().reply(Status.MOVED)  # nobody waits for this sending
        return None

    def _due_reminder(self, ledger: Ledger) -> Job | None:
        date_ms, actor = self._partition.host.date_ms(), self._actor
        due = [
            (each.due_ms, name)
            for name, each in ledger.record.reminders.items()
            if each.due_ms <= date_ms and not self._agenda.is_paused(actor.key, name)
        ]
        if not due:
            return None
        due_ms, name = min(due)
        job = Job(f"{actor.kind}/{actor.key}/{name}/{due_ms}", due_ms, name.encode() + NO_ARGUMENTS)
        if self._reminder is not None and self._reminder.id == job.id:
            job = self._reminder
        job.reminder, job.is_suspect = (
            ledger.record.reminders[name],
            due_ms <= self._agenda.began_ms,
        )
        self._reminder = job
        return job
