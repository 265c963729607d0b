"""Runs the participants of one session: its locks, jobs and other recipes.

Participants advance only in ``advance``, never from within the processing of a reply, so they may
submit requests freely. The work of a turn does not grow with the number of sleeping participants.

A participant can be handed to the session of another group at any point. Its requests stay where
they are; those that are answered ``Moved`` are sent again, and it notices only ``MISSED`` events.

Invariant: a wake-up is never lost: one that comes during a request ends the next sleep at once.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from quorate.client.core import cache_marks
from quorate.client.core.lease_keeper import LeaseKeeper
from quorate.client.core.lookout import Lookout
from quorate.client.core.made_paths import MadePaths
from quorate.client.core.one_shot_watches import OneShotWatches, parents_of_deleted
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import RETRY_MS, Participant, Steps
from quorate.client.core.recipes.sweeper import Sweeper
from quorate.client.core.requests import Request, Submit, internal
from quorate.client.core.session_state import SessionState
from quorate.client.core.timetable import Timetable
from quorate.client.core.traffic import Traffic
from quorate.client.errors import ClientClosed, Moved, NodeExists, NoNode
from quorate.client.values import EventKind
from quorate.errors import QuorateError
from quorate.protocol.jute import Reader
from quorate.protocol.lock_grants import Ruling
from quorate.protocol.shards import is_within
from quorate.protocol.zookeeper import OpCode


class _Run:
    """A participant's generator, and the requests that the generator waits for."""

    asked: Sequence[Request[Any]] = ()
    resend_ms: int | None = None  # when to send again what was answered ``Moved``

    def __init__(self, steps: Steps[None]) -> None:
        self.steps = steps
        self.answers: Any = None  # what it is resumed with; None while it sleeps
        self.unanswered = 0
        self.is_woken = False


class Participants:
    """The ``Scheduler`` of one session: resumes its participants and submits their requests.

    Attributes:
        changed: the participants with news for observers since the last ``SessionCore.take``.
        runs: the generator of each participant.
        ready: the participants that can take a step.
        timers: when sleeping participants need ``tick`` to wake them.
        copies: by token, what makes a cache drop its copy.
        contended_path: the wire path of the last granted lock if it had a queue; only a hint.
        is_misplaced: tells the router that a participant's request was answered ``Moved``.
        wants_claim: tells the router that a participant's znode has moved here and is unclaimed.
    """

    def __init__(
        self,
        core: SessionState,
        traffic: Traffic,
        one_shots: OneShotWatches,
        lease_keeper: LeaseKeeper,
        submit: Submit,
    ) -> None:
        self._core, self._traffic, self._submit = core, traffic, submit
        self.one_shots, self.lease_keeper = one_shots, lease_keeper
        self.lookout = Lookout()
        self.made_paths = MadePaths(core, lambda made: self.add(Sweeper(made)))
        self.changed: dict[Participant, None] = {}
        self.ready: dict[Participant, None] = {}
        self.copies: dict[int, Callable[[], None]] = {}
        self.contended_path = b""
        self.is_misplaced = self.wants_claim = False
        self.runs: dict[Participant, _Run] = {}
        self.timers: Timetable[Participant] = Timetable()

    def __len__(self) -> int:
        return len(self.runs)

    def __iter__(self) -> Iterator[Participant]:
        return iter(self.runs)

    def __contains__(self, participant: Participant) -> bool:
        return participant in self.runs

    @property
    def are_at_work(self) -> bool:
        """Whether a closing client must wait for a participant, such as a holder still working."""
        return any(participant.is_at_work for participant in self.runs)

    @property
    def request_bytes_max(self) -> int:
        """The size of the largest request that the session's node accepts."""
        return self._traffic.request_bytes_max

    @property
    def numbers_writes(self) -> bool:
        """Whether a write that waits for caches would be put off, and so let a ``drop`` pass."""
        return self._traffic.numbering.known is not False

    def on_recall(self, event: bytes) -> None:
        """Drop a copy, and then its mark, even if the cache is gone."""
        token, wire_path = Reader(event).int64(), event[8:]
        if (drop_copy := self.copies.get(token)) is not None:
            drop_copy()
        self._traffic.submit(internal(cache_marks.drop(wire_path, token)), self._core.now_ms)

    def enter(self, participant: Participant) -> None:
        """Start a participant, or end it with an error if the client is closing."""
        if self._core.is_closing:
            participant.attach(self._core, self)
            participant.end(self._core.failure or ClientClosed("this client is closed"))
        else:
            self.add(participant)

    def add(self, participant: Participant) -> None:
        """Start a participant, even if the client is closing."""
        participant.attach(self._core, self)
        self.runs[participant] = _Run(participant.run())
        self.ready[participant] = None

    def leave(self, participant: Participant) -> None:
        """Tell a participant to release or stop waiting. An expired hold counts as lost first."""
        participant.attach(self._core, self)  # a caller may be interrupted before ``enter``
        self.lease_keeper.check_lease()
        participant.leave()
        self.wake(participant)

    def report(self, participant: Participant) -> None:
        """Announce a change of a participant to its observers and to the lease keeper."""
        self.changed[participant] = None
        if isinstance(participant, ContenderCore):
            self.lease_keeper.track(participant)

    def cancel(self, request: Request[Any]) -> None:
        """Fail a participant's request at once, with a timeout error."""
        self._traffic.time_out(request)

    def before_request(self, request: Request[Any]) -> None:
        """If a caller's request deletes a child of a held lock, let the holder watch its znode.

        A caller that deletes the znode of its own hold then finds the hold lost with the reply.
        """
        for parent in parents_of_deleted(request):
            if self.one_shots.has(parent):
                self.one_shots.fire(parent, EventKind.CHILDREN)
                self.advance()

    def ask_for_claim(self) -> None:
        """Have the router claim the ephemeral znodes that have moved to this session's group."""
        self.wants_claim = True

    def hand_over(self, participant: Participant, target: Participants) -> None:
        """Move a running participant to the scheduler of another group's session."""
        assert participant.scheduler is self
        for wire_path in participant.watched_paths():
            self.one_shots.fire(wire_path, EventKind.MISSED)
        run = target.runs[participant] = self.runs.pop(participant)
        self.ready.pop(participant, None)
        self.timers.discard(participant)
        if run.resend_ms is not None:
            run.resend_ms = 0
        participant.move_to(target._core, target)
        if isinstance(participant, ContenderCore):
            self.lease_keeper.track(participant)
            target.lease_keeper.track(participant)
        target.wake(participant)

    def wake(self, participant: Participant) -> None:
        """Resume a participant's generator if it sleeps; otherwise end its next sleep at once."""
        if run := self.runs.get(participant):
            run.is_woken = True
            if not run.unanswered:
                self.ready[participant] = None

    def advance(self) -> None:
        """Resume the ready participants until each waits for a reply, sleeps or has finished."""
        while self.ready:
            for participant in list(self.ready):
                self._step(participant, self.runs[participant])

    def _step(self, participant: Participant, run: _Run) -> None:
        assert not run.unanswered
        if self.timers.first_ms is not None:
            self.timers.discard(participant)
        if run.answers is None:
            run.is_woken = False
        elif run.resend_ms is not None:
            self._resend(participant, run, run.resend_ms)
            return
        try:
            wanted = next(run.steps) if run.answers is None else run.steps.send(run.answers)
        except StopIteration:
            del self.runs[participant], self.ready[participant]
            return
        if wanted is None or isinstance(wanted, int):
            run.answers = None
            if not run.is_woken:
                del self.ready[participant]
            if wanted is not None:
                self.timers.put(participant, wanted)
            return
        run.answers, run.unanswered, run.asked = [None] * len(wanted), len(wanted), wanted
        if wanted:
            del self.ready[participant]
        for position, request in enumerate(wanted):
            self._ask(participant, position, request)

    def _ask(self, participant: Participant, position: int, request: Request[Any]) -> None:
        on_answer = partial(self._on_answer, participant, position)
        request.for_task(on_answer, participant, participant.wants_out)
        self._submit(request, self._core.now_ms)

    def _resend(self, participant: Participant, run: _Run, due_ms: int) -> None:
        del self.ready[participant]
        if self._core.now_ms < due_ms:
            self.timers.put(participant, due_ms)
            return
        refused = [at for at, answer in enumerate(run.answers) if isinstance(answer, Moved)]
        run.resend_ms, run.unanswered = None, len(refused)
        for position in refused:
            request = run.asked[position]
            request.renew()
            request.is_bound = False
            self._ask(participant, position, request)

    def _on_answer(self, participant: Participant, position: int, answer: object) -> None:
        home = participant.scheduler  # another group's, if it has moved since it asked
        assert isinstance(home, Participants)
        if run := home.runs.get(participant):
            if isinstance(answer, Moved):
                answer = self._on_moved(participant, run, run.asked[position], answer)
            elif type(answer) is Ruling and home is self:
                participant.on_ruling(answer)  # now: the next frame may be an event of its watch
            run.answers[position] = answer
            run.unanswered -= 1
            if not run.unanswered:
                home.ready[participant] = None
            if home is not self and (sibling := participant.core.sibling) is not None:
                sibling.touch()

    def _on_moved(
        self, participant: Participant, run: _Run, request: Request[Any], error: Moved
    ) -> QuorateError:
        is_create = request.opcode == OpCode.CREATE2
        if is_create and not is_within(Reader(request.body).string(), participant.wire_parent):
            return NodeExists(str(error))  # an ancestor of a path that this group owns exists
        layout = self._core.layout
        if layout is not None and participant.wire_parent in layout.shards.spread:
            return NoNode(str(error))  # a path in use is never spread, so it has no znode there
        if participant.core is self._core:  # the client's map may be no better than before
            run.resend_ms = self._core.now_ms + RETRY_MS
            self.is_misplaced = True
        else:
            run.resend_ms = 0
        return error

    # ---- time ----------------------------------------------------------------------------------

    def tick(self) -> None:
        """Wake the participants whose time has come."""
        for participant in self.timers.take_due(self._core.now_ms):
            self.wake(participant)

    # ---- the session ---------------------------------------------------------------------------

    def end_session(self) -> None:
        """Handle the session's expiry: end all holds, and wake every participant."""
        self.lease_keeper.end_holds("the session has expired")
        assert not self.lease_keeper.holders
        for drop_copy in self.copies.values():
            drop_copy()
        for participant in self.runs:
            participant.forget_adoption()
            self.wake(participant)

    def wind_down(self, error: QuorateError) -> None:
        """Begin to close: end all holds and waits, but let the participants clean up."""
        self.lease_keeper.end_holds("the client was closed")
        for participant in self.runs:
            participant.wind_down(error)
            self.wake(participant)

    def end(self, error: QuorateError) -> None:
        """Stop all participants because the client is closing."""
        self.lease_keeper.end_holds("the client was closed")
        for participant in self.runs:
            participant.end(error)
        self.timers = Timetable()
        for table in (self.runs, self.ready):
            table.clear()
