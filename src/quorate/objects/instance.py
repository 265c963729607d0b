"""One replicated object: its last encoded state (the *base*) and the calls since.

The fields alone would not do as a snapshot: decoding separates shared references, so a restored
replica would behave unlike one that never stopped. Instead every replica decodes the same base at
the same call. The living object is only a cache, rebuilt after a command that failed halfway.

    record   answers' CRC u32 | calls per base u32 | sized name | sized base | sized calls

Invariants:
    * the living object equals ``decode(base)`` after the calls
    * a command that does not answer RESULT leaves the record as it was
    * every way out of a user's code is an answer, except MemoryError, which is local to a machine
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Any, Final

from quorate.errors import InvariantBroken, NotYet, RemoteProtocolError
from quorate.fast_zlib import crc32
from quorate.objects.context import HERE
from quorate.objects.wire import (
    ANSWER_BYTES_MAX,
    PARKED,
    RESULT,
    STATE_BYTES_MAX,
    failed,
    method_of,
    pack_call,
    unpack_call,
)

if TYPE_CHECKING:
    from quorate.objects.classes import ObjectClass
    from quorate.objects.interface import Method

__all__ = ["Copy", "Instance", "pack_call", "unpack_call"]

SMALL_BYTES: Final = 512
"""A smaller object gets a new base after every command, so the one that spoils it is refused."""

BYTES_PER_CALL: Final = 64
"""One call is kept for this many bytes of base; new bases then cost about 2 us a call."""

BASE_BYTES_MAX: Final = 8 * STATE_BYTES_MAX
"""An object that passed its limit between two bases may shrink in steps, from this size."""

CLOCK_RETRY_MS: Final = 1_000
"""For a parked call that has read the time, but has not said when to try again."""

_HEAD: Final = Struct(">II")
_SIZE: Final = Struct(">I")


class Instance:
    """An object on one replica.

    Attributes:
        pair: class, base and calls. Replaced as a whole, and the list only grows, so that other
            threads can read it. The class is None between ``load`` and ``bind``.
        error: the exception behind the latest answer that had one.
        retry_ms: after PARKED, when to try again without a change; None: never.
        refused_bytes: the size for which the latest command was refused; else 0.
    """

    def __init__(self, name: bytes, kind: ObjectClass | None, base: bytes) -> None:
        self.name = name
        self.pair: tuple[Any, bytes, list[bytes]] = (kind, base, [])
        self.error: BaseException | None = None
        self.retry_ms: int | None = None
        self.refused_bytes = 0
        self._checksum = self._calls_bytes = 0
        self._calls_max = 1
        self._it: Any = None
        self._data: bytes | None = base
        self._copy = Copy()

    @classmethod
    def new(cls, kind: ObjectClass, call: bytes = pack_call(b"", 0, 0, 0)) -> Instance:
        """The object before its first call."""
        asked, time_ms, date_ms, seed = unpack_call(call)
        with HERE.of(pack_call(asked, time_ms, date_ms, seed ^ 1 << 63)):
            return cls.of(kind, kind.cls())

    @classmethod
    def of(cls, kind: ObjectClass, it: Any) -> Instance:
        """An object with this state; raises if the state cannot be saved."""
        instance = cls(kind.name.encode(), kind, kind.encode(it))
        if len(instance.pair[1]) > STATE_BYTES_MAX:
            raise ValueError(_too_large(len(instance.pair[1])))
        kind.check_depth(instance.pair[1])
        instance.living()
        return instance

    def replaced(self, data: bytes, call: bytes) -> Instance:
        """The object that setData makes of this one. Missing fields get their defaults now."""
        self.pair[0].check_depth(data, is_foreign=True)
        with HERE.of(call):
            return self.of(self.pair[0], self.pair[0].decode(data))

    def converted(self, kind: ObjectClass, call: bytes) -> Instance:
        """This object in the next version. The conversion gets a copy, since it may fail."""
        old = Copy().of(self)
        with HERE.of(call):
            return self.of(kind, kind.convert(old))

    # ---- bytes ---------------------------------------------------------------------------------

    def record(self) -> bytes:
        """All replicated state, for snapshots and digests; runs no user code."""
        _, base, calls = self.pair
        parts = [_SIZE.pack(len(part)) + part for part in (self.name, base, *calls)]
        return _HEAD.pack(self._checksum, self._calls_max) + b"".join(parts)

    @classmethod
    def load(cls, record: bytes, kind: ObjectClass | None = None) -> Instance:
        """Inverse of ``record``.

        Raises:
            struct.error, RemoteProtocolError: the record is malformed.
        """
        parts, at = [], _HEAD.size
        while at < len(record):
            start = at + _SIZE.size
            at = start + _SIZE.unpack_from(record, at)[0]
            parts.append(record[start:at])
        if at != len(record) or len(parts) < 2:
            raise RemoteProtocolError("the record of an object is cut off")
        instance = cls(parts[0], kind, parts[1])
        instance._checksum, instance._calls_max = _HEAD.unpack_from(record)
        for call in parts[2:]:
            instance._keep(call)
        return instance

    def bind(self, kind: ObjectClass) -> None:
        """Give a loaded object its class."""
        self.pair = (kind, self.pair[1], self.pair[2])

    def living(self) -> Any:
        """The object itself; do not change it."""
        if self._it is None:
            self._it = Copy().of(self)
        return self._it

    def data(self) -> bytes | None:
        """The present state, encoded; None if a value in it cannot be."""
        if self._data is None:
            it = self.living()
            try:
                self._data = self.pair[0].encode(it)
            except MemoryError:
                raise
            except Exception:
                return None
        return self._data

    # ---- calls ---------------------------------------------------------------------------------

    def command(self, call: bytes, size_max: int = STATE_BYTES_MAX) -> bytes:
        """Run a command, which may not make the state larger than ``size_max``."""
        self.refused_bytes = 0
        try:
            method, arguments = self.pair[0].parse(call)
        except ValueError as error:
            return failed(str(error))
        if method.is_query:
            return failed("it is a query in the cluster's version of the class")
        answer = self._run(method, self.living(), arguments, call)
        if answer[:1] != RESULT:
            if not self._is_untouched(method):
                self._roll_back()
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
            method, arguments = self.pair[0].parse(call)
        except ValueError as error:
            return failed(str(error))
        if not method.is_query:
            return failed("it is a command in the cluster's version of the class")
        answer = self._run(method, self._for_query(method), arguments, call)
        return failed("a query cannot wait; make it a command") if answer == PARKED else answer

    def _for_query(self, method: Method) -> Any:
        """A query runs on one node, so one that might change the object gets a copy."""
        if method.name in self.pair[0].reading:
            return self.living()
        if len(self.pair[1]) < SMALL_BYTES:
            return Copy().of(self)
        try:
            return self._copy.of(self)
        except InvariantBroken:  # an earlier query did change it
            self._copy = Copy()
            return self._copy.of(self)

    def _run(self, method: Method, it: Any, arguments: dict[str, Any], call: bytes) -> bytes:
        kind: ObjectClass = self.pair[0]
        HERE.of(call)
        try:
            value = method.function(it, **arguments)
        except MemoryError:
            raise
        except (Exception, SystemExit, GeneratorExit) as error:
            self.error = error
            if not isinstance(error, NotYet):
                return kind.raised(error)
            default_ms = CLOCK_RETRY_MS if HERE.has_read_time else None
            self.retry_ms = error.retry_ms if type(error.retry_ms) is int else default_ms
            return PARKED
        finally:
            HERE.call = b""
        try:
            return kind.returned(method, value)
        except MemoryError:
            raise
        except Exception as error:
            self.error = error
            return failed("the result cannot be encoded; check its annotation. Nothing changed")

    def _is_untouched(self, method: Method) -> bool:
        """Whether ``error`` left the method before its first change."""
        outer = self.error.__traceback__ if self.error is not None else None
        inner = outer.tb_next if outer is not None else None
        if inner is None or inner.tb_frame.f_code is not method.function.__code__:
            return False
        return inner.tb_lineno in self.pair[0].clean_lines[method.name]

    def _roll_back(self) -> None:
        self._it = None

    def _keep(self, call: bytes) -> None:
        self.pair[2].append(call)
        self._calls_bytes += len(call)
        self._data = None

    def _is_base_due(self, call: bytes, size_max: int) -> bool:
        _, base, calls = self.pair
        return (
            len(calls) + 1 >= self._calls_max
            or len(base) + self._calls_bytes + len(call) > size_max
        )

    def _rebase(self, size_max: int) -> str:
        """Go on from the encoded state; return why that is impossible, if it is."""
        kind, old, calls = self.pair
        it = self._it
        try:
            base = kind.encode(it)
            kind.check_depth(base)
            decoded = kind.decode(base) if len(base) <= BASE_BYTES_MAX else None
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
        self.pair, self._it, self._data, self._calls_bytes = (kind, base, []), decoded, base, 0
        return ""


def _too_large(size: int) -> str:
    return f"the object would have {size} bytes, and may have 1 MiB; use several objects"


class Copy:
    """A reader's own copy of an object, kept current by replaying calls. For one thread."""

    def __init__(self) -> None:
        self.pair: object = None
        self.at = 0
        self.it: Any = None

    def of(self, instance: Instance) -> Any:
        """Bring the copy up to date and return it.

        Raises:
            InvariantBroken: a command that once succeeded fails now.
        """
        kind, base, calls = pair = instance.pair
        if pair is not self.pair:
            self.pair, self.at, self.it = pair, 0, kind.decode(base)
        for call in calls[self.at :]:
            self._replay(kind, call)
            self.at += 1
        return self.it

    def _replay(self, kind: ObjectClass, call: bytes) -> None:
        method, arguments = kind.parse(call)
        try:
            with HERE.of(call):
                method.function(self.it, **arguments)
        except Exception as error:
            self.pair = None
            raise InvariantBroken(
                f"{kind.name}.{method_of(call)} is not deterministic: a call that succeeded "
                f"raised {error!r} when it was replayed (docs/objects.md)"
            ) from error
