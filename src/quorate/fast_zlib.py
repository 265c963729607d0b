"""CRC-32 and compression: ISA-L's if it is installed, else zlib's.

Both give the same checksums and read each other's streams, but they compress to different bytes.
"""

import zlib
from collections.abc import Callable
from importlib import import_module
from types import ModuleType


def _fastest() -> ModuleType:
    try:
        return import_module("isal.isal_zlib")
    except ImportError:
        return zlib


_library = _fastest()
crc32: Callable[..., int] = _library.crc32


def compressobj(level: int) -> zlib._Compress:
    """A compressor whose output is about as small as zlib's at this level."""
    library = _library if level == 1 else zlib  # ISA-L's other levels do not match zlib's
    stream: zlib._Compress = library.compressobj(level)
    return stream
