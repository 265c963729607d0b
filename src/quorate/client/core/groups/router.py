"""One client of several groups, as a pure state machine over its sessions.

Whoever drives a ``SessionCore`` makes a router once that has a layout, and calls the router in its
place from then on. The events of a connection still go to its own session.

    submit, enter, watch, tick  ->  Router  ->  take: the effects of each session that has some

``sessions.py`` opens the sessions, ``dispatch.py`` routes requests, ``watches.py`` watches,
``claims.py`` moves participants, and ``runner.py`` runs procedures. The work of a turn does not
grow with the number of idle sessions.

Invariant: no session closes before the work under all holds has ended, or a lease has passed.

See docs/operations/groups.md.
"""

from collections.abc import Iterator
from typing import Any, Final

from quorate.client.core.effects import Effects
from quorate.client.core.groups.bypass import Bypass
from quorate.client.core.groups.claims import Claims
from quorate.client.core.groups.dispatch import Dispatch
from quorate.client.core.groups.procedure import Procedure, Role
from quorate.client.core.groups.runner import ProcedureRunner
from quorate.client.core.groups.sessions import Sessions
from quorate.client.core.groups.watches import Watches
from quorate.client.core.host_selector import Rng
from quorate.client.core.recipes.participant import Participant
from quorate.client.core.requests import Origin, Request, add_watch
from quorate.client.core.session import CLOSE_TIMEOUT_MS, SessionCore
from quorate.client.core.watching import WatchInbox
from quorate.client.errors import ClientClosed
from quorate.client.values import State
from quorate.errors import QuorateError
from quorate.protocol.directory import Directory
from quorate.protocol.groups import signed
from quorate.protocol.shards import ShardMap

_CLOSED: Final = State.CLOSED
_NO_EFFECTS: Final = Effects(False, None, b"", [], [], [], [])


class Router:
    """Presents the sessions in several groups as one client; the ``Context`` of procedures.

    Args:
        entry: the first session. It has a layout, and ``take`` has not been called since.
        now_ms: the time on a monotonic clock.

    Attributes:
        cores: all sessions, the entry first. None is ever removed.
        failure: the fatal error that closed the client.
        is_closing: the client is closed or about to be.
        bypassed_locks: calling threads count here the locks that they take or release themselves.
    """

    def __init__(self, entry: SessionCore, now_ms: int) -> None:
        assert entry.layout is not None
        self.rng: Rng = entry.rng
        self.failure: QuorateError | None = None
        self.is_closing = False
        self.bypassed_locks = 0
        sessions = self._sessions = Sessions(entry, entry.layout, now_ms)
        self.cores = sessions.cores
        self._runner = ProcedureRunner(sessions)
        self._watches = Watches(sessions, self._runner)
        self._dispatch = Dispatch(self, sessions, self._runner, self._watches)
        self._claims = Claims(sessions, self._runner, self._dispatch.on_moved, self._on_lapse)
        self._deadlines: dict[SessionCore, int] = {}
        self._calls_due_ms = self._work_due_ms = 0  # of a closing client
        self._states: list[State] = []  # for callers, and of no session
        self._take_over()

    def _take_over(self) -> None:
        """Take over the watches, recipes and requests that the first session already has."""
        entry = self.entry
        self._sessions.follow_map(self.shards)
        self._dispatch.note_ephemerals(entry)
        for inbox in list(entry.watching):
            entry.watching.remove(inbox)
            inbox.is_over = False
            self._watches.add(inbox)
            if inbox.is_armed:
                self._watches.follow(inbox)
        self._claims.follow(ShardMap(-2, {}, {}, [], 0))  # it may have been a single cluster
        recalled = entry.traffic.recall()
        for request in entry.traffic.pending():
            if request.origin is Origin.CALLER:
                self._dispatch.adopt(request, entry)
        self._dispatch.release(is_new_map=True)
        for request in recalled:
            self._dispatch.submit(request)
        if entry.is_closing:
            self.close(self.now_ms)

    # ---- what it knows -------------------------------------------------------------------------

    @property
    def now_ms(self) -> int:
        """The latest monotonic time that was passed to the router."""
        return self._sessions.now_ms

    @now_ms.setter
    def now_ms(self, now_ms: int) -> None:
        self._sessions.now_ms = now_ms

    @property
    def entry(self) -> SessionCore:
        """The client's first session; the root group's if the first group has been removed."""
        return self._sessions.entry

    @property
    def entry_group(self) -> int:
        """The number of the group that the ``entry`` session is connected to."""
        return self._sessions.entry_group

    @property
    def directory(self) -> Directory:
        """The addresses of each group's nodes, in the newest version that any node has sent."""
        return self._sessions.directory

    def owns(self, participant: Participant) -> bool:
        """Whether a participant, such as a holder, runs in a session of this client."""
        return participant.core in self.cores

    def sign(self, home: int, number: int) -> int:
        """A transaction's number as it is sent, once the commit session at its home is open."""
        core = self._sessions.session_for(home, Role.COMMIT)
        has_teams = core.layout is not None and core.layout.scope is not None
        return signed(number, core.password) if has_teams else number

    def pin_group(self, group: int) -> None:
        """Take the addresses of this group, if not 0, from the first session alone."""
        if group != self._sessions.pinned:
            self._sessions.pinned = group
            self._sessions.merge_directories()

    @property
    def shards(self) -> ShardMap:
        """The newest shard map that any node has sent."""
        return self._sessions.shards

    @property
    def namespace(self) -> bytes:
        """What tells the groups that this client uses from others."""
        return self._sessions.namespace

    @property
    def expiries(self) -> int:
        """A count of session expiries and lost lock leases; compare it to detect a new one."""
        return self._sessions.expiries

    @property
    def milestones(self) -> int:
        """A counter that rises when local copies must be reread, as watch events may lag."""
        return self._sessions.milestones + self.bypassed_locks

    @property
    def request_bytes_max(self) -> int:
        """The largest request that the node of the first session accepts."""
        return self.entry.traffic.request_bytes_max

    @property
    def state(self) -> State:
        """The client's connection state: the worst among the main sessions that ever connected."""
        return self._sessions.state

    def state_at(self, now_ms: int) -> State:
        """Return the connection state at ``now_ms``, even if a pause has delayed ``tick``."""
        return _CLOSED if self.is_closing else self._sessions.state_at(now_ms)

    @property
    def last_failure(self) -> str:
        """Why a main session is not connected, for error messages."""
        down = (core for core in self._sessions.mains.values() if core.state is not State.CONNECTED)
        return next(down, self.entry).last_failure

    @property
    def has_holders(self) -> bool:
        """Whether the client holds a lock in any group, as of the last ``take``."""
        return any(core.lease_keeper.holders for core in self._dispatch.sessions_with_ephemerals)

    @property
    def participants(self) -> Iterator[Participant]:
        """The recipes in progress, in all groups."""
        return (each for core in self._sessions.mains.values() for each in core.participants)

    def group_of(self, wire_path: bytes) -> int:
        """The group that a request for this path goes to."""
        return self._sessions.shards.owner_of(wire_path) or self.entry_group

    def core_of(self, wire_path: bytes) -> SessionCore:
        """Return the main session in the path's group; the first session if none is open there."""
        return self._sessions.mains.get(self.group_of(wire_path), self.entry)

    # ---- for callers; ``SessionCore`` describes most of these ----------------------------------

    def submit(self, request: Request[Any], now_ms: int) -> None:
        """Queue a request in the group that owns its path."""
        self._sessions.now_ms = now_ms
        if self.is_closing:
            self._refuse(request)
            return
        if self._sessions.followed is not self._sessions.shards:
            self._follow_map()
        self._dispatch.submit(request)

    def run(self, procedure: Procedure[Any], request: Request[Any], now_ms: int) -> None:
        """Start a procedure, and complete ``request`` with its result or error."""
        self._sessions.now_ms = now_ms
        request.deadline_ms = now_ms + self.entry.settings.request_timeout_ms
        if self.is_closing:
            self._refuse(request)
        else:
            self._runner.start(procedure, request)

    def spawn(self, procedure: Procedure[None]) -> None:
        """Run a procedure that no caller waits for. Closing waits for it, briefly."""
        self._runner.start(procedure)

    def _refuse(self, request: Request[Any]) -> None:
        error = self.failure or ClientClosed("this client is closed")
        self._sessions.main(self.entry_group).traffic.finish(request, None, error)

    def give_up(self, request: Request[Any]) -> None:
        """Cancel a request. If it was already sent, it may still take effect."""
        request.is_settled = True
        self._dispatch.forget(request)

    def time_out(self, request: Request[Any]) -> None:
        """Fail a request whose ``due_ms`` has passed, unless a procedure handles it."""
        self._dispatch.time_out(request)

    def enter(self, participant: Participant, now_ms: int) -> None:
        """Start a recipe, such as a lock attempt, in the group that owns its path."""
        self._sessions.now_ms = now_ms
        if self._sessions.followed is not self._sessions.shards:
            self._follow_map()
        group = self.entry_group if self.is_closing else self.group_of(participant.wire_parent)
        self._sessions.main(group).enter(participant, now_ms)

    def leave(self, participant: Participant, now_ms: int) -> None:
        """Release a participant or cancel its wait."""
        self._core_of(participant, now_ms).leave(participant, now_ms)

    def wake(self, participant: Participant, now_ms: int) -> None:
        """Schedule a recipe to run again, because the application has changed its state."""
        self._core_of(participant, now_ms).wake(participant, now_ms)

    def _core_of(self, participant: Participant, now_ms: int) -> SessionCore:
        self._sessions.now_ms = now_ms
        core: SessionCore = getattr(participant, "core", self.entry)  # it may not have entered
        self.touch(core)
        return core

    def watch(self, inbox: WatchInbox, path: str) -> Request[None]:
        """Register a watch's event queue; return the ``add_watch`` request to submit for it."""
        self._watches.add(inbox)
        return add_watch(inbox.wire_path, path, recursive=inbox.recursive)

    def unwatch(self, inbox: WatchInbox) -> None:
        """Remove a watch from all groups in which it is registered."""
        self._watches.remove(inbox)

    # ---- for the engine ------------------------------------------------------------------------

    def touch(self, core: SessionCore) -> None:
        """Mark a session as changed, so that the next ``take`` collects its effects."""
        self._sessions.touched[core] = None

    def bypass(self) -> Bypass | None:
        """Let blocking callers use the sessions directly until ``deadline_ms``; None if busy."""
        sessions = self._sessions
        if self._dispatch or self._sessions.needs_release or self.is_closing:
            return None
        return None if sessions.touched or sessions.claims else Bypass(sessions, self._dispatch)

    def tick(self, now_ms: int) -> None:
        """Handle timeouts and pings. Due at ``deadline_ms``; an earlier call is harmless."""
        self._sessions.now_ms = now_ms
        for core in self.cores:
            core.tick(now_ms)
            self._sessions.by_core[core].unblock()
            self.touch(core)
        self._sessions.tick()
        self._states += self._sessions.report_unreached()
        self._runner.tick()
        self._dispatch.tick()

    @property
    def deadline_ms(self) -> int | None:
        """When ``tick`` is due, as of the last ``take``; None: never."""
        dues_ms = [*self._deadlines.values()]
        if self._runner.timers:
            dues_ms += [due_ms for due_ms, _ in self._runner.timers.values()]
        if self._dispatch.deferred:
            dues_ms += self._dispatch.deadlines_ms()
        if self.is_closing and dues_ms and self.now_ms < self._calls_due_ms:
            dues_ms.append(self._calls_due_ms)
        return min(dues_ms) if dues_ms else None

    def take(self) -> list[tuple[SessionCore, Effects]]:
        """Return the pending effects and clear them. A session may occur more than once."""
        sessions, dispatch, runner = self._sessions, self._dispatch, self._runner
        touched, taken = sessions.touched, []
        while True:
            if dispatch.sessions_with_ephemerals or sessions.lost:
                self._fail_unguarded_writes()
            if sessions.followed is not sessions.shards:
                self._follow_map()
            elif sessions.needs_release:
                dispatch.release(is_new_map=False)
            if self._states:
                taken.append((self.entry, _NO_EFFECTS._replace(states=self._states)))
                self._states = []
            if runner.ready:
                runner.advance()
            if touched:
                core = next(iter(touched))
                del touched[core]
                if (effects := self._take_from(core)) != _NO_EFFECTS:
                    taken.append((core, effects))
            elif self.is_closing and not sessions.is_over and self._may_close():
                self._close_sessions()
            else:
                break
        if sessions.is_over and sessions.state is not _CLOSED and not self._deadlines:
            sessions.state = _CLOSED
            taken.append((self.entry, _NO_EFFECTS._replace(states=[_CLOSED])))
        return taken

    def _take_from(self, core: SessionCore) -> Effects:
        core.now_ms = self._sessions.now_ms
        hang_up, dial, out, states, woken, finished, changed = core.take()
        if (due_ms := core.deadline_ms) is None:
            self._deadlines.pop(core, None)
        else:
            self._deadlines[core] = self._sessions.by_core[core].next_check_ms(due_ms)
        if (
            core.lease_keeper.holders
            or core.traffic.has_ephemerals
            or self._dispatch.sessions_with_ephemerals
        ):
            self._dispatch.note_ephemerals(core)
        if core.participants.is_misplaced or core.participants.wants_claim:
            self._claims.check_session(core)
        if changed:
            self._sessions.milestones += 1
        if states:
            states = self._on_states(core, states)
        if woken:
            woken = self._watches.wake(woken)
        if finished:
            finished = self._dispatch.filter_results(finished)
        effects = (hang_up, dial, out, states, woken, finished, changed)
        return tuple.__new__(Effects, effects)

    def _on_states(self, core: SessionCore, states: list[State]) -> list[State]:
        self._runner.on_state()
        is_fatal = core.failure is not None and core.failure is self._sessions.failure
        if is_fatal or all(main.state is _CLOSED for main in self._sessions.mains.values()):
            if not self.is_closing:
                self.failure = core.failure
                self.end()
            return []
        return self._sessions.report(core, states)

    def _follow_map(self) -> None:
        old, self._sessions.followed = self._sessions.followed, self._sessions.shards
        self._claims.follow(old)
        self._states += self._sessions.follow_map(old) + self._sessions.report_unreached()
        self._watches.remap(old)
        self._dispatch.release(is_new_map=True)

    def _on_lapse(self, core: SessionCore) -> None:
        """Report the state LOST: moved ephemeral znodes expired before ``core`` claimed them."""
        self._sessions.by_core[core].report_loss()
        self._states += (State.LOST, self._sessions.state)

    def _fail_unguarded_writes(self) -> None:
        """Check leases, and fail unsent writes that relied on a lost lock or session.

        This runs before any session sends, because ``tick`` may be overdue after a process pause.
        """
        sessions = self._sessions
        for core in self._dispatch.sessions_with_ephemerals:
            core.now_ms = sessions.now_ms
            core.lease_keeper.check_lease()
        while sessions.lost:
            self._dispatch.fail_bound(sessions.lost.pop())

    # ---- closing -------------------------------------------------------------------------------

    def close(self, now_ms: int) -> None:
        """Refuse new calls; close the sessions once recipes and requests end or time out."""
        self._sessions.now_ms = now_ms
        if self.is_closing:
            return
        self.is_closing = True
        mains = self._sessions.mains.values()
        spans_ms = [core.work_span_ms for core in mains if core.participants.are_at_work]
        self._calls_due_ms = now_ms + CLOSE_TIMEOUT_MS
        self._work_due_ms = now_ms + max([CLOSE_TIMEOUT_MS, *spans_ms])
        self._runner.close()
        for core in mains:
            core.now_ms = now_ms
            core.wind_down(self._work_due_ms)
            self.touch(core)

    def _may_close(self) -> bool:
        """Whether the recipes and requests in all groups have ended, or their grace period has.

        Sessions close together: work under a lock in one group may rely on ephemerals in another.
        """
        if any(core.participants.are_at_work for core in self._sessions.mains.values()):
            return self.now_ms >= self._work_due_ms
        return self.now_ms >= self._calls_due_ms or not (self._dispatch or self._runner)

    def _close_sessions(self) -> None:
        self._sessions.is_over = True
        self._dispatch.fail_deferred(ClientClosed, "the client was closed")
        for core in self.cores:
            core.close(self.now_ms)
            self.touch(core)

    def end(self) -> None:
        """Close the client at once and permanently, without notifying the nodes."""
        self.is_closing = self._sessions.is_over = True
        self._runner.close()
        self._dispatch.fail_deferred(ClientClosed, "the client was closed")
        for core in self.cores:
            core.end()
            self.touch(core)
