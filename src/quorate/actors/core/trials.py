"""Finds the job that ends its process, so that it does not end one worker after the other.

A job is *suspect* if an earlier holder may have run it. An actor runs such jobs under a *trial*: a
znode that their save deletes. If the next holder finds that znode, the actor runs each suspect job
alone, under a trial that names it, and the worker runs one such trial at a time. A job whose trial
is found is set aside. So a job ends at most three processes, and the jobs beside it are not blamed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.actors.core.turn import Job
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.host import Host
from quorate.client.core.requests import Request
from quorate.client.errors import NodeExists
from quorate.protocol import actor_records as records
from quorate.protocol.actor_records import Trial

if TYPE_CHECKING:
    from quorate.actors.core.activation import Activation

ALONE_MS: Final = 1_000
"""How long a trial keeps the next one waiting."""


class Court:
    """Lets a worker run one named trial at a time."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._queue: deque[tuple[Trials, Callable[[], None]]] = deque()

    def enter(self, trials: Trials, resume: Callable[[], None]) -> None:
        """Wait for the turn of these trials."""
        self._queue.append((trials, resume))
        if len(self._queue) == 1:
            self._call_next()

    def leave(self, trials: Trials) -> None:
        """End their turn, or their wait."""
        for entry in [entry for entry in self._queue if entry[0] is trials]:
            self._end(entry)

    def _end(self, entry: tuple[Trials, Callable[[], None]]) -> None:
        if entry in self._queue:
            was_first = entry is self._queue[0]
            self._queue.remove(entry)
            if was_first and self._queue:
                self._call_next()

    def _call_next(self) -> None:
        self._host.later(ALONE_MS, partial(self._end, self._queue[0]))
        self._host.later(0, self._queue[0][1])


class Trials:
    """The trials of one activation.

    Attributes:
        exists: the actor has the znode of a trial.
        singly: how many more suspect jobs run alone.
    """

    exists = _is_in_court = False
    singly = 0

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
        if znode is None or not is_inherited:
            partition.agenda.trials.pop(self._actor.key, None)
            return None
        self.singly = batch_max
        return records.decode(znode.data, Trial)

    def begin(self, job: Job) -> Steps[bool]:
        """Write the trial for a suspect job; return whether the job must run alone."""
        partition, trial = self._partition, Trial()
        if self.singly:
            self.singly, self._is_in_court = self.singly - 1, True
            trial = Trial(job.as_letter(), job.mail)
            yield partial(partition.worker.court.enter, self)
        part = partition.store.creation(self._actor.path("trials"), records.encode(trial))
        error = yield from partition.commit([part])
        self.exists = error is None or isinstance(error, NodeExists)  # a full tree stops no job
        return trial.letter is not None

    def acquittal(self) -> list[Request[Any]]:
        """The part of a save that ends the trial."""
        return [self._partition.store.deletion(self._actor.path("trials"))] if self.exists else []

    def end(self, *, is_saved: bool) -> None:
        """Let the worker's next trial begin."""
        if is_saved and self.exists:
            self.exists = False
            self._partition.agenda.trials.pop(self._actor.key, None)
        if self._is_in_court:
            self._is_in_court = False
            self._partition.worker.court.leave(self)
