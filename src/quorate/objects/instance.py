"""One replicated object whose commands run in the node: of a shipped class, or below level 3.

The state is a *live object*: an instance of the user's class in memory. Encoding it is slow, so the
node saves it only when a snapshot, an audit or a size limit requires that. The last saved state is
the *base*; the calls since then are kept, so that the live object can be rebuilt. Nodes may save at
different times, because a base loses no information.

    record   RECORD_MARK | shape i64 | version u32 | counted u32 | flags u8 | name size u16 |
             name | clock offset i64, if a flag says so | base

Invariants:
    * the live object equals the base with the calls applied, and can be saved
    * a call that does not answer RESULT, and any query, leaves the state as it was
    * whatever the user's code returns or raises becomes an answer
"""

from collections.abc import Callable
from struct import Struct
from typing import TYPE_CHECKING, Any, ClassVar, Final

from quorate.errors import ClassMissing, NotYet
from quorate.fast_zlib import crc32
from quorate.objects.classes import ObjectClass
from quorate.objects.interface import Method, raised
from quorate.objects.metering import STEPS_MAX, Meter
from quorate.objects.running import History, Unusable, as_in_every_node, retry_ms_of, within
from quorate.objects.values import Tracker, Unfit, plain
from quorate.objects.wire import (
    ANSWER_BYTES_MAX,
    BASE_BYTES_MAX,
    CALL_HEAD,
    OUT_OF_STEPS,
    PARKED,
    RECORD_MARK,
    RESULT,
    STATE_BYTES_MAX,
    failed,
    pack_call,
    unpack_call,
)

if TYPE_CHECKING:
    from quorate.objects.active import ActiveClass

CONVERSION_STEPS: Final = 4 * STEPS_MAX
QUERY_BYTES_MAX: Final = 16 << 20

CALL_STEPS: Final = 80
"""The fixed overhead, in steps, that each call is charged on top of its metered work."""

BYTES_PER_STEP: Final = 4
"""Saving or loading this many bytes takes about as long as a step."""

TOO_LARGE: Final = "the object would have more than 1 MiB; use several objects"
_HEAD: Final = Struct(">8sqIIBH")
_OFFSET: Final = Struct(">q")
_HAS_OFFSET: Final = 4
IS_STORED: Final = 8
_CALLS_MIN: Final = 128
_REPLAY_STEPS_PER_BYTE: Final = 4
"""Bounds a rebuild. Saving many small records costs about a step for each byte, so the saves
between costly calls add a quarter to their time."""
_GROWTH_BYTES: Final = 16
_RESULT_TAG: Final = RESULT[0]
_ASKED_AT: Final = CALL_HEAD.size


class Instance:
    """A node's copy of one replicated object.

    Attributes:
        counted: the size that quotas are charged: the encoded size at the last ``recount``.
        size_bound: after a command, at least the encoded size; nodes may differ.
        clock_offset_ms: its ``monotonic_ms()`` less the log's time. Each group has its own time,
            so a move changes this.
        is_lost: the live object could not be saved or rebuilt, so this copy is wrong.
        error: the exception behind the latest answer that had one.
        retry_ms: after PARKED, when to try again without a change; None: never.
        refused_bytes: the size for which the latest command was refused; else 0.
        steps, creation_steps: the cost of the latest call and of ``create``; equal on all nodes.
        has_changed: whether the latest command may have changed anything.
    """

    is_audited: Final = True
    is_stored: ClassVar[bool] = False
    meter_type: ClassVar[Any] = Meter

    def __init__(self, active: ActiveClass, path: bytes, history: History) -> None:
        self.active, self.name, self.path = active, active.name, path
        self.history = history
        self.counted = len(history.base)
        self.is_lost = self.has_changed = False
        # Whether every change needs a save: as of the base, and as of the last ``recount``.
        self._needs_full_save = self._needed_full_save = False
        self.error: BaseException | None = None
        self.retry_ms: int | None = None
        self.refused_bytes = self.steps = self.creation_steps = self.clock_offset_ms = 0
        self._it: Any = None
        self._tracker: Any = None
        self.size_bound = self._replay_steps_left = 0
        self._plain_data: bytes | None = None
        self._conversion: tuple[bytes, Instance | str] | None = None  # cached by ``active.since``

    @classmethod
    def create(
        cls,
        active: ActiveClass,
        path: bytes,
        call: bytes,
        make: Callable[[], Any],
        size_max: int = STATE_BYTES_MAX,
    ) -> Instance:
        """Run ``make`` with the time and seed of ``call``; wrap its result as a replicated object.

        Raises:
            Unusable: ``make`` failed, or its result cannot be saved.
        """
        kind: ObjectClass = active.code()
        meter = Meter(CONVERSION_STEPS)
        try:
            base, tracker = active.layout().save(within(call, meter, make), size_max)
        except Unfit as error:
            raise Unusable(TOO_LARGE if error.size_bytes else str(error)) from None
        except BaseException as error:
            if not meter.is_spent:
                reason = repr(error)[:300] if kind.is_deliberate(error) else type(error).__name__
                raise Unusable(reason) from error
        if meter.is_spent:
            raise Unusable(f"it needs more than {CONVERSION_STEPS:,} steps")
        # The first call loads the base: what ``make`` returned may share values with its module.
        instance = cls(active, path, History(None, base, [], active.shape, kind.version))
        instance.creation_steps = meter.used + 2 * len(base) // BYTES_PER_STEP
        instance._needs_full_save = instance._needed_full_save = tracker.needs_full_save
        return instance

    @classmethod
    def new(cls, active: ActiveClass, path: bytes, call: bytes) -> Instance:
        """Create an object with default state for its first call; raises ``Unusable``."""
        _, time_ms, date_ms, seed = unpack_call(call)
        call = pack_call(b"", time_ms, date_ms, seed ^ 1 << 63)
        return cls.create(active, path, call, active.code().cls)

    @classmethod
    def of_data(cls, active: ActiveClass, path: bytes, data: bytes, call: bytes) -> Instance:
        """Create an object from the plain msgpack of a setData request; raises ``Unusable``."""
        layout = active.layout()
        return cls.create(active, path, call, lambda: layout.from_plain(data))

    # ---- bytes ---------------------------------------------------------------------------------

    @property
    def _layout(self) -> Any:
        kind = self.history.kind
        return kind.layout if self.active.is_in_runner else kind.node_layout

    def base(self) -> bytes:
        """Return the encoded current state, saving it first if commands have changed it."""
        history = self.history
        if history.calls:
            it = self._it if self._it is not None else self._rebuild()
            try:
                base, tracker = self._layout.save(it, BASE_BYTES_MAX)
                self._set_base(base, tracker)
            except BaseException:  # a change bypassed the journal, such as through a global
                self._mark_lost()
        return self.history.base

    def recount(self) -> bytes:
        """Update the size that quotas are charged for this object; return its encoded state."""
        base = self.base()
        self.counted, self._needed_full_save = len(base), self._needs_full_save
        return base

    def has_outgrown(self, slack_bytes: int) -> bool:
        """Whether a command has left it larger than ``counted`` and this; equal on all nodes."""
        size_max = self.counted + slack_bytes
        return self.size_bound > size_max and len(self.base()) > size_max

    def record(self) -> bytes:
        """Serialize all replicated state of this object, for snapshots and audits."""
        base = self.base()
        return self._head(self._needs_full_save | self._needed_full_save << 1) + base

    def _head(self, flags: int) -> bytes:
        offset = _OFFSET.pack(self.clock_offset_ms) if self.clock_offset_ms else b""
        flags |= _HAS_OFFSET if offset else 0
        sizes = (self.history.shape, self.history.version, self.counted, flags, len(self.name))
        return _HEAD.pack(RECORD_MARK, *sizes) + self.name + offset

    @staticmethod
    def is_stored_in(record: bytes) -> bool:
        """Whether this is the record of a ``StoredInstance``; raises ``struct.error``."""
        return bool(_HEAD.unpack_from(record)[4] & IS_STORED)

    @staticmethod
    def history_in(body: bytes, shape: int, version: int) -> History:
        """Decode the end of a record."""
        return History(None, body, [], shape, version)

    @classmethod
    def load(cls, record: bytes, path: bytes, classes: dict[bytes, ActiveClass]) -> Instance:
        """Restore an object from the bytes that ``record`` returned.

        Raises:
            struct.error, KeyError: the record is malformed, or its class is not active.
        """
        _, shape, version, counted, flags, size = _HEAD.unpack_from(record)
        name, base = record[_HEAD.size : _HEAD.size + size], record[_HEAD.size + size :]
        offset_ms = 0
        if flags & _HAS_OFFSET:
            (offset_ms,), base = _OFFSET.unpack_from(base), base[_OFFSET.size :]
        instance = cls(classes[name], path, cls.history_in(base, shape, version))
        instance.counted, instance.clock_offset_ms = counted, offset_ms
        instance._needs_full_save, instance._needed_full_save = bool(flags & 1), bool(flags & 2)
        return instance

    def data(self) -> bytes | None:
        """Return the current state as plain msgpack, which clients read with getData."""
        try:
            current = self.current()
            if current is not self:
                return current.data()
            if self._plain_data is None:
                self._plain_data = self.active.layout().to_plain(self.live_object())
        except Unusable, ClassMissing:
            return plain(self.base())
        return self._plain_data

    # ---- the active code -----------------------------------------------------------------------

    @property
    def is_outdated(self) -> bool:
        """Whether the state was saved with another schema and must be converted before use."""
        return self.history.shape != self.active.shape

    def current(self) -> Instance:
        """Return this object or, if it is outdated, a cached copy converted to the active code.

        Raises:
            Unusable: the conversion failed.
        """
        if not self.is_outdated:
            return self
        if self._conversion is None or self._conversion[0] != self.active.since:
            try:
                self._conversion = (self.active.since, self.converted(self.active))
            except Unusable as error:
                self._conversion = (self.active.since, str(error))
        if isinstance(self._conversion[1], str):
            raise Unusable(self._conversion[1])
        return self._conversion[1]

    def converted(self, active: ActiveClass) -> Instance:
        """Return a copy of this object converted to the code of ``active``; raises ``Unusable``.

        Time and seed come from the activation, so the result does not depend on when this runs.
        """
        layout, base = active.layout(), self.base()
        shape, version = self.history.shape, self.history.version
        _, time_ms, date_ms, seed = unpack_call(active.since)
        time_ms += self.clock_offset_ms
        call = pack_call(b"", time_ms, date_ms, (seed << 32 ^ crc32(self.path)) & (2**64 - 1))

        def convert() -> Any:
            if shape == active.shape:
                return layout.load(base)[0]
            return layout.convert(base, shape, version, active.lineage)

        new = self.create(active, self.path, call, convert, max(STATE_BYTES_MAX, len(base)))
        new.clock_offset_ms = self.clock_offset_ms
        return new

    def amended(self, call: bytes, change: Callable[[Any], None]) -> Instance:
        """Return a copy of this object whose state ``change`` has edited; raises ``Unusable``."""
        layout, base = self.active.layout(), self.base()

        def make() -> Any:
            it = layout.load(base)[0]
            change(it)
            return it

        new = self.create(self.active, self.path, call, make, BASE_BYTES_MAX)
        new.clock_offset_ms = self.clock_offset_ms
        return new

    def live_object(self) -> Any:
        """Return the instance of the user's class, loading it if necessary. Do not modify it.

        The object must not be outdated; call ``current`` first.

        Raises:
            Unusable: the active code cannot load the state.
        """
        if self.history.kind is not self.active.kind or self.history.kind is None:
            base, kind = self.base(), self.active.code()
            self.history = self.history._replace(kind=kind, base=base, calls=[])
            self._it = self._plain_data = None
        return self._it if self._it is not None else self._rebuild()

    def _rebuild(self) -> Any:
        kind, base, calls, *_ = self.history
        try:
            it, tracker = self._layout.load(base)
        except Unfit as error:
            raise Unusable(str(error)) from None
        self._it = it
        try:
            for call in calls:
                kind.replay(it, call)
            if calls:
                base, tracker = self._layout.save(it, BASE_BYTES_MAX)
        except BaseException:  # these calls succeeded before, so the class is not deterministic
            self._mark_lost()
            return self._rebuild()
        self._set_base(base, tracker, is_saved=bool(calls))
        return it

    def _mark_lost(self) -> None:
        self.history = self.history._replace(calls=[])
        self.is_lost, self._it, self._plain_data = True, None, None

    def _set_base(self, base: bytes, tracker: Tracker, *, is_saved: bool = True) -> None:
        if is_saved:
            self._needs_full_save = tracker.needs_full_save
        kind, _, _, shape, version, _, _ = self.history
        self.history = History(kind, base, [], shape, version)
        self._tracker, self.size_bound = tracker, len(base)
        self._replay_steps_left = _CALLS_MIN * CALL_STEPS + _REPLAY_STEPS_PER_BYTE * len(base)

    # ---- calls ---------------------------------------------------------------------------------

    def command(self, call: bytes, size_max: int = STATE_BYTES_MAX, steps_used: int = 0) -> bytes:
        """Run a command and return its encoded answer; undo its changes unless it succeeds.

        ``size_max`` limits the state's size in bytes; ``steps_used`` is deducted from the budget.
        """
        self.refused_bytes = 0
        if self.clock_offset_ms:
            call = self._add_offset(call)
        meter = self.meter_type(STEPS_MAX - steps_used if steps_used < STEPS_MAX else 0)
        answer = self._run(call, meter, False)
        if not self.has_changed:
            return answer
        if answer[0] != _RESULT_TAG:
            self._undo(meter)
        elif reason := self._commit(call, meter, size_max):
            self._undo(meter)
            self.steps += max(self.counted, self.refused_bytes) // BYTES_PER_STEP
            return failed(f"{reason}; nothing changed")
        return answer

    def query(self, call: bytes) -> bytes:
        """Run a query, and undo whatever it has changed."""
        meter = self.meter_type(STEPS_MAX)
        answer = self._run(self._add_offset(call) if self.clock_offset_ms else call, meter, True)
        if self.has_changed:
            self._undo(meter)
        return failed("a query cannot wait; make it a command") if answer == PARKED else answer

    def _add_offset(self, call: bytes) -> bytes:
        asked, time_ms, date_ms, seed = unpack_call(call)
        return pack_call(asked, time_ms + self.clock_offset_ms, date_ms, seed)

    def _run(self, call: bytes, meter: Meter, is_query: bool) -> bytes:
        kind: ObjectClass = self.active.kind or self.active.code()
        name, _, body = call[_ASKED_AT:].partition(b" ")
        method = (kind.methods if self.active.is_in_runner else kind.node_methods).get(name)
        self.steps, self.has_changed = CALL_STEPS, False
        if method is None:
            known = ", ".join(kind.interface.methods)
            return failed(f"the cluster's {kind.name} has only these methods: {known}")
        if method.is_query is not is_query:
            what = "query" if method.is_query else "command"
            return failed(f"it is a {what} in the cluster's version of the class")
        it = self._it
        if it is None or self.history.kind is not kind:
            try:
                it = self.live_object()
            except Unusable as error:
                return failed(f"the cluster's {kind.name} cannot load the object: {error}")
        if not kind.is_transparent:
            meter.is_opaque = True
        meter.called = it
        value, answer = within(call, meter, self._perform, method, it, body, meter)
        self.has_changed = meter.has_changed
        self.steps = CALL_STEPS + meter.steps + len(body) // BYTES_PER_STEP
        if meter.is_opaque:
            self.steps += self.counted // BYTES_PER_STEP
        if meter.is_spent:
            self._note_spent()
            return OUT_OF_STEPS
        self.steps -= meter.left
        if answer or self.error is not None:
            return answer or self._answer_error(kind, method)
        try:
            answer = method.answer(value, QUERY_BYTES_MAX if is_query else ANSWER_BYTES_MAX, body)
        except Unfit as error:
            if not error.size_bytes:
                return failed(f"the result cannot be sent: {error}. Nothing changed")
            limit = "16 MiB" if is_query else "64 KiB; use a query"
            return failed(f"the result may have {limit}; nothing changed")
        except BaseException as error:  # from a method of the value
            self.error = error
            return failed("the result cannot be encoded; nothing changed")
        self.steps += len(answer) // BYTES_PER_STEP
        return answer

    def _perform(self, method: Method, it: Any, body: bytes, meter: Meter) -> tuple[Any, bytes]:
        """Call the method; return ``(result, b"")`` or ``(None, answer)``, or set ``error``."""
        self.error = None
        try:
            arguments = method.take(body)
        except BaseException as error:
            why = f": {error}".removeprefix(f": {method.title}") if type(error) is Unfit else ""
            return None, failed(f"the arguments do not fit the cluster's {method.usage}{why}")
        try:
            return method.run(meter.callee(method.function), it, arguments), b""
        except NotYet as error:
            if not self.active.is_in_runner and (other := as_in_every_node(error)) is not error:
                self.error = other
                return None, b""
            self.retry_ms = retry_ms_of(error)
            return None, PARKED
        except BaseException as error:
            self.error = error
            return None, b""

    def _note_spent(self) -> None:
        self.error = None  # it only says where the call was

    def _answer_error(self, kind: ObjectClass, method: Method) -> bytes:
        assert self.error is not None
        return raised(self.error, kind.is_deliberate(self.error), method)

    def _undo(self, meter: Meter) -> None:
        if meter.can_undo and not meter.is_opaque:
            meter.undo()
        else:
            self._it = None
            self.steps += 2 * self.counted // BYTES_PER_STEP

    def _commit(self, call: bytes, meter: Meter, size_max: int) -> str:
        """Accept a command's changes and return "", or return why the new state is invalid."""
        self._plain_data = None
        # Nodes save at different times but must count equal steps, so charge the amortized cost.
        added, free = _GROWTH_BYTES + len(call), size_max - self.counted
        if self._needed_full_save or free < added:
            free = added
        self.steps += self.counted * added // free // BYTES_PER_STEP
        growth = -1 if meter.is_opaque else self._tracker.growth(meter.touched)
        if growth < 0 or self.size_bound + growth > size_max:
            self._tracker.invalidate()  # the tracker has seen a change that may be undone
            return self._save(size_max)
        self.history.calls.append(call)
        self.size_bound += growth
        self._replay_steps_left -= self.steps
        if self._replay_steps_left < 0:
            self.base()
        return ""

    def _save(self, size_max: int) -> str:
        layout = self._layout
        try:
            base, tracker = layout.save(self._it, max(STATE_BYTES_MAX, self.size_bound))
        except Unfit as error:
            self.refused_bytes = error.size_bytes and STATE_BYTES_MAX + 1
            return TOO_LARGE if error.size_bytes else str(error)
        except BaseException as error:  # from a key's ``__hash__`` or ``__eq__``
            self.error = error
            return "the object cannot be saved"
        if len(base) > size_max:  # an object that is too large may still shrink
            it = self._it
            if self.history.calls:
                self._rebuild()  # for the size before this command
            if len(base) > len(self.history.base):
                self.refused_bytes = min(len(base), STATE_BYTES_MAX + 1)
                return TOO_LARGE
            self._it = it
        self._set_base(base, tracker)
        if tracker.shares_globals:  # the next call loads a copy, as on a node that has restarted
            self._it = None
            self.steps += 2 * len(base) // BYTES_PER_STEP
        return ""
