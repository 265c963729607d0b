"""CRC-32 for the log and the links between nodes: zlib-ng's if it is installed, else zlib's.

Both give the same values. zlib-ng uses the processor's carry-less multiplication.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from importlib import import_module


def _fastest() -> Callable[..., int]:
    try:
        found: Callable[..., int] = import_module("zlib_ng.zlib_ng").crc32
    except ImportError:
        return zlib.crc32
    return found


crc32 = _fastest()
