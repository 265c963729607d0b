"""The tables of replicated objects in snapshots and in the digest.

    rows: kind u8 | three i64 | key size u32 | value size u32 | key | value

    row       key             numbers                      value
    CLASS     its name        version, fingerprint, shape  head of the switch, lineage
    BEHAVIOUR a class's name  which, if not the latest
    FROZEN    a path          zxid, log time
    REST      class.method    log time in microseconds
    DOUBT     a path          zxid
    UNSEALED  a path          zxid

Only classes are part of the digest. The last two are not replicated, but stay with the copy.
Classes of feature level 1 have a table of their own (``migration/level1/table.py``).
"""

from struct import Struct
from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.late_imports import late_import
from quorate.objects.active import ActiveClass
from quorate.objects.declare import LATEST_BEHAVIOUR
from quorate.objects.wire import CALL_HEAD
from quorate.tree.state import Frozen, State

_ROW: Final = Struct(">BqqqII")
_CLASS: Final = 1
_FROZEN: Final = 2
_REST: Final = 3
_DOUBT: Final = 4
_UNSEALED: Final = 5
_BEHAVIOUR: Final = 6


def _row(kind: int, key: bytes, a: int, b: int = 0, c: int = 0, value: bytes = b"") -> bytes:
    return _ROW.pack(kind, a, b, c, len(key), len(value)) + key + value


def _sorted_classes(state: State) -> list[ActiveClass]:
    return [state.classes[name] for name in sorted(state.classes)]


def encode_level_1(state: State) -> bytes:
    """The classes that run at feature level 1."""
    old = [each for each in _sorted_classes(state) if not each.lineage]
    if not old:
        return b""
    with late_import():
        from quorate.migration.level1.table import encode_table  # noqa: PLC0415 - old data

    return encode_table(old)


def encode_classes(state: State) -> bytes:
    """The classes that run at level 2."""
    new = [each for each in _sorted_classes(state) if each.lineage]
    rows = [
        _row(_CLASS, c.name, c.version, c.fingerprint, c.shape, c.since + c.lineage) for c in new
    ]
    rows += [_row(_BEHAVIOUR, c.name, c.behaviour) for c in new if c.behaviour != LATEST_BEHAVIOUR]
    return b"".join(rows)


def encode_level_2(state: State) -> bytes:
    """All rows of level 2."""
    rows = [_row(_FROZEN, path, each.zxid, each.since_ms) for path, each in state.frozen.items()]
    rows += [_row(_REST, method, us) for method, us in state.throttle.until_us.items()]
    rows += [_row(_DOUBT, path, zxid) for path, zxid in state.host.doubts.items()]
    rows += [_row(_UNSEALED, path, zxid) for path, zxid in state.host.unsealed.items()]
    return encode_classes(state) + b"".join(rows)


def read_level_1(state: State, data: bytes) -> None:
    """Inverse of ``encode_level_1``; raises ``struct.error``."""
    with late_import():
        from quorate.migration.level1.table import read_table  # noqa: PLC0415 - old data

    for active in read_table(data):
        state.classes[active.name] = active


def read_level_2(state: State, data: bytes) -> None:
    """Inverse of ``encode_level_2``; raises ``struct.error`` or ``RemoteProtocolError``."""
    at = 0
    while at < len(data):
        kind, a, b, c, key_size, value_size = _ROW.unpack_from(data, at)
        value_at = at + _ROW.size + key_size
        key, value = data[at + _ROW.size : value_at], data[value_at : value_at + value_size]
        at = value_at + value_size
        if at > len(data) or not _CLASS <= kind <= _BEHAVIOUR:
            raise RemoteProtocolError("a row of the objects' tables is unknown or cut off")
        if kind == _CLASS:
            active = state.classes[key] = ActiveClass(key, a, b)
            active.shape = c
            active.since, active.lineage = value[: CALL_HEAD.size], value[CALL_HEAD.size :]
        elif kind == _BEHAVIOUR:
            if key not in state.classes:
                raise RemoteProtocolError("a behaviour is given for no class")
            state.classes[key].behaviour = a
        elif kind == _FROZEN:
            state.frozen[key] = Frozen(a, b)
        elif kind == _REST:
            state.throttle.until_us[key] = a
        else:
            (state.host.doubts if kind == _DOUBT else state.host.unsealed)[key] = a
    state.note_classes()
