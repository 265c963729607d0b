"""A runner without its process: does work on its own copies of objects, and says what happened.

It tries commands and parked calls in the order of ``tree/objects/calls.py`` and
``tree/objects/parked_calls.py``. Where it guesses that order wrongly, nodes use fewer of its
effects.

An object has one copy for commands, which is ahead of the log, and one for queries, which is not.
The node says when to load and drop them.
"""

from collections.abc import Callable
from typing import Any, Final

from quorate.late_imports import late_import
from quorate.objects import work as w
from quorate.objects.active import ActiveClass, load_instance
from quorate.objects.declare import FIRST_BEHAVIOUR
from quorate.objects.host import Host
from quorate.objects.imported import imported
from quorate.objects.instance import Instance
from quorate.objects.runner.live import SMALL_BYTES, LiveObject
from quorate.objects.running import History, Unusable
from quorate.objects.shipped_leases import (
    above_deleted,
    above_floor,
    withheld_answer,
)
from quorate.objects.wire import (
    CONVERTING,
    EXACT_BYTES,
    IMPORT,
    OUT_OF_STEPS,
    PARKED,
    RESULT,
    ended,
    failed,
    out_of_steps,
    pack_call,
    unconvertible,
)

NO_ITEM: Final = -1
_SEEDS: Final = 1 << 64
_UPGRADE: Final = pack_call(b"upgrade ", 0, 0, 0)
_CLASSES_MAX: Final = 1_000
_RETRY_MS_MAX: Final = 1 << 50


class _Open:
    """An object whose commands are being run.

    Attributes:
        failure: the answer to new commands if it cannot be converted.
        refusal: the answer to all commands, also parked ones, if its class may not run them.
    """

    def __init__(self, path: bytes, active: ActiveClass, opening: w.Opening) -> None:
        self.path, self.active, self.opening = path, active, opening
        self.waiting = [opening.kinds[index] for index in opening.waiting]
        self.effects: list[w.Effect] = []
        self.failure = b""
        reason = _why_refused(active, is_query=False)
        self.refusal = failed(reason) if reason else b""


class Runner:
    """See the module.

    Args:
        host: has the classes.
        now_ms: a monotonic clock.
        announce: is told the item and the key of each request before users' code runs for it.
    """

    def __init__(
        self, host: Host, now_ms: Callable[[], float], announce: Callable[[int, int], None]
    ) -> None:
        self._host, self._now_ms, self._announce = host, now_ms, announce
        self._classes: dict[w.ClassRow, ActiveClass] = {}
        self._copies: tuple[dict[bytes, Any], dict[bytes, Any]] = ({}, {})  # for commands, queries
        self._work: w.Work
        self._active: list[ActiveClass] = []
        self._open: dict[bytes, _Open] = {}
        self._done: w.Done
        self._item = self._announced = self._key = self._calls = self._size_bytes = 0
        self._began_ms = self._end_ms = 0.0
        self._place = ""
        self._renew: Callable[[], None] | None = None
        self._sets_bytes = 0  # of the present transaction; -1 once one of its sets has failed

    def prepare(self, data: bytes) -> None:
        """Decode work and find its code, which may take long; raises ``ClassMissing``."""
        self._work = w.decode(w.Work, data)
        self._active = [self._classes.get(row) or self._bind(row) for row in self._work.classes]

    def _bind(self, row: w.ClassRow) -> ActiveClass:
        if len(self._classes) >= _CLASSES_MAX:  # each trial has a row of its own
            self._classes.clear()
        active = ActiveClass(row.name, row.version, row.fingerprint)
        active.shape, active.since, active.lineage, active.behaviour = row[3:]
        active.is_in_runner = True
        self._host.bind(active)
        self._classes[row] = active
        return active

    def perform(self, renew: Callable[[], None] | None = None) -> bytes:
        """Do the prepared work, or one slice of it; return the encoded ``Done``.

        ``renew`` gives each parked call the whole time of a work: a slice cannot end among them.
        """
        self._renew, self._sets_bytes = renew, 0
        self._open, self._done = {}, w.Done(0, [], {}, {}, [], [], [], [])
        self._key = self._calls = self._size_bytes = count = 0
        self._began_ms = self._now_ms()
        self._end_ms = self._began_ms + w.SLICE_MS
        for self._item, item in enumerate(self._work.items):  # noqa: B020
            count += 1
            if _STEPS[item[0]](self, *item[1:]) and self._is_spent():
                break
        self._begin(0)
        self._announce(NO_ITEM, 0)
        for event, fields in self._host.reports:
            self._done.reports.append((event, {key: _sendable(it) for key, it in fields.items()}))
        self._host.reports.clear()
        return w.encode(self._done._replace(items_done=count))

    def _is_spent(self) -> bool:
        return self._size_bytes > w.SLICE_BYTES or self._now_ms() > self._end_ms

    def _begin(self, key: int) -> str:
        """Begin a request, and end the one before; return how it has ended a runner, if it has."""
        now_ms = self._now_ms()
        if self._key and now_ms - self._began_ms > w.SLOW_MS:
            self._done.slow.append((self._announced, self._key))
        self._key, self._began_ms, self._announced = key, now_ms, self._item
        self._announce(self._item, key)
        verdict = self._work.verdicts.get(key, "")
        if verdict:
            self._done.used.append(key)
        return verdict

    def _next_call(self, asked: bytes, offset_ms: int = 0) -> bytes:
        time_ms, date_ms, seed, _, _, _ = self._work.moment
        self._calls += 1
        return pack_call(asked, time_ms + offset_ms, date_ms, (seed + self._calls) % _SEEDS)

    # ---- the items; each returns whether the work may end after it -----------------------------

    def _drop(self, path: bytes, is_for_queries: bool) -> bool:
        self._copies[is_for_queries].pop(path, None)
        return False

    def _load(self, path: bytes, is_for_queries: bool, number: int, state: Any) -> bool:
        if state is None:
            return self._drop(path, is_for_queries)
        self._begin(0)
        self._copies[is_for_queries][path] = _loaded(self._active[number], path, w.Carried(*state))
        return False

    def _follow(self, path: bytes, is_for_queries: bool, changes: list[bytes]) -> bool:
        self._copies[is_for_queries][path].take(changes)
        return False

    def _begin_transcript(self, path: bytes, number: int, fields: list[Any]) -> bool:
        active, opening, copies = self._active[number], w.Opening(*fields), self._copies[False]
        it = self._open[path] = _Open(path, active, opening)
        conversion = b""
        if opening.must_convert:
            try:
                copies[path] = _live(self._converted(copies[path], w.conversion_key(path)))
            except Unusable as error:
                self._host.report("call_failed", copies[path], path, _UPGRADE, error=str(error))
                self._done.unconvertible.append(path)
                it.failure = unconvertible(str(error))
                return False
            conversion = copies[path].history.base
            self._size_bytes += len(conversion)
        head = (path, active.name, active.version, path in copies, conversion)
        self._done.transcripts.append(
            w.Transcript(*head, opening.size_max, opening.wakes_first, it.effects)
        )
        if opening.wakes_first and not self._wake(it, 0):
            return True
        following = self._work.items[self._item + 1 : self._item + 2]
        has_command = any(item[0] == w.COMMAND and item[1] == path for item in following)
        return (opening.must_convert or opening.wakes_first) and not has_command

    def _converted(self, old: Any, key: int) -> Any:
        """The object in the form of the active code; raises ``Unusable``."""
        if verdict := self._begin(key):
            raise Unusable(f"its conversion {verdict}")
        return old.current()

    def _command(self, path: bytes, key: int, asked: bytes) -> bool:
        it = self._open[path]
        if it.failure:
            self._done.answers[key] = it.failure
            return True
        answer, steps = self._try(it, key, asked, 0)
        if answer == OUT_OF_STEPS:  # not for a parked call, which is sent again in this case
            it.effects[-1] = it.effects[-1]._replace(answer=out_of_steps(self._place))
        elif answer == PARKED:
            it.waiting.append(asked)
        elif it.waiting and answer[:1] == RESULT and it.effects[-1].has_changed:
            self._wake(it, steps)
        return True

    def _wake(self, it: _Open, steps: int) -> bool:
        """Try the parked calls; return whether none is left that might run."""
        tried: set[bytes] = set()
        at = 0
        while at < len(it.waiting):
            asked = it.waiting[at]
            at += 1
            if asked in tried:
                continue
            if self._renew is not None:
                self._renew()
            key = w.waiting_key(it.path, asked)
            answer, used = self._try(it, key, asked, steps)
            steps += used
            if answer == PARKED:
                tried.add(asked)
                continue
            del it.waiting[at - 1]
            # After a verdict the next call may end the runner too, which would undo this one.
            if answer == OUT_OF_STEPS or key in self._work.verdicts or self._is_spent():
                self._end_ms = -1  # no command may overtake the calls that are left
                return False
            tried.clear()
            at = 0
        return True

    def _try(self, it: _Open, key: int, asked: bytes, steps_used: int) -> tuple[bytes, int]:
        """Run a command, and add its effect; return the answer and its steps."""
        verdict, call, copies = self._begin(key), self._next_call(asked), self._copies[False]
        old, answer = copies.get(it.path), ended(verdict) if verdict else it.refusal
        try:
            live = None if answer else old
            if not answer and (old is None or self._work.moment.floor):
                live = self._target(it, old, call)
        except Exception:  # it worked at registration, but may depend on the time or the seed
            live = None
        if live is None:
            it.effects.append(w.Effect(key, self._calls, answer))
            return answer, 0
        live.change, live.whole_bytes = b"", EXACT_BYTES if it.opening.is_counted else SMALL_BYTES
        answer = withheld_answer(live, call) if self._work.moment.withholds else b""
        answer = answer or self._host.command(live, it.path, call, it.opening.size_max, steps_used)
        change, is_base, self._place = live.change, live.is_base, live.place
        if live is not old and (answer == PARKED or answer[:1] == RESULT):
            copies[it.path], change, is_base = live, live.history.base, True
        self._size_bytes += len(answer) + len(change)
        retry_ms = live.retry_ms and max(0, min(live.retry_ms, _RETRY_MS_MAX))
        facts = (live.size_bytes, live.has_changed, retry_ms, live.refused_bytes)
        it.effects.append(w.Effect(key, self._calls, answer, change, is_base, *facts))
        return answer, live.steps

    def _target(self, it: _Open, live: Any, call: bytes) -> Any:
        """The object that a command runs on. A new one is sent whole, as it has not been saved."""
        moment = self._work.moment
        if live is None:
            new = _new(it.active, it.path, call)
            numbered = above_deleted(new, moment.zxid, call)
            live = new if numbered is new else _live(numbered)
        raised = above_floor(live, moment.floor, moment.zxid, call) if moment.floor else live
        return live if raised is live else _live(raised)

    def _set(
        self, path: bytes, key: int, number: int, data: bytes, offset_ms: int, has_more: bool
    ) -> bool:
        """A transaction fails at its first bad set, so the later ones are left out."""
        if self._sets_bytes >= 0:
            base = self._done.sets.get(key) or self._decoded(path, key, number, data, offset_ms)
            self._done.sets[key] = base
            self._sets_bytes = self._sets_bytes + len(base) if base else -1
            self._size_bytes += len(base)
        self._sets_bytes *= has_more
        return not has_more

    def _decoded(self, path: bytes, key: int, number: int, data: bytes, offset_ms: int) -> bytes:
        active, verdict = self._active[number], self._begin(key)
        call = self._next_call(b"set ", offset_ms)
        try:
            if verdict:
                raise Unusable(f"decoding the data {verdict}")
            if reason := _why_refused(active, is_query=False):
                raise Unusable(reason)
            if self._sets_bytes > w.SETS_BYTES_MAX:
                raise Unusable("the objects that one transaction sets may have 16 MiB in all")
            if data.startswith(IMPORT):
                return imported(active, path, data, call, self._work.moment.zxid).base()
            return Instance.of_data(active, path, data, call).base()
        except Exception as error:
            self._host.report("call_failed", active, path, call, error=str(error)[:500])
            return b""

    def _query(self, path: bytes, key: int, number: int, call: bytes, is_present: bool) -> bool:
        verdict = self._begin(key)
        answer = ended(verdict) if verdict else self._ask(path, number, call, is_present)
        self._done.answers[key] = answer
        self._size_bytes += len(answer)
        return True

    def _ask(self, path: bytes, number: int, call: bytes, is_present: bool) -> bytes:
        if reason := _why_refused(self._active[number], is_query=True):
            return failed(reason)
        live = self._copies[True].get(path)
        if live is None:
            try:
                live = _new(self._active[number], path, call)
            except Exception:
                return b""
        elif live.is_outdated:
            try:
                live = _live(live.current())
            except Unusable as error:
                return unconvertible(str(error))
            if is_present:  # the conversion that counts is the leader's, and may differ
                return CONVERTING
        answer = self._host.query(live, path, call)
        return out_of_steps(live.place) if answer == OUT_OF_STEPS else answer

    def _try_conversion(self, path: bytes, key: int, number: int, state: Any) -> bool:
        active = self._active[number]
        try:
            if verdict := self._begin(key):
                self._done.used.pop()  # the leader repeats a trial, and need not run it so often
                raise Unusable(f"its conversion {verdict}")
            _loaded(active, path, w.Carried(*state)).converted(active)
        except Unusable as error:
            self._done.answers[key] = str(error).encode(errors="replace") or b"?"
        return True


_STEPS: Final[dict[int, Callable[..., bool]]] = {
    w.DROP: Runner._drop,  # noqa: SLF001
    w.LOAD: Runner._load,  # noqa: SLF001
    w.FOLLOW: Runner._follow,  # noqa: SLF001
    w.OPEN: Runner._begin_transcript,  # noqa: SLF001
    w.COMMAND: Runner._command,  # noqa: SLF001
    w.SET: Runner._set,  # noqa: SLF001
    w.QUERY: Runner._query,  # noqa: SLF001
    w.TRY: Runner._try_conversion,  # noqa: SLF001
}


def _sendable(value: object) -> object:
    """A traceback may have lone surrogates, which msgpack lacks."""
    return value.encode(errors="backslashreplace").decode() if isinstance(value, str) else value


def _loaded(active: ActiveClass, path: bytes, state: w.Carried) -> Any:
    if not state.shape:  # a record of feature level 1
        old = load_instance(state.base, path, {active.name: active})
        old.bind()
        return old
    history = History(None, state.base, state.changes, state.shape, state.version)
    live = _live_type(active)(active, path, history)
    live.clock_offset_ms = state.clock_offset_ms
    return live


def _live_type(active: ActiveClass) -> type[LiveObject]:
    if active.behaviour != FIRST_BEHAVIOUR:
        return LiveObject
    with late_import():
        from quorate.migration.checked_object import CheckedObject  # noqa: PLC0415 - old data

    return CheckedObject


def _live(it: Instance) -> LiveObject:
    """A live object that has not run a call yet, with the state of ``it``."""
    live = _live_type(it.active)(it.active, it.path, it.history._replace(base=it.base(), calls=[]))
    live.clock_offset_ms = it.clock_offset_ms
    return live


def _new(active: ActiveClass, path: bytes, call: bytes) -> LiveObject:
    return _live(Instance.new(active, path, call))


def _why_refused(active: ActiveClass, *, is_query: bool) -> str:
    """Why a class of behaviour 1 may not run such a call; else empty."""
    verdict = active.verdict()
    if verdict is not None and (verdict.refuses_queries if is_query else verdict.refuses_changes):
        return verdict.words
    return ""
