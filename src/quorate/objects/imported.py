"""Builds an object from the state that a backup had; ``wire.IMPORT`` carries it.

Invariant: any client may have written that state, so it is decoded as warily as the data of a
setData, and a node runs methods for no more steps than one command may take.
"""

import zlib
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import msgpack

from quorate.late_imports import late_import
from quorate.objects.instance import Instance
from quorate.objects.running import Unusable
from quorate.objects.shipped_leases import above_zxid
from quorate.objects.wire import (
    IMPORT,
    IMPORT_HEAD,
    pack_call,
    unpack_call,
)

if TYPE_CHECKING:
    from quorate.objects.active import ActiveClass

_SLACK_DIVISOR: Final = 16
"""A state may exceed its request by only this part: the cap on data goes by sizes of requests."""


class Saved(NamedTuple):
    """The state of an object, and the shape and declared version of the code that saved it.

    At feature level 1 the shape is 0, ``base`` is plain msgpack, and ``calls`` came after it.
    """

    shape: int
    version: int
    base: bytes
    calls: list[bytes]


def encode_import(saved: Saved, time_ms: int, mzxid: int, size_max: int) -> bytes:
    """What the request asks. Compression lets a state fit that is just over ``size_max``."""
    body = msgpack.encode(saved)
    is_long = len(IMPORT) + IMPORT_HEAD.size + len(body) > size_max
    head = IMPORT_HEAD.pack(mzxid, time_ms, is_long)
    if is_long:
        body = zlib.compress(body).ljust(len(body) * _SLACK_DIVISOR // (_SLACK_DIVISOR + 1) + 1)
    return IMPORT + head + body


def imported(active: ActiveClass, path: bytes, asked: bytes, call: bytes, zxid: int) -> Instance:
    """The object in the form of the active code. Raises any exception if the state does not fit.

    Its ``creation_steps`` are those of the whole import.
    """
    _, time_ms, is_compressed = IMPORT_HEAD.unpack_from(asked, len(IMPORT))
    body = asked[len(IMPORT) + IMPORT_HEAD.size :]
    if is_compressed:
        if not active.is_in_runner:
            raise Unusable("the state is larger than a request; raise request_max")
        body = zlib.decompressobj().decompress(body, len(body) + len(body) // _SLACK_DIVISOR)
    saved = msgpack.decode(body, type=Saved)
    call = pack_call(b"", time_ms, *unpack_call(call)[2:])
    if saved.shape:
        layout = active.layout()
        shape = layout.shape if saved.shape == active.shape else saved.shape
        make = partial(layout.convert_untrusted, saved.base, shape, saved.version, active.lineage)
        instance = Instance.create(active, path, call, make)
    else:
        with late_import():
            from quorate.migration.level1.imported import replayed  # noqa: PLC0415 - old data

        instance = replayed(active, path, saved, call)
    raised: Instance = above_zxid(instance, zxid, call)
    if raised is not instance:
        raised.creation_steps += instance.creation_steps
    return raised
