"""Gives work to this node's two runners, and turns their answers into replies and outcomes.

Every node has its queries run. The leader also has commands, conversions and trials run, and
proposes what they did. Calls go to the fast runner, unless their method has lately been slow or has
ended a runner. So a bad method holds up other calls only once, and briefly.

    fast runner   ended after 0.5 s: the call goes to the slow runner
    slow runner   ended after 3 s: the call fails
    either        crashes: the call fails

The end of a runner undoes all of its work. So a session that has ended one shares no work in the
slow runner, and takes turns there with all others.

A command is run as soon as the leader has queued it for the log, and its entry waits a moment for
the outcome. Then both take one round. Otherwise the command is parked, and its outcome follows.

All of this is soft state: a new leader finds the parked writes in its tree, and begins again.

Invariants:
    * an object, and a session, is in at most one flight from its planning until its outcome
    * a request that has ended a runner for good is not run again
"""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, Final

from quorate.objects import work as w
from quorate.objects.wire import CONVERTING, RESTING, ended, failed
from quorate.objects.work import FAST, LANES, SLOW, Done, Moment, Outcome
from quorate.service.batch import Frames, Ran, Wake, read_runs
from quorate.service.connections import Connections
from quorate.service.controls import RunnerEnded
from quorate.service.objects.parked_requests import Need, may_have_commands, needs_of
from quorate.service.objects.runner_lane import SETS, Flight, Known, Lane
from quorate.service.objects.runner_marks import Marks
from quorate.service.submissions import Submissions
from quorate.tree.objects.effects import Effects
from quorate.tree.objects.outcomes import needs_conversion
from quorate.tree.objects.queries import Held, Query
from quorate.tree.objects.znodes import method_key
from quorate.tree.state import State

PATIENCE_MS: Final = 1_000
"""A command that has waited so long for a runner is put off: its session has more to send."""
RETRY_MS: Final = 200
CHECK_MS: Final = 100
CONVERSIONS_MAX: Final = 200


class RunnerSchedule:
    """See the module.

    Args:
        copies_bytes_max: for the saved size of the objects that each runner keeps.

    Attributes:
        is_due: ``plan`` may have something to do.
        is_hurried: the next entry should not wait; whoever tells the replica resets this.
        trials: those of ``class_switches.py`` that need a runner.
    """

    def __init__(
        self,
        state: State,
        connections: Connections,
        submissions: Submissions,
        random_bytes: Callable[[int], bytes],
        copies_bytes_max: int,
    ) -> None:
        self.is_due = self.is_hurried = False
        self.trials: list[Any] = []
        self._state, self._connections, self._submissions = state, connections, submissions
        self._random_bytes, self._copies_bytes_max = random_bytes, copies_bytes_max
        self._lanes = [Lane(number) for number in LANES]
        self._queries: list[Query] = []
        self._queued: dict[int, list[bytes]] = {}  # by session: frames on their way to the tree
        self._proposed: dict[int, Flight] = {}
        self._busy: dict[bytes | int, None] = {}  # paths and sessions
        self._wakes: dict[bytes, None] = {}
        self._marks = Marks()
        self._since: dict[int, tuple[int, int]] = {}  # by session: since when, and up to which byte
        self._overdue: dict[int, None] = {}
        self._converting: dict[bytes, None] = {}
        self._epoch = self._number = self._now_ms = self._check_ms = 0
        self._is_stuck = self._leads = self._holds = False

    # ---- input ---------------------------------------------------------------------------------

    def add_query(self, query: Query) -> None:
        """A client waits for this query."""
        self._queries.append(query)
        self.is_due = True

    def foresee(self, payload: bytes) -> bool:
        """The leader has queued this batch; return whether an outcome is about to follow."""
        has_commands = False
        if may_have_commands(self._state, payload):
            for run in read_runs(payload):
                if isinstance(run, Frames) and may_have_commands(self._state, run.frames):
                    self._queued.setdefault(run.session_id, []).append(run.frames)
                    has_commands = self.is_due = True
        holds = has_commands and self._lanes[FAST].flight is None
        self._holds |= holds
        return holds

    def on_frames(self, session_id: int, frames: bytes) -> None:
        """These frames of a session are being applied or parked."""
        queued = self._queued.get(session_id)
        if queued is not None and queued[0] == frames:
            del queued[0]
            if not queued:
                del self._queued[session_id]

    def add_wake(self, path: bytes) -> None:
        """The parked calls of an object are due, or a query waits for its conversion."""
        self._wakes[path] = None
        self.is_due = True

    def follow(self, epoch: int) -> None:
        """Note the latest epoch that this node knows, whoever leads it."""
        self.is_due |= bool(self._state.parking.sessions)
        if epoch != self._epoch:
            self._epoch, self._queued = epoch, {}
            self._proposed, self._busy, self._since, self._overdue = {}, {}, {}, {}

    def tick(self, now_ms: int) -> None:
        """Put off what has waited too long, and try again what could not be planned."""
        self._now_ms = now_ms
        self._adopt_conversions()
        for path in self._converting:
            self._submissions.add_run(Wake(path))
        self._converting.clear()
        if now_ms >= self._check_ms:
            self._check_ms = now_ms + CHECK_MS
            self._check_ages()
        state = self._state
        self._is_stuck = False
        has_work = self._queries or self._wakes or self.trials
        self.is_due |= bool(has_work or (self._leads and (self._since or state.host.unconverted)))

    def _adopt_conversions(self) -> None:
        """Take from the auditor the outdated objects whose code does not run in the node."""
        state, host = self._state, self._state.host
        for path in list(islice(host.outdated, 10 * CONVERSIONS_MAX)):
            znode = state.objects.get(path)
            active = None if znode is None else znode.instance.active
            if active is not None and active.kind is not None and state.has_runner(active):
                host.unconverted[path] = host.outdated.pop(path)

    def _check_ages(self) -> None:
        now_ms, before = self._now_ms, self._since
        self._since, self._overdue = {}, {}
        for session_id, parked in self._state.parking.sessions.items():
            if parked.needs_runner:
                since_ms, end = before.get(session_id, (0, 0))
                if parked.applied_bytes >= end:
                    since_ms, end = now_ms, parked.applied_bytes + parked.size_bytes
                self._since[session_id] = (since_ms, end)
                if now_ms - since_ms > PATIENCE_MS:
                    self._overdue[session_id] = None
        self._marks.expire(now_ms)

    # ---- planning ------------------------------------------------------------------------------

    def plan(self, leads: bool, time_ms: int, date_ms: int) -> list[tuple[int, bytes]]:
        """The work for idle runners, by lane; ``leads``: this node may propose."""
        planned = self._plan(leads, time_ms, date_ms)
        flight = self._lanes[FAST].flight
        self.is_hurried |= self._holds and (flight is None or not flight.sessions)
        self._holds = False
        return planned

    def _plan(self, leads: bool, time_ms: int, date_ms: int) -> list[tuple[int, bytes]]:
        state = self._state
        self.is_due = False
        self._leads = leads and all(it.kind is not None for it in state.classes.values())
        is_ready = self._leads and not self._is_stuck
        has_commands = is_ready and bool(self._queued or state.parking.sessions or self._wakes)
        has_upkeep = (is_ready and bool(state.host.unconverted)) or (leads and bool(self.trials))
        if not (self._queries or has_commands or has_upkeep):
            return []
        facts = (state.zxid, state.floor, state.withholds)
        moment = Moment(time_ms, date_ms, 0, facts[0], facts[1], facts[2])
        if has_commands and self._overdue:
            self._put_off(moment)
        planned: list[tuple[int, bytes]] = []
        for lane in reversed(self._lanes):
            is_needed = lane.number == FAST or bool(self._marks.slow) or has_upkeep
            if is_needed and lane.flight is None and self._now_ms >= lane.resume_ms:
                flight = Flight(state, lane, moment, self._epoch, self._copies_bytes_max)
                if lane.number == SLOW and self._marks.suspects:
                    self._fill_in_turn(flight, has_commands, has_upkeep)
                else:
                    self._fill(flight, has_commands, has_upkeep and lane.number == SLOW)
                if flight.items:
                    planned.append((lane.number, self._send(flight)))
                elif flight.sessions:
                    self._propose(flight, None)
        return planned

    def _fill_in_turn(self, flight: Flight, has_commands: bool, has_upkeep: bool) -> None:
        """Give the work to one suspect, or to all other sessions."""
        lane, waiting = flight.lane, {*self._state.parking.sessions, *self._queued}
        waiting.update([query.session_id for query in self._queries])
        suspects = [each for each in self._marks.suspects if each in waiting]
        for suspect in [0, *suspects] if lane.suspect else [*suspects, 0]:
            flight.suspect = suspect
            self._fill(flight, has_commands, has_upkeep and not suspect)
            if flight.sessions or flight.queries or flight.opened or flight.trial is not None:
                lane.suspect = suspect
                self._marks.put_last(suspect)
                return

    def _admits(self, flight: Flight, session_id: int) -> bool:
        if flight.suspect:
            return session_id == flight.suspect
        return flight.lane.number == FAST or session_id not in self._marks.suspects

    def _fill(self, flight: Flight, has_commands: bool, has_upkeep: bool) -> None:
        """A runner may do only the beginning of its work, so each kind comes first in turn."""
        first = flight.lane.works
        for turn in range(first, first + 4):
            if turn % 4 == 0:
                self._add_queries(flight)
            elif turn % 4 == 1 and has_commands:
                self._add_sessions(flight)
            elif turn % 4 == 2 and has_commands and not flight.suspect:
                self._add_wakes(flight)
            elif turn % 4 == 3 and has_upkeep:
                self._add_conversions(flight)

    def _send(self, flight: Flight) -> bytes:
        flight.lane.flight = flight
        flight.lane.works += 1
        flight.moment = flight.moment._replace(seed=int.from_bytes(self._random_bytes(7)))
        self._hold(flight)
        return flight.encode({key: each[0] for key, each in self._marks.verdicts.items()})

    def _lane_of(self, method: bytes, path: bytes) -> int:
        return SLOW if method in self._marks.slow or path in self._marks.slow else FAST

    def _lane_of_need(self, need: Need) -> int:
        if not self._marks.slow:
            return FAST
        method = SETS if need.is_set else method_key(need.active.name, need.data)
        return self._lane_of(method, need.path)

    def _add_queries(self, flight: Flight) -> None:
        left: list[Query] = []
        for query in self._queries:
            client = self._connections.clients.get(query.connection)
            if query.reply or client is None:
                continue
            is_here = self._lane_of(query.method, query.path) == flight.lane.number
            is_here = is_here and self._admits(flight, query.session_id)
            if is_here and not flight.is_full and self._connections.takes_answer(client, query):
                flight.add_query(query)
            else:
                left.append(query)
        self._queries = left

    def is_ready(self, path: bytes) -> bool:
        """Whether commands may run on the leader's copy of an object now."""
        state, znode = self._state, self._state.objects.get(path)
        if path in self._busy or path in state.frozen or path in state.host.doubts:
            return False
        if znode is not None and not znode.instance.is_stored and path in state.host.unsealed:
            return False  # it would replace all copies, and no audit has confirmed it yet
        return not state.is_locked(path)

    def _is_wake_due(self, path: bytes, time_ms: int) -> bool:
        return (
            path in self._wakes or self._state.host.timers.due_ms.get(path, time_ms + 1) <= time_ms
        )

    def _add_wakes(self, flight: Flight) -> None:
        state = self._state
        for path in list(self._wakes):
            znode = state.objects.get(path)
            if znode is None or not (znode.children or znode.instance.is_outdated):
                state.host.timers.cancel(path)
                del self._wakes[path]
            elif not state.has_runner(znode.instance.active):
                del self._wakes[path]
            elif flight.is_full or self._lane_of(b"", path) != flight.lane.number:
                continue
            elif path not in flight.opened and self.is_ready(path):
                flight.open(path, znode.instance.active, True)

    def _add_sessions(self, flight: Flight) -> None:
        parking = self._state.parking.sessions
        for session_id in {**dict.fromkeys(parking), **dict.fromkeys(self._queued)}:
            if flight.is_full:
                return
            parked, first = parking.get(session_id), len(flight.items)
            is_free = session_id not in self._busy and self._admits(flight, session_id)
            if is_free and (parked is None or parked.needs_runner):
                count = self._add_session(flight, session_id)
                if count > 0 or (count == 0 and parked is not None):
                    flight.sessions[session_id] = first

    def _needs(self, session_id: int) -> Iterator[Need]:
        state = self._state
        session, parked = state.sessions.get(session_id), state.parking.sessions.get(session_id)
        runs = [*(() if parked is None else parked.runs), *self._queued.get(session_id, ())]
        return iter(()) if session is None else needs_of(state, session, runs)

    def _add_session(self, flight: Flight, session_id: int) -> int:
        """Add the requests that can run here, in order; return how many, or -1: they must wait."""
        count, has_more = 0, False
        for need in self._needs(session_id):
            is_here = self._lane_of_need(need) == flight.lane.number
            if not has_more and (flight.is_full or not is_here):
                return count or -1
            if not need.is_set and need.key in self._marks.verdicts:
                flight.refusals[need.key] = ended(self._marks.verdicts[need.key][0])
            elif need.is_set or flight.names.get(need.path) == need.active.name:
                flight.add_need(need)
            elif need.path not in flight.opened and self.is_ready(need.path):
                flight.open(need.path, need.active, self._is_wake_due(need.path, flight.moment[0]))
                flight.add_need(need)
            else:
                return count or -1
            count, has_more = count + 1, need.has_more
        return count

    def _add_conversions(self, flight: Flight) -> None:
        state, host = self._state, self._state.host
        count = CONVERSIONS_MAX if self._leads and not self._is_stuck else 0
        for path in list(islice(host.unconverted, count)):
            znode = state.objects.get(path)
            if znode is None or not znode.instance.is_outdated:
                del host.unconverted[path]
            elif not state.has_runner(znode.instance.active):
                host.outdated[path] = host.unconverted.pop(path)
            elif not flight.is_full and path not in flight.opened and self.is_ready(path):
                flight.open(path, znode.instance.active, bool(znode.children))
        for trial in self.trials[:1]:  # also without the active code, which it is to replace
            for path in trial.next_paths(CONVERSIONS_MAX):
                if not flight.is_full:
                    flight.trial = trial
                    flight.add_trial(path, trial.new)

    def _put_off(self, moment: Moment) -> None:
        """Refuse the commands of sessions that have waited too long; their clients repeat them."""
        state = self._state
        flight = Flight(state, Lane(FAST), moment, self._epoch, 0)
        for session_id in list(self._overdue):
            parked = state.parking.sessions.get(session_id)
            if parked is not None and parked.needs_runner and session_id not in self._busy:
                del self._overdue[session_id]
                self._refuse(flight, session_id, RESTING)
        if flight.sessions:
            self._propose(flight, None)

    def _refuse(self, flight: Flight, session_id: int, answer: bytes) -> None:
        for need in self._needs(session_id):
            if need.is_set:  # it cannot be put off
                return
            verdict = self._marks.verdicts.get(need.key)
            flight.refusals[need.key] = answer if verdict is None else ended(verdict[0])
            flight.sessions[session_id] = 0

    # ---- answers of runners --------------------------------------------------------------------

    def on_done(self, number: int, data: bytes) -> None:
        """A runner has answered."""
        lane, done = self._lanes[number], w.decode(Done, data)
        flight, lane.flight, lane.failures = lane.flight, None, 0
        assert flight is not None
        self.is_due = True
        self._state.host.reports.extend(done.reports)
        for index, key in done.slow:
            self._marks.add_slow(flight.mark_of(index, key), self._now_ms)
        for key in done.used:
            self._marks.verdicts.pop(key, None)
        for path in done.unconvertible:  # until a call, a set or other code
            self._wakes.pop(path, None)
            self._state.host.timers.cancel(path)
            self._state.host.unconverted.pop(path, None)
        for item in flight.items[done.items_done :]:
            if item[0] in (w.DROP, w.LOAD, w.FOLLOW):
                lane.doubt((item[1], item[2]))
        self._answer_queries(flight, done.answers)
        if flight.trial is not None:
            tried = [item for item in flight.items[: done.items_done] if item[0] == w.TRY]
            flight.trial.take([(item[1], done.answers.pop(item[2], b"")) for item in tried])
        self._release(flight)
        flight.keep_only(done.items_done)
        if flight.epoch == self._epoch and (flight.sessions or flight.opened):
            self._propose(flight, done)

    def _answer_queries(self, flight: Flight, answers: dict[int, bytes]) -> None:
        left: list[Query] = []
        for key, query in flight.queries.items():
            answer = answers.pop(key, None)
            if answer is None:
                left.append(query)
                continue
            self._connections.answer_query(query, answer)
            if answer == CONVERTING:
                self._converting[query.path] = None
        self._queries = left + self._queries
        flight.queries = {}

    def on_ended(self, event: RunnerEnded) -> None:
        """A runner has ended or could not be started; all that its work has done is lost."""
        lane = self._lanes[event.lane]
        flight, lane.flight = lane.flight, None
        lane.clear()
        self.is_due = True
        if flight is None:
            return
        self._release(flight)
        answers: dict[int, bytes] = {}
        if event.key and 0 <= event.item < len(flight.items):
            self._blame(flight, event, answers)
        else:
            self._fail_all(flight, event, answers)
        self._answer_queries(flight, answers)

    def _blame(self, flight: Flight, event: RunnerEnded, answers: dict[int, bytes]) -> None:
        mark, item = flight.mark_of(event.item, event.key), flight.items[event.item]
        self._marks.add_slow(mark, self._now_ms)
        if event.is_late and event.lane == FAST:
            return
        if session_id := flight.session_of(event.item):
            self._marks.add_suspect(session_id, self._now_ms)
        verdict = event.reason
        method = flight.method_of(event.item, event.key)
        fields: dict[str, object] = {"method": method, "path": item[1].decode(), "reason": verdict}
        self._state.host.reports.append(("call_ended", fields))
        if item[0] == w.QUERY:
            answers[event.key] = ended(verdict)
        else:
            self._marks.add_verdict(event.key, verdict, self._now_ms)

    def _fail_all(self, flight: Flight, event: RunnerEnded, answers: dict[int, bytes]) -> None:
        """No request is to blame. One such end is no cause to fail any: the runner may be old."""
        lane, state = flight.lane, self._state
        lane.failures += 1
        for path in flight.woken:  # they cannot be refused, and must not join every later work
            self._marks.add_slow(path, self._now_ms)
        if lane.failures < 2:
            return
        lane.resume_ms = self._now_ms + RETRY_MS
        state.host.reports.append(("runner_failed", {"reason": event.reason}))
        answer = failed(f"the node's runner {event.reason}; nothing changed")
        answers.update(dict.fromkeys(flight.queries, answer))
        refusing = Flight(state, Lane(FAST), flight.moment, flight.epoch, 0)
        for session_id in flight.sessions if flight.epoch == self._epoch else ():
            self._refuse(refusing, session_id, answer)
        if refusing.sessions:
            self._propose(refusing, None)

    # ---- outcomes ------------------------------------------------------------------------------

    def _hold(self, flight: Flight) -> None:
        self._busy.update(dict.fromkeys([*flight.sessions, *flight.opened]))

    def _release(self, flight: Flight) -> None:
        if flight.epoch == self._epoch:
            for session_id in flight.sessions:
                self._busy.pop(session_id, None)
            for path in flight.opened:
                self._busy.pop(path, None)

    def _propose(self, flight: Flight, done: Any) -> None:
        transcripts, sets = ([], {}) if done is None else (done.transcripts, done.sets)
        refusals = flight.refusals if done is None else flight.refusals | done.answers
        outcome = Outcome(flight.moment, list(flight.sessions), transcripts, refusals, sets)
        self._number += 1
        self._proposed[self._number] = flight
        flight.items, self.is_hurried = [], True
        self._hold(flight)
        self._submissions.add_run(Ran(self._epoch, self._number, w.encode(outcome)))

    def on_applied(self, number: int, effects: Effects, has_progress: bool) -> None:
        """An outcome that this process has proposed was applied, with these effects left."""
        flight, state = self._proposed.pop(number, None), self._state
        if flight is None:
            return
        self._release(flight)
        self.is_due, self._is_stuck = True, not has_progress
        for path in flight.woken:
            if path in effects.places:
                self._wakes.pop(path, None)
        for session_id in flight.sessions:
            parked = state.parking.sessions.get(session_id)
            if parked is None or parked.applied_bytes >= self._since.get(session_id, (0, 0))[1]:
                self._since.pop(session_id, None)
                self._overdue.pop(session_id, None)
        for path, place in effects.places.items():
            znode, slot = state.objects.get(path), (path, False)
            if (
                znode is None
                or znode.instance is not place.instance
                or slot not in flight.lane.known
            ):
                continue
            if place.has_all_changes and not needs_conversion(znode.instance):
                held, version = Held(znode.instance), znode.instance.active.version
                flight.lane.remember(slot, Known(held.chain, held.count, version, held.size_bytes))
