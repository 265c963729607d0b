"""Turns the data of a followed znode into a value, and keeps the last good one."""

import codecs
import inspect
import json
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from quorate.client.errors import shown_path
from quorate.client.log import work_logger
from quorate.client.values import Znode
from quorate.errors import UsageError
from quorate.late_imports import late_import

_ENCODINGS: Final = (
    "utf-8-sig",
    *(f"utf-{n}{end}" for n in (16, 32) for end in ("", "-le", "-be")),
)
"""What ``json.detect_encoding`` may return besides UTF-8."""

REASON_MAX: Final = 500
"""How much of a decoder's error is logged, as it may quote the whole value; in characters."""


class Reading[T](NamedTuple):
    """The last valid value, its bytes (None for the default), and the latest write's zxid."""

    value: T
    data: bytes | None = None
    zxid: int | None = None


class Decoding[T]:
    """How one setting is decoded. ``Client.follow`` documents the arguments."""

    def __init__(
        self, path: str, kind: object, decode: Callable[[bytes], T] | None, default: T
    ) -> None:
        if (kind is None) == (decode is None):
            raise UsageError(f"to decode {shown_path(path)}, give follow either a type or decode=")
        given: object = decode
        if kind is None and (not callable(given) or inspect.iscoroutinefunction(given)):
            raise UsageError(f"decode is a plain function that takes bytes, not {decode!r}")
        self.path = path
        self.missing = Reading(default)
        self._decode = _json_as(kind) if decode is None else decode

    def after(self, last: Reading[T], znode: Znode | None) -> Reading[T]:
        """Decode a znode that was just read. Log invalid data, and keep the value of ``last``."""
        if znode is None:
            return self.missing
        zxid = znode.stat.mzxid
        if zxid != last.zxid and znode.data != last.data:
            try:
                return Reading(self._decode(znode.data), znode.data, zxid)
            except Exception as error:
                work_logger.error(
                    "setting %s: version %d is invalid; keeping the %s: %r",
                    self.path,
                    znode.version,
                    "default" if last.data is None else "last good value",
                    f"{type(error).__name__}: {error}"[:REASON_MAX],
                )
        return Reading(last.value, last.data, zxid)


def _json_as(kind: Any) -> Callable[[bytes], Any]:
    with late_import():  # most programs decode nothing
        import msgspec  # noqa: PLC0415

        for name in _ENCODINGS:
            codecs.lookup(name)

    try:
        with late_import():  # msgspec imports its helpers at their first use
            decoder = msgspec.json.Decoder(kind)
            msgspec.json.schema(kind)  # unlike the decoder, refuses a class that no JSON can match
    except (TypeError, NameError) as error:
        reason = str(error).rpartition("\n")[2]
        raise UsageError(
            f"JSON cannot be decoded as {kind!r} ({reason}); pass a function as decode=, "
            "such as model_validate_json of a pydantic model"
        ) from None
    # Editors and shells on Windows write a byte order mark, or UTF-16.
    return lambda data: decoder.decode(data.decode(json.detect_encoding(data)))
