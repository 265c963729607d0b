"""The calls, messages and reminders that wait for one actor. Joined calls have their own queue."""

from collections import deque
from hashlib import blake2b
from itertools import islice
from typing import Final
from urllib.parse import quote

from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.record import CachedRecord
from quorate.actors.core.wakeups import MAIL, WakeupSchedule
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.wire import Status
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor, folder_of
from quorate.protocol.actor_records import Letter

READ_AHEAD: Final = 64


class Backlog:
    """Chooses an actor's next job, round-robin among its calls, messages and due reminders."""

    def __init__(self, actor: Actor, hold: Hold, wakeups: WakeupSchedule) -> None:
        self.calls: deque[Job] = deque()
        self.resume_ms = 0
        self._actor, self._host, self._store, self._wakeups = actor, hold.host, hold.store, wakeups
        self._messages: list[Job] = []  # the messages read ahead; the next to run is last
        self._reminder: Job | None = None  # reused for a retry, to keep its ``lost``
        self._kind = 0  # which kind is next: calls, messages or reminders

    def add_call(self, job: Job) -> None:
        """Queue a call of a command behind those that are waiting."""
        self.calls.append(job)

    def defer(self, pause_ms: int) -> None:
        """Hold all of the backlog's jobs back for a while. Joined calls and queries still run."""
        self.resume_ms = self._host.now_ms() + pause_ms

    def is_deferred(self) -> bool:
        """Whether the pause of ``defer`` still lasts. Clears ``resume_ms`` once it is over."""
        if self.resume_ms and self.resume_ms <= self._host.now_ms():
            self.resume_ms = 0
        return self.resume_ms > 0

    def path_of(self, mail: str) -> str:
        """The path of the znode of the message named ``mail`` in the partition's inbox."""
        return f"{folder_of(self._actor.kind, self._actor.partition, 'inbox')}/{mail}"

    def has_unread(self) -> bool:
        """Whether a message is ready to run, but ``read_messages`` must fetch it first."""
        key, wakeups = self._actor.key, self._wakeups
        return not self._messages and key in wakeups.mail and not wakeups.is_paused(key, MAIL)

    def read_messages(self) -> Steps[None]:
        """Fetch the actor's oldest messages from the inbox, up to ``READ_AHEAD``."""
        key, wakeups = self._actor.key, self._wakeups
        names = list(islice(wakeups.mail[key], READ_AHEAD))
        znodes = yield from self._store.read(requests.get, *map(self.path_of, names))
        for name, znode in zip(names, znodes, strict=True):
            if znode is None:
                wakeups.remove_message(key, name)
                continue
            letter = records.decode(znode.data, Letter)
            job = Job(letter.id, letter.sent_ms, letter.asked) if letter else Job(name, 0, b"")
            job.letter, job.mail, job.is_suspect = letter, name, wakeups.is_inherited(name)
            job.trace = records.trace_of(znode.data)
            if letter is not None and letter.reminder is not None:
                job.name = letter.name or job.method
            self._messages.insert(0, job)

    def forget_messages(self) -> None:
        """Discard the messages read ahead. They stay in the inbox, and are fetched again."""
        self._messages.clear()

    def drop(self, mail: str) -> None:
        """Discard a message that was read ahead, because its znode has been deleted."""
        for job in [job for job in self._messages if job.mail == mail]:
            self._messages.remove(job)
            self._wakeups.remove_message(self._actor.key, mail)

    def peek(self, record: CachedRecord) -> Job | None:
        """The next job to run, if any, left in its queue. Expired calls are refused on the way."""
        if not self._messages and not record.content.reminders:
            return self._first_call() if self.calls else None
        for _ in range(3):
            if self._kind == 0:
                job = self._first_call()
            elif self._kind == 1:
                job = self._messages[-1] if self._messages else None
            else:
                job = self._due_reminder(record) if record.reminders else None
            if job is not None:
                return job
            self._kind = (self._kind + 1) % 3
        return None

    def has_job(self, record: CachedRecord) -> bool:
        """Whether a call, a message or a due reminder waits."""
        return self.has_unread() or self.peek(record) is not None

    def take(self, job: Job) -> None:
        """Remove the job that ``peek`` has returned."""
        self._kind = (self._kind + 1) % 3
        if job.ask is not None or job.mail:
            first = self._messages.pop() if job.mail else self.calls.popleft()
            assert first is job, "calls and messages run in the order of their arrival"

    def put_back(self, job: Job, *, is_last: bool = False) -> None:
        """Return a job that was undone to the front of its queue; a call may go to the end."""
        if job.ask is not None:
            self.calls.insert(len(self.calls) if is_last else 0, job)
        elif job.mail:
            self._messages.append(job)

    def refuse_calls(self) -> None:
        """Answer all waiting calls with MOVED, so that they go to the partition's next worker."""
        while self.calls:
            self.calls.popleft().reply(Status.MOVED)

    def _first_call(self) -> Job | None:
        while self.calls:
            job = self.calls[0]
            if not job.is_disconnected and job.due_ms > self._host.now_ms():
                return job
            self.calls.popleft().reply(Status.MOVED)  # its caller no longer waits here
        return None

    def _due_reminder(self, record: CachedRecord) -> Job | None:
        date_ms, actor = self._host.date_ms(), self._actor
        due = [
            (each.due_ms, name)
            for name, each in record.reminders.items()
            if each.due_ms <= date_ms and not self._wakeups.is_paused(actor.key, name)
        ]
        if not due:
            return None
        due_ms, name = min(due)
        job, reminder = self._reminder, record.reminders[name]
        label = name
        if reminder.asked:  # with a slash in a name, the reminders of two actors could have one id
            label = f"{quote(name, safe='')}.{blake2b(reminder.asked, digest_size=8).hexdigest()}"
        job_id, asked = f"{actor.kind}/{actor.key}/{label}/{due_ms}", reminder.call(name)
        if job is None or (job.id, job.asked) != (job_id, asked):
            job = self._reminder = Job(job_id, due_ms, asked)
        job.name, job.reminder, job.is_suspect = name, reminder, due_ms <= self._wakeups.began_ms
        return job
