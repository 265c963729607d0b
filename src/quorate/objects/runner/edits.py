"""Turns the journal of a command into the change that nodes apply.

Invariant: applied to the state before the command, the change gives a state that saves alike. If
that is in doubt, there is no change, and the caller sends a base.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from itertools import chain, compress, count, islice
from operator import is_not
from typing import Any, Final

from quorate.objects.metering import Meter
from quorate.objects.metering.journal import SMALL, refill
from quorate.objects.values import Unfit
from quorate.objects.values import format as f
from quorate.objects.values.changes import ChangeWriter, Numbers, splice
from quorate.objects.values.records import Catalog

_SEQUENCES: Final = (list, deque, bytearray)
_ALWAYS_EQUAL: Final = f.SCALARS - {float}

_Splice = tuple[int, int, Sequence[Any]]


class ChangeMeter(Meter):
    """A meter whose journal also has the changes that cannot be undone.

    Attributes:
        removed: the keys that were taken from their place in a mapping.
        rewritten: the mappings and sets whose changes are not listed one by one.
    """

    __slots__ = ("removed", "rewritten")

    def __init__(self, steps: int) -> None:
        super().__init__(steps)
        self.removed: list[tuple[Any, Any]] = []
        self.rewritten: list[Any] = []

    def note_removed(self, it: Any, key: Any) -> None:
        """See ``Journal``."""
        self.removed.append((it, key))

    def note_rewritten(self, it: Any) -> None:
        """See ``Journal``."""
        self.rewritten.append(it)

    def back_up_if_small(self, it: Any) -> None:
        """Copy a large heap too, free of charge: only a comparison shows what has moved."""
        if type(it) is not list or len(it) <= SMALL:
            super().back_up_if_small(it)
        elif id(it) not in self.backed_up:
            self.log.append((refill, it, it.copy()))
            self.backed_up[id(it)] = (len(self.log), it)


def change_of(meter: ChangeMeter, numbers: Numbers, size_max: int) -> bytes | None:
    """Encode what a command has changed; None if only a base can say that."""
    if change := _one_scalar_item(meter, numbers):
        return change if len(change) <= size_max else None
    known, writer = numbers.by_id, ChangeWriter(numbers, size_max)
    keyed: dict[int, tuple[Any, list[Any], list[Any]]] = {}
    logs: dict[int, list[tuple[Any, ...]]] = {}
    for place, pairs in ((1, meter.touched), (2, meter.removed)):
        for it, key in pairs:
            if id(it) in known and type(it) not in _SEQUENCES and type(it) is not set:
                keyed.setdefault(id(it), (it, [], []))[place].append(key)
    for entry in meter.log:
        if id(entry[1]) in known and type(entry[1]) not in f.MAPPINGS:
            logs.setdefault(id(entry[1]), []).append(entry)
    whole = {id(it): it for it in meter.rewritten if id(it) in known}
    try:
        for number, (it, touched, removed) in keyed.items():
            if type(it) not in f.MAPPINGS:
                _write_attributes(writer, numbers.catalog, it, touched, meter)
            elif number not in whole:
                _write_keys(writer, numbers.catalog, it, touched, removed)
        for number, log in logs.items():
            it = log[0][1]
            if type(it) in _SEQUENCES:
                _write_splices(writer, it, log)
            elif type(it) is set and number not in whole:
                _write_members(writer, numbers.catalog, it, log)
        for it in whole.values():
            if type(it) not in _SEQUENCES:  # those have a backup in the log
                writer.edit(it, None, list(it if type(it) is set else chain(*it.items())))
        return writer.finish()
    except Unfit:
        return None


def _one_scalar_item(meter: ChangeMeter, numbers: Numbers) -> bytes:
    """The commonest change, ``a_dict[key] = value``, in a third of the time; else empty."""
    if len(meter.log) != 1 or len(meter.touched) != 1 or meter.removed or meter.rewritten:
        return b""
    ((it, key),) = meter.touched
    if type(it) is not dict or id(it) not in numbers.by_id or type(key) not in _ALWAYS_EQUAL:
        return b""
    if type(value := it.get(key, it)) not in f.SCALARS:
        return b""
    try:
        return f.encode(([(numbers.by_id[id(it)], [], [key, value])], []))
    except f.UNENCODABLE:
        return b""


def _write_attributes(
    writer: ChangeWriter, catalog: Catalog, it: Any, names: list[str], meter: Meter
) -> None:
    record = catalog.by_class[type(it)]
    state = record.state(it)
    is_reordered = record.has_dict and id(vars(it)) in meter.backed_up
    if is_reordered or not all(map(state.__contains__, names)):
        raise Unfit("has lost an attribute")
    ordered = names if len(names) == 1 else list(filter(set(names).__contains__, state))
    writer.edit(it, ordered, [state[name] for name in ordered])


def _write_keys(
    writer: ChangeWriter, catalog: Catalog, it: Any, touched: list[Any], removed: list[Any]
) -> None:
    """Keys that are new, or were put in again, are the last ones, and must come in their order."""
    _require_findable(catalog, touched + removed)
    present = {key: None for key in touched + removed if key in it}
    last = [key for key in islice(reversed(it), len(present)) if key in present]
    for key in last:
        del present[key]
    added = [part for key in chain(present, reversed(last)) for part in (key, it[key])]
    writer.edit(it, removed, added)


def _write_members(
    writer: ChangeWriter, catalog: Catalog, it: set[Any], log: list[tuple[Any, ...]]
) -> None:
    if any(entry[0] is refill for entry in log):
        writer.edit(it, None, list(it))
        return
    _require_findable(catalog, [entry[2] for entry in log])
    # By value, the last member that was added: 1.0 may have replaced 1.
    added = {member: member for inverse, _, member in log if inverse is set.discard}
    removed = [member for inverse, _, member in log if inverse is set.add]
    writer.edit(it, removed, [member for member in added.values() if member in it])


def _require_findable(catalog: Catalog, keys: Iterable[Any]) -> None:
    """A decoded key must find the stored one, which NaN does not."""
    for key in keys:
        if type(key) in _ALWAYS_EQUAL:
            continue
        record = catalog.by_class.get(type(key))
        if isinstance(key, (tuple, frozenset)):
            _require_findable(catalog, key)
        elif record is not None and record.is_value:
            _require_findable(catalog, record.state(key).values())
        elif record is None and key != key:
            raise Unfit("has a key that equals nothing")


def _write_splices(writer: ChangeWriter, it: Any, log: list[tuple[Any, ...]]) -> None:
    """Undo the changes of a sequence to learn what each did, and then do them again."""
    done: list[_Splice | int] = []  # newest first
    backup = next((at for at, entry in enumerate(log) if entry[0] is refill), len(log))
    if backup < len(log):
        done += reversed(_differences(log[backup][2], it))
        splice(it, 0, len(it), log[backup][2])
    for inverse, _, *arguments in reversed(log[:backup]):
        if inverse is deque.rotate:
            it.rotate(*arguments)
            done.append(-arguments[0])
        else:
            at, size, items = _as_splice(len(it), inverse.__name__, *arguments)
            done.append((at, len(items), [it[each] for each in range(at, at + size)]))
            splice(it, at, size, items)
    for step in reversed(done):
        it.rotate(step) if isinstance(step, int) else splice(it, *step)
    for step in reversed(done):
        writer.rotate(it, step) if isinstance(step, int) else writer.splice(it, *step)


def _as_splice(length: int, name: str, *arguments: Any) -> _Splice:
    """The inverse in a journal, for a sequence of this length."""
    if name in ("pop", "popleft"):
        return (length - 1 if name == "pop" else 0), 1, ()
    if name in ("append", "appendleft"):
        return (length if name == "append" else 0), 0, arguments
    where, *items = arguments
    if name == "insert":
        return where, 0, items
    if type(where) is not slice:
        return where % length, 1, items
    start, stop, _ = where.indices(length)
    return start, max(0, stop - start), items[0] if items else ()


def _differences(old: Sequence[Any], new: Sequence[Any]) -> list[_Splice]:
    """Single items if few differ, as in a heap; else all."""
    moved = list(compress(count(), map(is_not, old, new)))
    if 4 * len(moved) > len(new):
        return [(0, len(old), list(new))]
    shared = min(len(old), len(new))
    splices: list[_Splice] = [(at, 1, [new[at]]) for at in moved]
    if len(old) != len(new):
        splices.append((shared, len(old) - shared, list(islice(new, shared, None))))
    return splices
