"""Sends each request of a caller to the group that owns its path, or to a procedure.

A session resends an unanswered write to its own group, which has the stored reply. Only ``Moved``
proves that a request has not happened, and lets it go elsewhere as a new command.

Invariants:
    * a request does not overtake an earlier one that may still be sent on to the same group
    * a write that was submitted under a hold is not sent once that hold's lease or session is lost
    * a guarded write is submitted only to the session of its holds, or under their pins
"""

from typing import Any, Final, TypeAlias

from quorate.client.core import requests
from quorate.client.core.groups.listing import await_map
from quorate.client.core.groups.messages import owner_of
from quorate.client.core.groups.pins import Pin, Pins
from quorate.client.core.groups.procedure import Context, Procedure, Role, Send
from quorate.client.core.groups.procedures import Procedures, refusal
from quorate.client.core.groups.runner import ProcedureRunner
from quorate.client.core.groups.sessions import Sessions
from quorate.client.core.groups.snapshots import Snapshots
from quorate.client.core.groups.watches import Watches
from quorate.client.core.guard import NOT_AWAITED, refusal_of
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.requests import SYNC_PATH, Kind, Request
from quorate.client.core.session import SessionCore
from quorate.client.errors import ExpiredBefore, ExpiredMeanwhile, Moved, Unreachable, where_of
from quorate.client.values import State
from quorate.errors import OutcomeUnknown, QuorateError, UsageError
from quorate.objects.wire import PARKED
from quorate.protocol.jute import INT, Reader, encode_buffer
from quorate.protocol.shards import OWN_GROUP
from quorate.protocol.zookeeper import OpCode

Finished: TypeAlias = list[tuple[Request[Any], Any, QuorateError | None]]

BACKOFF_MS_MIN: Final = 10
BACKOFF_MS_MAX: Final = 1_000

_SYNC: Final = int(OpCode.SYNC)
_ADD_WATCH: Final = int(OpCode.ADD_WATCH)
_RESHARD: Final = int(OpCode.RESHARD)
_EPHEMERALS: Final = int(OpCode.GET_EPHEMERALS)
_PATHLESS: Final = frozenset(
    map(int, (OpCode.AUTH, OpCode.WHO_AM_I, OpCode.PENDING, OpCode.MOVES, OpCode.CUT))
)
_OF_SNAPSHOTS: Final = frozenset(map(int, (OpCode.TURN, OpCode.IN_VIEW)))
_SPECIAL: Final = _PATHLESS | _OF_SNAPSHOTS | {_SYNC, _ADD_WATCH, _EPHEMERALS}
_FREQUENT: Final = frozenset(
    map(int, (OpCode.GET_DATA, OpCode.SET_DATA, OpCode.EXISTS, OpCode.CALL, OpCode.ASK))
)
"""Opcodes with a fast path: they go to the group that owns the path, unless it is spread."""

_unpack_size: Final = INT.unpack_from
_WRITE: Final = Kind.WRITE
_READ: Final = Kind.READ


class _Call:
    """The routing state of one unanswered request.

    Attributes:
        relies_on: the sessions whose locks or ephemeral znodes a write may rely on.
        core: the session it was submitted to; None if it is deferred or a procedure handles it.
        version: the version of the shard map by which it was routed.
        backoff_ms, retry_ms: after ``Moved`` without a newer map: how long it waits, until when.
        pins: by holder, what keeps its znode for this write.
    """

    __slots__ = ("backoff_ms", "core", "pins", "relies_on", "retry_ms", "version")

    def __init__(self, relies_on: tuple[SessionCore, ...]) -> None:
        self.relies_on = relies_on
        self.core: SessionCore | None = None
        self.pins: dict[ContenderCore, Pin] | None = None
        self.version = self.backoff_ms = self.retry_ms = 0


class Dispatch:
    """Routes a client's requests to groups, and reroutes them in order when shards move.

    Attributes:
        sessions_with_ephemerals: the main sessions that have locks or other ephemeral znodes.
        deferred: the requests that wait here, for earlier requests or for a newer shard map.
    """

    def __init__(
        self, context: Context, sessions: Sessions, runner: ProcedureRunner, watches: Watches
    ) -> None:
        self.sessions_with_ephemerals: tuple[SessionCore, ...] = ()
        self._context = context
        self._procedures, self._snapshots = Procedures(context), Snapshots(context)
        self._pins = Pins(context, sessions)
        self._sessions, self._runner, self._watches = sessions, runner, watches
        self._timeout_ms = sessions.entry.settings.request_timeout_ms
        self._calls: dict[Request[Any], _Call] = {}  # in the order of submission
        self.deferred: dict[Request[Any], _Call] = {}
        self._blocked: set[int] = set()  # groups for which an earlier request is on its way

    def __len__(self) -> int:
        return len(self._calls)

    def submit(self, request: Request[Any]) -> None:
        """Send a request, unless it has to wait for earlier ones."""
        request.deadline_ms = self._sessions.now_ms + self._timeout_ms
        if request.opcode in _SPECIAL:
            self._submit_special(request)
            return
        relies_on = self.sessions_with_ephemerals if request.kind is _WRITE else ()
        if relies_on:
            request.is_bound = True
        call = self._calls[request] = _Call(relies_on)
        if self._blocked and self.must_wait(self._target_of(request)):
            self.deferred[request] = call
        else:
            self._send(request, call)

    def adopt(self, request: Request[Any], core: SessionCore) -> None:
        """Start tracking a request that a session sent before the router existed."""
        if request.opcode not in _SPECIAL:
            call = self._calls[request] = _Call(())
            call.core, call.version = core, -1

    def forget(self, request: Request[Any]) -> None:
        """Stop tracking a request that was answered or cancelled."""
        call = self._calls.pop(request, None)
        if call is not None and call.pins:
            self._unpin(request, call, is_answered=False)
        if self._blocked or self.deferred:
            self.deferred.pop(request, None)
            self._sessions.needs_release = True

    def time_out(self, request: Request[Any]) -> None:
        """Fail a request whose timeout has passed, unless a procedure handles it."""
        if not self._runner.serves(request):
            call = self._calls.get(request)
            core = call.core if call and call.core is not None else self._sessions.entry
            self._sessions.main(core.group).time_out(request)

    def _target_of(self, request: Request[Any]) -> int:
        return owner_of(self._sessions.shards, request) or self._sessions.entry_group

    def plain_group_of(self, request: Request[Any]) -> int:
        """The group that gets a request as it is; otherwise ``OWN_GROUP``. Any thread may ask."""
        if request.opcode in _SPECIAL or request.opcode == _RESHARD:
            return OWN_GROUP
        group = self._route(request)
        if isinstance(group, int):
            return group
        group.close()  # a finalizer would swallow the exception of a signal handler
        return OWN_GROUP

    def _route(self, request: Request[Any]) -> int | Procedure[Any]:
        """The group that can answer a request, or else a procedure that has not begun."""
        shards, body = self._sessions.shards, request.body
        if (
            request.opcode in _FREQUENT
            and (path := body[4 : 4 + _unpack_size(body)[0]]) not in shards.spread
        ):
            return shards.owner_of(path)
        return self._procedures.of(request) or owner_of(shards, request)

    def _send(self, request: Request[Any], call: _Call) -> None:
        sessions, deadline_ms = self._sessions, request.deadline_ms
        call.version = sessions.shards.version
        group = self._route(request)
        if not isinstance(group, int):
            self._unpin(request, call, is_answered=True)
            self._runner.start(group, request)
            return
        core = sessions.main(group)
        if request.guard is not None and not self._is_guarded_in(core, request, call):
            self.deferred[request] = call
            self._blocked.add(self._target_of(request))
            return
        call.core = core
        core.submit(request, sessions.now_ms)
        request.deadline_ms = deadline_ms

    # ---- writes under holds --------------------------------------------------------------------

    def _is_guarded_in(self, core: SessionCore, write: Request[Any], call: _Call) -> bool:
        """Whether the write's holds would outlast it in this session. Fails it if one is lost."""
        assert write.guard is not None
        if not call.pins and write.guard.is_kept_in(core):  # the session checks it once more
            return True
        pins = call.pins or {}
        errors = [write.guard.refusal(write), *(pin.error for pin in pins.values())]
        errors += [  # a release waits only for pins
            refusal_of(where_of(write.name, write.path), holder, NOT_AWAITED)
            for holder in filter(self._context.owns, write.guard.released())
            if holder not in pins or not pins[holder].serves(core)
        ]
        if error := next(filter(None, errors), None):
            self._sessions.main(self._sessions.entry_group).traffic.finish(write, None, error)
            return False
        is_guarded = all(pin.txn for pin in self._pin(core, write, call))
        if any(each.core is core and each.is_unclaimed for each in write.guard.holders()):
            call.retry_ms = self._sessions.now_ms + BACKOFF_MS_MIN  # no session has its znode yet
            return False
        return is_guarded

    def _pin(self, core: SessionCore, write: Request[Any], call: _Call) -> list[Pin]:
        """Join a pin for each hold of a write that this client has in another session."""
        assert write.guard is not None
        old, pins = call.pins or {}, {}
        for holder in write.guard.holders():
            if holder.core is not core and self._context.owns(holder):
                pin = old.get(holder)
                if pin is not None and pin.serves(core):
                    pins[holder] = old.pop(holder)
                else:
                    pins[holder] = self._pins.join(holder, core, write)
        self._unpin(write, call, is_answered=False)
        call.pins = pins
        return list(pins.values())

    def _unpin(
        self, write: Request[Any], call: _Call, *, is_answered: bool, value: object = None
    ) -> None:
        is_blocked = write.callee is not None and isinstance(value, bytes) and value[:1] == PARKED
        for pin in (call.pins or {}).values():
            pin.leave(write, is_answered=is_answered, is_blocked=is_blocked)
        call.pins = None

    # ---- requests that no single path decides --------------------------------------------------

    def _submit_special(self, request: Request[Any]) -> None:
        sessions = self._sessions
        if request.opcode in _PATHLESS:
            group = self._connected_group() if request.kind is Kind.AUTH else sessions.entry_group
            sessions.main(group).submit(request, sessions.now_ms)
            return
        if request.opcode in _OF_SNAPSHOTS:
            self._runner.start(self._snapshots.of(request), request)
            return
        wire_path = Reader(request.body, 0).string()
        if request.opcode == _ADD_WATCH:
            self._runner.start(self._watches.register(wire_path, request), request)
        elif request.opcode == _EPHEMERALS:
            self._runner.start(self._ephemerals(wire_path, request), request)
        else:
            self._sync(wire_path, request)

    def _connected_group(self, preferred: int = OWN_GROUP) -> int:
        """Return ``preferred``, or another group if only that one's session is connected."""
        mains = self._sessions.mains.items()
        connected = [group for group, core in mains if core.state is State.CONNECTED]
        return preferred if preferred in connected or not connected else connected[0]

    def _sync(self, wire_path: bytes, request: Request[Any]) -> None:
        """Sync one group now, the path's if it can, and each of the others before its next read."""
        sessions = self._sessions
        sessions.receipts += 1
        sessions.milestones += 1
        request.body = encode_buffer(SYNC_PATH)  # a refused sync would not cover later reads
        core = sessions.main(self._connected_group(sessions.shards.owner_of(wire_path)))
        call = self._calls[request] = _Call(())
        call.core = core
        core.submit(request, sessions.now_ms)

    def _ephemerals(self, wire_path: bytes, request: Request[Any]) -> Procedure[list[str]]:
        """List the client's ephemeral znodes in all groups, once none is in transit by a move."""
        sessions = self._sessions
        while True:
            if not sessions.claims:
                shards = sessions.followed
                found = yield from self._list_ephemerals(wire_path, request)
                if shards is sessions.shards and not sessions.claims:
                    return found
            reason = "some may have moved to a group that does not answer"
            yield from await_map(self._context, request, reason=reason)

    def _list_ephemerals(self, wire_path: bytes, request: Request[Any]) -> Procedure[list[str]]:
        sends = []
        for group, core in self._sessions.mains.items():
            is_over = core.is_closing or self._sessions.shards.has_removed(group)
            if not is_over and (core.session.id or len(core.traffic)):
                sends.append(Send(group, Role.MAIN, requests.ephemerals(wire_path, request.path)))
                sends[-1].request.due_ms = request.due_ms
        found: list[str] = []
        for answer in (yield sends):
            if isinstance(answer, QuorateError):
                raise answer
            found += answer
        return sorted(found)

    # ---- answers -------------------------------------------------------------------------------

    def filter_results(self, finished: Finished) -> Finished:
        """Return the results to deliver to callers; keep the requests that must be rerouted."""
        results, version = [], self._sessions.shards.version
        for result in finished:
            request, value, error = result
            call = self._calls.get(request)
            if call is not None and call.pins:
                is_answered = not isinstance(error, OutcomeUnknown)
                self._unpin(request, call, is_answered=is_answered, value=value)
            if call is None:
                if request.kind is Kind.AUTH and error is None:
                    self._sessions.share_credentials(request.body)
            elif (
                self.may_reroute(error) or self._has_met_shard(request, call, error)
                if error is not None
                else call.version != version and self._is_partial(request, call)
            ):
                self._defer(request, call)
                continue
            else:
                self.forget(request)
            results.append(result)
        return results

    def may_reroute(self, error: QuorateError) -> bool:
        """Whether a request with this error has not happened, and may go to another group."""
        return type(error) is Moved

    def _has_met_shard(self, request: Request[Any], call: _Call, error: QuorateError) -> bool:
        """Whether a group has refused what, by the new map, a procedure does or explains."""
        if type(error) is not UsageError or call.core is None:
            return False
        parts = request.parts if isinstance(request, requests.Multi) else [request]
        return any(refusal(self._sessions.shards, part) for part in parts)

    def _is_partial(self, request: Request[Any], call: _Call) -> bool:
        """Whether one group has answered a read that, by the new map, needs several."""
        is_plain = request.kind is _READ and call.core is not None and request.opcode != _SYNC
        return is_plain and self._procedures.of(request) is not None

    def _defer(self, request: Request[Any], call: _Call) -> None:
        request.renew()
        call.core = None
        if call.version == self._sessions.shards.version:
            call.backoff_ms = min(max(2 * call.backoff_ms, BACKOFF_MS_MIN), BACKOFF_MS_MAX)
            call.retry_ms = self._sessions.now_ms + call.backoff_ms
        self.deferred[request] = call
        self._sessions.needs_release = True

    def must_wait(self, group: int) -> bool:
        """Whether a request for ``group`` could overtake one that may yet be rerouted there."""
        return group in self._blocked

    def await_answer(self, _request: Request[Any], _call: _Call, group: int) -> None:
        """Block ``group`` until the path's former group has answered an earlier request."""
        self._blocked.add(group)

    def release(self, *, is_new_map: bool) -> None:
        """Send, in order of submission, the deferred requests that are no longer blocked."""
        self._sessions.needs_release = False
        self._blocked.clear()
        for request, call in list(self._calls.items()):
            if request.is_settled or request.opcode == _SYNC:
                continue
            group = self._target_of(request)
            if is_new_map or call.retry_ms <= self._sessions.now_ms:
                call.retry_ms = 0
            if call.core is not None:
                if is_new_map and request.guard is not None and not call.pins:
                    self._pin(call.core, request, call)  # its lock may have moved away
                if call.core.group != group:
                    self.await_answer(request, call, group)
            elif request in self.deferred:
                if call.retry_ms or self.must_wait(group):
                    self._blocked.add(group)
                else:
                    del self.deferred[request]
                    self._send(request, call)

    def note_ephemerals(self, core: SessionCore) -> None:
        """Bring ``sessions_with_ephemerals`` up to date with a session."""
        owners = self.sessions_with_ephemerals
        if core.lease_keeper.holders or core.traffic.has_ephemerals:
            if core not in owners:
                self.sessions_with_ephemerals = (*owners, core)
        elif core in owners:
            self.sessions_with_ephemerals = tuple([each for each in owners if each is not core])

    def on_moved(self, old: SessionCore, new: SessionCore) -> None:
        """Make pending writes that rely on ephemerals in ``old`` also rely on session ``new``."""
        for call in self._calls.values():
            if old in call.relies_on and new not in call.relies_on:
                call.relies_on = (*call.relies_on, new)

    def fail_bound(self, lost: SessionCore) -> None:
        """Fail the writes to other groups that relied on a lost session, unless in flight."""
        for request, call in list(self._calls.items()):
            core = call.core
            if lost not in call.relies_on or core is lost or self._runner.serves(request):
                continue
            if not request.sendings or (core is not None and core.state is not State.CONNECTED):
                expired = ExpiredMeanwhile if request.sendings else ExpiredBefore
                reason = f"the session in group {lost.group} has expired, or its holds were lost"
                guard = None if request.sendings else request.guard
                refusal = None if guard is None else guard.refusal(request)
                if refusal and not request.is_settled:
                    entry = self._sessions.main(self._sessions.entry_group)
                    entry.traffic.finish(request, None, refusal)
                self._fail(request, expired, reason)

    def _fail(self, request: Request[Any], kind: type[QuorateError], reason: str) -> None:
        if not request.is_settled:
            error = kind(f"{where_of(request.name, request.path)}: {reason}")
            self._sessions.main(self._sessions.entry_group).traffic.finish(request, None, error)

    def fail_deferred(self, kind: type[QuorateError], reason: str) -> None:
        """Fail all requests that are waiting here to be routed."""
        for request in self.deferred:
            self._fail(request, kind, reason)

    # ---- time ----------------------------------------------------------------------------------

    def deadlines_ms(self) -> list[int]:
        """Return the retry times and deadlines of deferred requests, at which ``tick`` is due."""
        retries_ms = [call.retry_ms for call in self.deferred.values() if call.retry_ms]
        return retries_ms + [request.deadline_ms for request in self.deferred]

    def tick(self) -> None:
        """Fail the waiting requests whose time is over; the others may be sent again."""
        for request, call in self.deferred.items():
            self._sessions.needs_release = True
            if request.deadline_ms <= self._sessions.now_ms:
                group = f"group {self._target_of(request)}"
                reason = (
                    f"{group} denies that it owns this path, and no node has sent a newer map"
                    if call.backoff_ms
                    else f"earlier requests for {group} still wait at the path's former group"
                )
                if call.pins:
                    reason = f"{group}, or the group of a lock that guards it, does not answer"
                self._fail(
                    request, Unreachable, f"no answer within {self._timeout_ms} ms; {reason}"
                )
