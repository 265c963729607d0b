"""Identifies a job that crashes its process, so that it does not crash one worker after another.

A job is *suspect* if an earlier worker may have run it. Before such jobs, an actor writes a *crash
mark*: a znode in ``trials`` that their save deletes. If the next worker finds the mark, it runs
each suspect job under a mark that names the job. If a named mark is found, and was its worker's
only one, the job is set aside. So a job crashes three processes, and no other job is blamed.

A job that loses a callee's worker gets a mark too, and runs alone after two losses. These are
counted in memory, so a fatal callee that sometimes shares the job's worker would restart the count.

Slow jobs must not wait for each other, because most are harmless. So jobs under named marks begin
one by one, but may overlap. A crash then counts one *strike* against each, and two against the job
that had just begun. A job with two strikes runs alone, for a bounded time: it may await another.
"""

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.wakeups import WakeupSchedule
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.host import Host
from quorate.client.core.requests import Request
from quorate.client.errors import NodeExists
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor
from quorate.protocol.actor_records import Trial

LEAD_MS: Final = 10
"""How long a job under a named mark runs before the worker's next such job may begin."""
ALONE_MS: Final = 5_000
"""How long a job with two strikes waits for other suspects to end, and then keeps new ones out."""
STRIKES_MAX: Final = 6
_SURVIVORS_MAX: Final = 10_000


class SuspectQueue:
    """Staggers a worker's jobs that are suspected of a crash, so that a crash points to one.

    Attributes:
        queue: the marks whose jobs wait to begin. The first is admitted, and may have begun.
        running: the marks whose jobs have begun.
    """

    def __init__(self, host: Host, is_responsive: Callable[[], bool]) -> None:
        self.queue: OrderedDict[object, Callable[[], None]] = OrderedDict()
        self.running: dict[object, None] = {}
        self._survivors: dict[Actor, bool] = {}
        self._host, self._is_responsive = host, is_responsive

    def enter(self, mark: object, resume: Callable[[], None]) -> None:
        """Queue the job of ``mark``, and call ``resume`` when it is first in the queue."""
        self.queue[mark] = resume
        if len(self.queue) == 1:
            resume()

    def leave(self, mark: object) -> None:
        """Remove ``mark`` from the queue; if it was first, admit the next job."""
        was_first = next(iter(self.queue), None) is mark
        self.queue.pop(mark, None)
        if was_first and self.queue:
            self._host.later(0, next(iter(self.queue.values())))

    def start(self, mark: object) -> None:
        """Count the job of ``mark`` as running. The next job waits until ``leave`` is called."""
        assert mark not in self.running, "an actor has one crash mark at a time"
        self.running[mark] = None

    def finish(self, mark: object) -> None:
        """Forget the job of ``mark``, whether it is running, waiting or unknown."""
        if self.queue or self.running:
            self.running.pop(mark, None)
            self.leave(mark)

    def add_survivor(self, actor: Actor) -> None:
        """Remember that ``actor`` leaves a mark without a crash, unless the worker has stalled."""
        if self._is_responsive() and len(self._survivors) < _SURVIVORS_MAX:
            self._survivors[actor] = True

    def take_survivor(self, actor: Actor) -> bool:
        """Return, and forget, whether this worker left the actor's mark without crashing."""
        return self._survivors.pop(actor, False)


def is_fatal(trial: Trial) -> bool:
    """Whether a mark left by a crash is enough evidence to set aside the job that it names."""
    return trial.is_alone or trial.strikes >= STRIKES_MAX


class CrashMark:
    """The znode that ``exists`` while an actor runs jobs that may have crashed a worker before."""

    exists = False
    _names_left = 0  # how many more suspect jobs get a mark that names them
    _found: Trial | None = None  # what an earlier hold has left
    _named: Trial | None = None  # the mark that names the running job

    def __init__(
        self, actor: Actor, hold: Hold, wakeups: WakeupSchedule, suspects: SuspectQueue
    ) -> None:
        self._actor, self._hold, self._store = actor, hold, hold.store
        self._wakeups, self._suspects = wakeups, suspects

    def read(self, batch_max: int) -> Steps[Trial | None]:
        """Return the mark that a crashed worker has left, if any. The next save deletes it."""
        is_inherited = self._actor.key in self._wakeups.marked
        if not (is_inherited or self.exists):
            return None
        (znode,) = yield from self._store.read(requests.get, self._actor.path("trials"))
        self.exists = znode is not None
        is_own = self._suspects.take_survivor(self._actor)
        if znode is None or not is_inherited or is_own:
            self._wakeups.forget_mark(self._actor.key)
            return None
        self._names_left, self._found = batch_max, records.decode(znode.data, Trial)
        return self._found

    def begin(self, job: Job) -> Steps[bool]:
        """Write the crash mark before a suspect job runs; return whether it names that one job."""
        if not self._names_left and len(job.lost) < 2:
            yield from self._write(Trial())
            return False
        self._names_left = max(self._names_left - 1, 0)
        found, suspects = self._found, self._suspects
        is_same = found is not None and found.letter and found.letter.id == job.public_id
        strikes = found.strikes if found and is_same else 0
        lead_ms = ALONE_MS if max(strikes, len(job.lost)) >= 2 else LEAD_MS
        yield partial(suspects.enter, self)
        for _ in range(lead_ms // LEAD_MS - 1):
            if suspects.running:
                yield self._store.sleep(LEAD_MS)
        trial = self._named = Trial(
            job.as_letter(), job.mail, not suspects.running, strikes + 2, job.fingerprint
        )
        suspects.start(self)
        yield from self._write(trial)
        self._hold.fibers.advance(self._admit_next(trial, lead_ms))
        return True

    def _write(self, trial: Trial) -> Steps[None]:
        part = self._store.creation(self._actor.path("trials"), records.encode(trial))
        error = yield from self._hold.commit([part])
        # If the mark is refused, such as by a quota, the job runs without it.
        self.exists = error is None or isinstance(error, NodeExists)

    def _admit_next(self, trial: Trial, lead_ms: int) -> Steps[None]:
        """After ``lead_ms``, clear the mark's ``is_alone``, and let another suspect job begin."""
        store, suspects = self._store, self._suspects
        yield store.sleep(lead_ms)
        while self._named is trial and trial.is_alone and len(suspects.queue) == 1:
            yield store.sleep(LEAD_MS)
        if self._named is trial:
            data = records.encode(replace(trial, is_alone=False, strikes=trial.strikes - 1))
            at = store.at(self._actor.path("trials"))
            yield from self._hold.commit([requests.set_data(*at, data, None)])
        if self._named is trial:
            suspects.leave(self)

    def deletion(self) -> list[Request[Any]]:
        """The operation that deletes the crash mark in a save; empty if there is no mark."""
        return [self._store.deletion(self._actor.path("trials"))] if self.exists else []

    def abandon(self) -> None:
        """Remember that the mark stays behind because the partition is given up, not by a crash."""
        if self.exists:
            self._suspects.add_survivor(self._actor)
        self.end(is_saved=False)

    def end(self, *, is_saved: bool) -> None:
        """Let the worker's next suspect job begin. ``is_saved``: a save has deleted the mark."""
        if is_saved and self.exists:
            self.exists = False
            self._wakeups.forget_mark(self._actor.key)
        self._named = None
        self._suspects.finish(self)
