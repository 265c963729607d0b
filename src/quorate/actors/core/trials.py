"""Finds the job that ends its process, so that it does not end one worker after the other.

A job is *suspect* if an earlier holder may have run it. An actor runs such jobs under a *trial*: a
znode that their save deletes. If the next holder finds that znode, the actor runs each suspect job
under a trial of its own, which names it. A job whose trial is found, and was the worker's only one,
is set aside. So a job ends three processes, and the jobs beside it are not blamed.

Slow jobs must not wait for each other, because most are harmless. So named trials only begin one
after the other, and may overlap. Then a death costs each a strike, and the one that had just begun
two. A job with two strikes gets the worker to itself.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from quorate.actors.core.turn import Job
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.host import Host
from quorate.client.core.requests import Request
from quorate.client.errors import NodeExists
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor
from quorate.protocol.actor_records import Trial

if TYPE_CHECKING:
    from quorate.actors.core.activation import Activation

LEAD_MS: Final = 10
"""How long a named trial keeps the next one waiting."""
ALONE_MS: Final = 5_000
"""The same with two strikes, and how long it waits for the others. They may await each other."""
STRIKES_MAX: Final = 6
_SURVIVED_MAX: Final = 10_000


class Court:
    """The named trials of a worker.

    Attributes:
        queue: those that wait to begin. The first has its turn, and may have begun.
        running: those that have begun.
        survived: the actors whose trials ended with a hold, while the worker ran on.
    """

    def __init__(self, host: Host) -> None:
        self.queue: OrderedDict[Trials, Callable[[], None]] = OrderedDict()
        self.running: dict[Trials, None] = {}
        self.survived: dict[Actor, None] = {}
        self._host = host

    def enter(self, trials: Trials, resume: Callable[[], None]) -> None:
        """Wait for a turn."""
        self.queue[trials] = resume
        if len(self.queue) == 1:
            resume()

    def leave(self, trials: Trials) -> None:
        """End a turn, or the wait for one."""
        was_first = next(iter(self.queue), None) is trials
        self.queue.pop(trials, None)
        if was_first and self.queue:
            self._host.later(0, next(iter(self.queue.values())))


def is_convicted(trial: Trial) -> bool:
    """Whether the job of a trial that was found is set aside."""
    return trial.is_alone or trial.strikes >= STRIKES_MAX


class Trials:
    """The trials of one activation.

    Attributes:
        exists: the actor has the znode of a trial.
        singly: how many more suspect jobs run alone.
    """

    exists = False
    singly = 0
    _found: Trial | None = None
    _named: Trial | None = None  # the one that is running

    def __init__(self, activation: Activation) -> None:
        self._partition, self._actor = activation.partition, activation.actor

    def read(self, batch_max: int) -> Steps[Trial | None]:
        """The trial that an earlier holder has left, if any. The next save deletes it."""
        partition = self._partition
        is_inherited = self._actor.key in partition.agenda.trials
        if not (is_inherited or self.exists):
            return None
        (znode,) = yield from partition.store.read(requests.get, self._actor.path("trials"))
        self.exists = znode is not None
        is_own = self._actor in partition.worker.court.survived
        partition.worker.court.survived.pop(self._actor, None)
        if znode is None or not is_inherited or is_own:
            partition.agenda.trials.pop(self._actor.key, None)
            return None
        self.singly, self._found = batch_max, records.decode(znode.data, Trial)
        return self._found

    def begin(self, job: Job) -> Steps[bool]:
        """Write the trial for a suspect job; return whether it names the job."""
        if not self.singly:
            yield from self._write(Trial())
            return False
        self.singly -= 1
        found, court = self._found, self._partition.worker.court
        strikes = found.strikes if found and found.letter and found.letter.id == job.id else 0
        lead_ms = ALONE_MS if strikes >= 2 else LEAD_MS
        yield partial(court.enter, self)
        for _ in range(lead_ms // LEAD_MS - 1):
            if court.running:
                yield self._partition.store.sleep(LEAD_MS)
        trial = self._named = Trial(job.as_letter(), job.mail, not court.running, strikes + 2)
        court.running[self] = None
        yield from self._write(trial)
        self._partition.fibers.advance(self._give_way(trial, lead_ms))
        return True

    def _write(self, trial: Trial) -> Steps[None]:
        part = self._partition.store.creation(self._actor.path("trials"), records.encode(trial))
        error = yield from self._partition.commit([part])
        self.exists = error is None or isinstance(error, NodeExists)  # a full tree stops no job

    def _give_way(self, trial: Trial, lead_ms: int) -> Steps[None]:
        """Before the next one begins, the znode must say that this one is not alone."""
        store, court = self._partition.store, self._partition.worker.court
        yield store.sleep(lead_ms)
        while self._named is trial and trial.is_alone and len(court.queue) == 1:
            yield store.sleep(LEAD_MS)
        if self._named is trial:
            data = records.encode(replace(trial, is_alone=False, strikes=trial.strikes - 1))
            at = store.at(self._actor.path("trials"))
            yield from self._partition.commit([requests.set_data(*at, data, None)])
        if self._named is trial:
            court.leave(self)

    def acquittal(self) -> list[Request[Any]]:
        """The part of a save that ends the trial."""
        return [self._partition.store.deletion(self._actor.path("trials"))] if self.exists else []

    def abandon(self) -> None:
        """The hold is over. If this worker gets it back, it knows that the job was harmless."""
        worker = self._partition.worker
        if self.exists and worker.is_steady and len(worker.court.survived) < _SURVIVED_MAX:
            worker.court.survived[self._actor] = None
        self.end(is_saved=False)

    def end(self, *, is_saved: bool) -> None:
        """Let the worker's next trial begin."""
        if is_saved and self.exists:
            self.exists = False
            self._partition.agenda.trials.pop(self._actor.key, None)
        court = self._partition.worker.court
        if court.queue or court.running:
            self._named = None
            court.running.pop(self, None)
            court.leave(self)
