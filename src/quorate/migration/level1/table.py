"""The table of the classes that run at feature level 1, in snapshots and in the digest.

for each class: version u32 | fingerprint i64 | name size u16 | name
"""

from collections.abc import Iterable, Iterator
from struct import Struct
from typing import Final

from quorate.objects.active import ActiveClass

_ROW: Final = Struct(">IqH")


def encode_table(classes: Iterable[ActiveClass]) -> bytes:
    """Encode these classes, in this order."""
    return b"".join(_ROW.pack(it.version, it.fingerprint, len(it.name)) + it.name for it in classes)


def read_table(data: bytes) -> Iterator[ActiveClass]:
    """Inverse of ``encode_table``; raises ``struct.error``."""
    at = 0
    while at < len(data):
        version, fingerprint, size = _ROW.unpack_from(data, at)
        at += _ROW.size + size
        yield ActiveClass(data[at - size : at], version, fingerprint)
