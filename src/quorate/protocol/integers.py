"""Reads big-endian integers on the request path.

``struct`` allocates a tuple and its integers for each call. Compiled code does without both by
combining the bytes itself, which would be slow in the interpreter.
"""

from struct import Struct
from types import FunctionType
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from mypy_extensions import i64

_unpack_int32: Final = Struct(">i").unpack_from
_unpack_header: Final = Struct(">iii").unpack_from


def int32_at(data: bytes, at: i64) -> int:
    """The signed integer in ``data[at : at + 4]``; the caller has checked the bounds."""
    if _IS_COMPILED:
        value: i64 = data[at]
        value = (value ^ 0x80) - 0x80
        return ((value * 256 + data[at + 1]) * 256 + data[at + 2]) * 256 + data[at + 3]
    unpacked: int = _unpack_int32(data, at)[0]
    return unpacked


def header_at(data: bytes, at: i64) -> tuple[int, int, int]:
    """Length, xid and opcode of the request frame at ``at``; the caller has checked the bounds."""
    if _IS_COMPILED:
        return int32_at(data, at), int32_at(data, at + 4), int32_at(data, at + 8)
    return _unpack_header(data, at)


_IS_COMPILED: Final = not isinstance(int32_at, FunctionType)
