"""CRC-32 and compression: zlib-ng's if it is installed, else zlib's.

Both give the same checksums and read each other's streams, but they compress to different bytes.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from importlib import import_module
from types import ModuleType


def _fastest() -> ModuleType:
    try:
        return import_module("zlib_ng.zlib_ng")
    except ImportError:
        return zlib


_library = _fastest()
crc32: Callable[..., int] = _library.crc32


def compressobj(level: int) -> zlib._Compress:
    """A compressor whose output is about as small as zlib's at this level."""
    if _library is not zlib and level == 1:
        level = 2  # zlib-ng's level 1 has fixed codes, and gives up to a third more bytes
    stream: zlib._Compress = _library.compressobj(level)
    return stream
