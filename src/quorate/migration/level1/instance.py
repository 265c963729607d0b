"""An object at feature level 1: its last encoded state (the *base*) and the calls since.

The fields alone would not do as a snapshot: decoding separates shared references, so a restored
replica would behave unlike one that never stopped. Instead every replica decodes the same base at
the same call. The live object in memory is only a cache.

    record   answers' CRC u32 | calls per base u32 | sized name | sized base | sized calls

Invariants:
    * the live object equals ``load(base)`` with the calls applied
    * a command that does not answer RESULT leaves the record as it was
    * whatever user code returns or raises becomes an answer, except MemoryError, which is local
"""

from collections.abc import Callable
from dataclasses import fields, is_dataclass
from struct import Struct
from typing import TYPE_CHECKING, Any, Final

from quorate.errors import InvariantBroken, NotYet, RemoteProtocolError
from quorate.fast_zlib import crc32
from quorate.migration.level1.classes import Level1Class, Level1Meter
from quorate.objects.context import HERE
from quorate.objects.instance import Instance
from quorate.objects.interface import Method
from quorate.objects.metering import Meter, OutOfSteps
from quorate.objects.running import Copy, History, Unusable, as_in_every_node, retry_ms_of
from quorate.objects.wire import (
    ANSWER_BYTES_MAX,
    BASE_BYTES_MAX,
    PARKED,
    RESULT,
    STATE_BYTES_MAX,
    failed,
    pack_call,
    unpack_call,
)

if TYPE_CHECKING:
    from quorate.objects.active import ActiveClass

SMALL_BYTES: Final = 512
"""Smaller objects are encoded after every command, so an invalid change is refused at once."""

BYTES_PER_CALL: Final = 64
"""An object of n bytes is encoded at least every n / 64 calls, which costs about 2 us a call."""

_HEAD: Final = Struct(">II")
_SIZE: Final = Struct(">I")


class Level1Instance:
    """A node's copy of one object at feature level 1; ``Instance`` explains the attributes."""

    is_audited: Final = False
    is_stored: Final = False

    def __init__(self, active: ActiveClass, path: bytes, history: History) -> None:
        self.active, self.name, self.path = active, active.name, path
        self.history = history
        self.error: BaseException | None = None
        self.retry_ms: int | None = None
        self.refused_bytes = self.steps = self.creation_steps = 0
        self._checksum = self._calls_bytes = 0
        self._calls_max = 1
        self._it: Any = None
        self._data: bytes | None = history.base

    @classmethod
    def new(cls, active: ActiveClass, path: bytes, call: bytes) -> Level1Instance:
        """Create an object with default state for its first call."""
        asked, time_ms, date_ms, seed = unpack_call(call)
        kind = active.code().level1
        with HERE.of(pack_call(asked, time_ms, date_ms, seed ^ 1 << 63)):
            return cls._of(active, path, kind, kind.cls())

    @classmethod
    def _of(cls, active: ActiveClass, path: bytes, kind: Level1Class, it: Any) -> Level1Instance:
        base = kind.encode(it)
        if len(base) > STATE_BYTES_MAX:
            raise ValueError(_too_large(len(base)))
        kind.check_depth(base)
        instance = cls(active, path, History(kind, base, []))
        instance.live_object()
        return instance

    @classmethod
    def of_data(cls, active: ActiveClass, path: bytes, data: bytes, call: bytes) -> Level1Instance:
        """Create an object from the data of a setData request; missing fields get defaults."""
        kind = active.code().level1
        kind.check_depth(data, is_untrusted=True)
        with HERE.of(call):
            return cls._of(active, path, kind, kind.load(data))

    def upgraded(self, kind: Level1Class, call: bytes) -> Level1Instance:
        """Return a copy converted to the next version; this object is unchanged if that fails."""
        old = self._replayed()
        with HERE.of(call):
            return self._of(self.active, self.path, kind, kind.convert(old))

    def amended(self, call: bytes, change: Callable[[Any], None]) -> Level1Instance:
        """Return a copy of this object whose state ``change`` has edited; raises ``Unusable``."""
        it = self._replayed()
        change(it)
        try:
            with HERE.of(call):
                return self._of(self.active, self.path, self.history.kind, it)
        except ValueError as error:
            raise Unusable(str(error)) from None

    # ---- on to level 2 -------------------------------------------------------------------------

    @property
    def is_outdated(self) -> bool:
        """Whether the class has moved to feature level 2, so this object must be converted."""
        return bool(self.active.lineage)

    def current(self) -> Level1Instance | Instance:
        """Return this object, or a copy at level 2 if it is outdated; raises ``Unusable``."""
        return self.converted(self.active) if self.is_outdated else self

    def converted(self, active: ActiveClass) -> Instance:
        """Return a copy of this object for feature level 2; raises ``Unusable``."""
        it = self.live_object()
        added = []
        for each in fields(it) if is_dataclass(it) and hasattr(it, "__dict__") else ():
            if each.name not in vars(it) and hasattr(it, each.name):
                vars(it)[each.name] = getattr(it, each.name)  # decoding leaves it on the class
                added.append(each.name)
        try:
            return Instance.create(active, self.path, active.since, lambda: it, BASE_BYTES_MAX)
        finally:  # only the leader tries a conversion, and level 1 would encode the added fields
            for name in added:
                del vars(it)[name]

    # ---- bytes ---------------------------------------------------------------------------------

    def record(self) -> bytes:
        """Serialize the object for snapshots and digests, without running user code."""
        _, base, calls, *_ = self.history
        parts = [_SIZE.pack(len(part)) + part for part in (self.name, base, *calls)]
        return _HEAD.pack(self._checksum, self._calls_max) + b"".join(parts)

    @classmethod
    def load(cls, record: bytes, path: bytes, classes: dict[bytes, ActiveClass]) -> Level1Instance:
        """Restore an object from the bytes that ``record`` returned.

        Raises:
            struct.error, RemoteProtocolError, KeyError: it is malformed, or has no active class.
        """
        parts, at = [], _HEAD.size
        while at < len(record):
            start = at + _SIZE.size
            at = start + _SIZE.unpack_from(record, at)[0]
            parts.append(record[start:at])
        if at != len(record) or len(parts) < 2:
            raise RemoteProtocolError("the record of an object is cut off")
        instance = cls(classes[parts[0]], path, History(None, parts[1], []))
        instance._checksum, instance._calls_max = _HEAD.unpack_from(record)
        for call in parts[2:]:
            instance._keep(call)
        return instance

    def bind(self) -> None:
        """Give a loaded object its class; raises ``ClassMissing``."""
        self.history = self.history._replace(kind=self.active.code().level1)

    def live_object(self) -> Any:
        """Return the instance of the user's class, rebuilt if necessary. Do not modify it."""
        if self._it is None:
            self._it = self._replayed()
        return self._it

    def _replayed(self) -> Any:
        try:
            return Copy().of(self.history)
        except Exception as error:
            raise InvariantBroken(
                f"{self.name.decode()} is not deterministic: a call that succeeded raised "
                f"{error!r} when it was replayed (docs/guides/objects.md)"
            ) from error

    def data(self) -> bytes | None:
        """Return the current state as msgpack; None if it cannot be encoded."""
        if self._data is None:
            it = self.live_object()
            try:
                self._data = self.history.kind.encode(it)
            except MemoryError:
                raise
            except Exception:
                return None
        return self._data

    # ---- calls ---------------------------------------------------------------------------------

    def command(self, call: bytes, size_max: int = STATE_BYTES_MAX, _steps: int = 0) -> bytes:
        """Run a command, which may not make the state larger than ``size_max``."""
        self.refused_bytes = 0
        try:
            method, arguments = self.history.kind.parse(call)
        except ValueError as error:
            return failed(str(error))
        if method.is_query:
            return failed("it is a query in the cluster's version of the class")
        meter = Level1Meter()
        answer = self._run(method, meter, arguments, call)
        if answer[:1] != RESULT:
            self._undo(meter)
            return answer
        reason = ""
        if len(answer) > ANSWER_BYTES_MAX:
            reason = f"the result has {len(answer)} bytes, and may have 64 KiB; use a query"
        elif self._is_base_due(call, size_max):
            reason = self._rebase(size_max)
        else:
            self._keep(call)
        if reason:
            self._roll_back()
            return failed(f"{reason}; nothing changed")
        self._checksum = crc32(answer, self._checksum)
        return answer

    def query(self, call: bytes) -> bytes:
        """Run a query."""
        try:
            method, arguments = self.history.kind.parse(call)
        except ValueError as error:
            return failed(str(error))
        if not method.is_query:
            return failed("it is a command in the cluster's version of the class")
        meter = Level1Meter()
        answer = self._run(method, meter, arguments, call)
        self._undo(meter)
        return failed("a query cannot wait; make it a command") if answer == PARKED else answer

    def _run(self, method: Method, meter: Meter, arguments: dict[str, Any], call: bytes) -> bytes:
        """Call a method; return the answer, and set ``error`` or ``retry_ms``."""
        kind, it = self.history.kind, self.live_object()
        HERE.of(call).meter = meter
        try:
            value = meter.callee(method.function)(it, **arguments)
        except MemoryError:
            raise
        except (Exception, SystemExit, GeneratorExit, OutOfSteps) as raised:
            self.error = error = as_in_every_node(raised)
            if not isinstance(error, NotYet):
                return bytes(kind.raised(error))
            self.retry_ms = retry_ms_of(error)
            return PARKED
        finally:
            HERE.call, HERE.meter = b"", None
        try:
            return bytes(kind.returned(method, value))
        except MemoryError:
            raise
        except Exception as error:
            self.error = error
            return failed("the result cannot be encoded; check its annotation. Nothing changed")

    def _undo(self, meter: Meter) -> None:
        if meter.can_undo and not meter.is_opaque and self.history.kind.owner.is_transparent:
            meter.undo()
        else:
            self._roll_back()

    def _roll_back(self) -> None:
        self._it = None

    def _keep(self, call: bytes) -> None:
        self.history.calls.append(call)
        self._calls_bytes += len(call)
        self._data = None

    def _is_base_due(self, call: bytes, size_max: int) -> bool:
        _, base, calls, *_ = self.history
        return (
            len(calls) + 1 >= self._calls_max
            or len(base) + self._calls_bytes + len(call) > size_max
        )

    def _rebase(self, size_max: int) -> str:
        """Encode and reload the state, clearing the call log; return an error message or ""."""
        kind, old, calls, *_ = self.history
        it = self._it
        try:
            base = kind.encode(it)
            kind.check_depth(base)
            decoded = kind.load(base) if len(base) <= BASE_BYTES_MAX else None
        except MemoryError:
            raise
        except Exception as error:
            self.error = error
            return str(kind.why_unfit(it))
        size = len(base)
        if size > size_max:
            self._roll_back()
            if decoded is None or size > len(self.data() or base):
                self.refused_bytes = size
                return _too_large(size)
        self._calls_max = 1
        if size >= SMALL_BYTES:
            # Check again before growth at the recent rate could use half of the remaining space.
            done = len(calls) + 1
            until_full = (size_max - size) * done // max(1, 2 * (size - len(old)))
            self._calls_max = max(1, min(2 * done, until_full, size // BYTES_PER_CALL))
        self.history = History(kind, base, [])
        self._it, self._data, self._calls_bytes = decoded, base, 0
        return ""


def _too_large(size: int) -> str:
    return f"the object would have {size} bytes, and may have 1 MiB; use several objects"
