"""Turns the data of a followed znode into a value and back, and keeps the last valid value."""

import inspect
from collections.abc import Callable
from copy import copy, deepcopy
from typing import Any, Final, NamedTuple

from quorate.client.errors import UnfitData, shown_path
from quorate.client.log import work_logger
from quorate.client.values import Znode
from quorate.errors import UsageError
from quorate.late_imports import late_import

REASON_MAX: Final = 500
"""How much of a decoder's error is shown, as it may quote the whole value; in characters."""


class Reading[T](NamedTuple):
    """The last valid value, its bytes (None for the default), and the latest write's zxid.

    ``error`` says why that write is invalid.
    """

    value: T
    data: bytes | None = None
    zxid: int | None = None
    error: UnfitData | None = None

    def served(self) -> T:
        """The value; raises ``error`` in place of the default, which is for a missing znode."""
        if self.error is not None and self.data is None:
            raise copy(self.error)
        return self.value


class Decoding[T]:
    """How one setting is decoded. ``Client.follow`` documents the arguments.

    Attributes:
        error: that of the latest reading.
    """

    def __init__(
        self, path: str, kind: object, decode: Callable[[bytes], T] | None, default: T
    ) -> None:
        if (kind is None) == (decode is None):
            raise UsageError(f"to decode {shown_path(path)}, give follow either a type or decode=")
        given: object = decode
        if kind is None and (not callable(given) or inspect.iscoroutinefunction(given)):
            raise UsageError(f"decode is a plain function that takes bytes, not {decode!r}")
        self.path, self.missing = path, Reading(default)
        self.error: UnfitData | None = None
        self._json = None
        if decode is None:
            with late_import():  # most programs decode nothing, and need no msgspec
                from quorate.client.typed_json import TypedJson  # noqa: PLC0415

            self._json = TypedJson(kind)
            decode = self._json.decode
        self.decode: Callable[[bytes], T] = decode

    def after(self, last: Reading[T], znode: Znode | None) -> Reading[T]:
        """Decode a znode that was just read. Log invalid data, and keep the value of ``last``."""
        reading = self.missing if znode is None else self._reading_of(znode, last)
        self.error = reading.error
        return reading

    def _reading_of(self, znode: Znode, last: Reading[T]) -> Reading[T]:
        zxid = znode.stat.mzxid
        if znode.data == last.data:
            return Reading(last.value, last.data, zxid)
        if zxid == last.zxid and last.error is not None:
            return last
        try:
            return Reading(self.decode(znode.data), znode.data, zxid)
        except Exception as cause:
            error = self._unfit(f"version {znode.version} is invalid; write a valid value", cause)
            work_logger.error("%s", error)
            return Reading(last.value, last.data, zxid, error)

    def encode(self, value: T) -> bytes:
        """The data for a value; raises ``UnfitData`` unless readers would get that value."""
        json = self._require_type()
        try:
            return bytes(json.encode(value))
        except Exception as cause:
            raise self._unfit("the new value is invalid; nothing was written", cause) from cause

    def changed(self, change: Callable[[T], T], data: bytes | None) -> bytes:
        """The data for ``change(old)``, where ``old`` is a value that no reader shares."""
        json = self._require_type()
        try:
            old = deepcopy(self.missing.value) if data is None else json.decode(data, is_whole=True)
        except Exception as cause:
            raise self._unfit("its data cannot be updated; replace it with set()", cause) from cause
        return self.encode(change(old))

    def _require_type(self) -> Any:
        if self._json is None:
            raise UsageError(
                f"setting {shown_path(self.path)}: decode= says nothing about writing; give follow "
                "a type, or write bytes with the client's set()"
            )
        return self._json

    def _unfit(self, what: str, cause: Exception) -> UnfitData:
        reason = f"{type(cause).__name__}: {cause}"[:REASON_MAX]
        return UnfitData(f"setting {shown_path(self.path)}: {what}: {reason!r}", self.path)
