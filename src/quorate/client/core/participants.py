"""Runs the participants of one session: its locks, jobs and other recipes.

Participants advance only in ``advance``, never from within the processing of a reply, so they may
submit requests freely. The work of a turn does not grow with the number of sleeping participants.

Invariant: a wake-up is never lost: one that comes during a request ends the next sleep at once.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from quorate.client.core.participant import Participant, Steps
from quorate.client.errors import Moved, NoNode
from quorate.errors import QuorateError

if TYPE_CHECKING:
    from quorate.client.core.session import SessionCore


class _Run:
    """Where one participant stands."""

    def __init__(self, steps: Steps[None]) -> None:
        self.steps = steps
        self.answers: Any = None  # what it is resumed with; None while it sleeps
        self.unanswered = 0
        self.is_woken = False


class Participants:
    """All participants of one client.

    Attributes:
        changed: those whose stage changed since the last ``SessionCore.take``.
        ready: those that can take a step.
        crowded: the path at which the latest contender had to wait, if it had to.
        moved: those that have stopped here, for the router to enter in another group.
    """

    def __init__(self, core: SessionCore) -> None:
        self.changed: dict[Participant, None] = {}
        self.ready: dict[Participant, None] = {}
        self.crowded = b""
        self.moved: list[Participant] = []
        self._core = core
        self._runs: dict[Participant, _Run] = {}
        self._timers: dict[Participant, int] = {}

    def __len__(self) -> int:
        return len(self._runs)

    def __iter__(self) -> Iterator[Participant]:
        return iter(self._runs)

    @property
    def are_at_work(self) -> bool:
        """Whether ending the session would hand over a hold whose work still runs."""
        return any(participant.is_at_work for participant in self._runs)

    def add(self, participant: Participant) -> None:
        """Start a participant."""
        self._runs[participant] = _Run(participant.run())
        self.ready[participant] = None

    def wake(self, participant: Participant) -> None:
        """End a participant's current or next sleep."""
        if run := self._runs.get(participant):
            run.is_woken = True
            if not run.unanswered:
                self.ready[participant] = None

    def advance(self) -> None:
        """Let every participant take the steps that it can."""
        while self.ready:
            for participant in list(self.ready):
                self._step(participant, self._runs[participant])

    def _step(self, participant: Participant, run: _Run) -> None:
        self._timers.pop(participant, None)
        if run.answers is None:
            run.is_woken = False
        try:
            wanted = next(run.steps) if run.answers is None else run.steps.send(run.answers)
        except StopIteration:
            del self._runs[participant], self.ready[participant]
            return
        if wanted is None or isinstance(wanted, int):
            run.answers = None
            if not run.is_woken:
                del self.ready[participant]
            if wanted is not None:
                self._timers[participant] = wanted
            return
        run.answers, run.unanswered = [None] * len(wanted), len(wanted)
        if wanted:
            del self.ready[participant]
        for position, request in enumerate(wanted):
            request.reply_to = partial(self._on_answer, participant, position)
            self._core.submit(request, self._core.now_ms)

    def _on_answer(self, participant: Participant, position: int, answer: object) -> None:
        if run := self._runs.get(participant):
            # Only a path without children changes its group, so its znodes are gone.
            if isinstance(answer, Moved) and not (position == 0 and participant.is_creating):
                answer = NoNode(str(answer))
            run.answers[position] = answer
            run.unanswered -= 1
            if not run.unanswered:
                self.ready[participant] = None

    # ---- time ----------------------------------------------------------------------------------

    def deadlines_ms(self) -> Iterable[int]:
        """When ``tick`` is due."""
        return self._timers.values()

    def tick(self) -> None:
        """Wake the participants whose time has come."""
        for participant, due_ms in self._timers.items():
            if due_ms <= self._core.now_ms:
                self.wake(participant)

    # ---- the session ---------------------------------------------------------------------------

    def end_session(self) -> None:
        """End all holds; the other participants notice that their znodes are gone."""
        self._core.lease_keeper.end_holds("the session has expired")
        for participant in self._runs:
            self.wake(participant)

    def wind_down(self, error: QuorateError) -> None:
        """End all holds and waits, because the client closes when their work has ended."""
        self._core.lease_keeper.end_holds("the client was closed")
        for participant in self._runs:
            participant.wind_down(error)
            self.wake(participant)

    def end(self, error: QuorateError) -> None:
        """Stop all participants because the client is closing."""
        self._core.lease_keeper.end_holds("the client was closed")
        for participant in self._runs:
            participant.end(error)
        for table in (self._runs, self._timers, self.ready):
            table.clear()
