"""Metering rules for the methods that modify built-in containers.

Each leaves an inverse in the journal. Containers are read through their built-in class, since a
subclass may override anything. An iterable of the user's may itself use the container, so it is
taken item by item.
"""

from collections import Counter, OrderedDict, deque
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from quorate.objects.metering import sequences
from quorate.objects.metering.journal import SMALL, restore_key
from quorate.objects.metering.kinds import MISSING, is_instrumented, member
from quorate.objects.metering.rules import Rule
from quorate.objects.metering.sequences import note_added, rearrange, receiver

if TYPE_CHECKING:
    from quorate.objects.metering.meter import Meter

# ---- dicts -------------------------------------------------------------------------------------


def _set_key(meter: Meter, method: Any, key: Any, value: Any, /) -> None:
    meter.charge(6)
    meter.before_set_key(method.__self__, key)
    method(key, value)


def _set_default(meter: Meter, method: Any, /, key: Any, default: Any = None) -> Any:
    meter.charge(6)
    if not dict.__contains__(method.__self__, key):
        meter.before_set_key(method.__self__, key)
    return method(key, default)


def _remove_key(meter: Meter, method: Any, /, key: Any, *more: Any, **named: Any) -> Any:
    """Meter and journal ``pop`` and ``del`` on a dict.

    Reinserting a key restores the order only if it was the last; otherwise undo needs a backup.
    """
    it, base = receiver(meter, method)
    old = dict.get(it, key, MISSING)
    if old is not MISSING:
        meter.note_removed(it, key)
    if old is not MISSING and id(it) not in meter.backed_up:
        last = next(base.__reversed__(it))
        if dict.get(it, last) is old and (last is key or last == key):
            meter.log.append((restore_key, it, last, old))
        else:
            meter.back_up_if_small(it)
    return method(key, *more, **named)


def _pop_item(meter: Meter, method: Any, /, *arguments: Any, **named: Any) -> Any:
    it, base = receiver(meter, method)
    if type(it) is not OrderedDict and base is OrderedDict:
        meter.back_up_if_small(it)  # it calls the methods of the subclass
    key, value = pair = method(*arguments, **named)
    if not all((*arguments, *named.values())):
        meter.log.append((OrderedDict.move_to_end, it, key, False))
    meter.log.append((restore_key, it, key, value))
    meter.note_removed(it, key)
    return pair


def _move_to_end(meter: Meter, method: Any, /, *arguments: Any, **named: Any) -> None:
    it, _ = receiver(meter, method)
    meter.back_up_if_small(it)
    method(*arguments, **named)
    if len(arguments) == 1 and not named:
        meter.note_removed(it, arguments[0])
    else:
        meter.note_rewritten(it)


def _update(meter: Meter, method: Any, /, *sources: Any, **named: Any) -> Any:
    it, _ = receiver(meter, method)

    def noted(pairs: Any) -> Iterator[Any]:
        for pair in pairs:
            meter.charge(10)
            pair = tuple(meter.charge_items(pair))
            if len(pair) == 2:
                meter.before_set_key(it, pair[0])
            yield pair

    for source in sources:
        if type(source) is dict:
            if dict.__len__(it) < SMALL < len(source):
                meter.back_up(it)
            for key in meter.charge_items(source, 3):
                meter.before_set_key(it, key)
        elif hasattr(source, "keys"):
            keys = list(meter.charge_items(meter.callee(source.keys)()))
            source = noted([(key, meter.load(source, key)) for key in keys])
        else:
            source = noted(source)
        method(source, *sources[1:])
    if named:
        method(noted(named.items()))
    return it if method.__name__ == "__ior__" else None


def _count(meter: Meter, method: Any, source: Any = None, /, **named: Any) -> None:
    """Meter and journal ``Counter.update`` and ``Counter.subtract``."""
    it, _ = receiver(meter, method)

    def noted(keys: Any) -> Iterator[Any]:
        for key in keys:
            meter.charge(12)
            meter.before_set_key(it, key)
            yield key

    is_mapping = isinstance(source, Mapping)
    deque(noted([*(source if is_mapping else ()), *named]), 0)
    method(source if is_mapping or source is None else noted(source), **named)


def _combine_counts(meter: Meter, method: Any, other: Any, /) -> Any:
    it, _ = receiver(meter, method)
    meter.back_up(meter.charge_items(it))
    meter.note_rewritten(it)
    if not isinstance(other, dict):
        return meter.mark_opaque(method)(other)
    keys = meter.charge_items(it if method.__name__ == "__iand__" else other, 3)
    meter.touched += [(it, key) for key in keys]
    return (method if type(other) in (dict, Counter) else meter.mark_opaque(method))(other)


# ---- sets --------------------------------------------------------------------------------------


class _Probe:
    """Finds the member of a set that equals a value: undoing must put back ``1``, not ``1.0``."""

    __slots__ = ("found", "value")

    def __init__(self, value: Any) -> None:
        self.value, self.found = value, MISSING

    def __hash__(self) -> int:
        return hash(self.value)

    def __eq__(self, other: object) -> bool:
        if other is self.value or other == self.value:
            self.found = other
        return self.found is not MISSING


def _add(meter: Meter, method: Any, value: Any, /) -> None:
    meter.charge(10)
    it = method.__self__
    count = set.__len__(it)
    set.add(it, value)
    if set.__len__(it) > count:
        meter.log.append((set.discard, it, value))
        meter.touched.append((it, (value,)))


def _discard(meter: Meter, method: Any, value: Any, /) -> None:
    meter.charge(16)
    it = method.__self__
    if set.__contains__(it, value):
        probe = _Probe(frozenset(value) if isinstance(value, set) else value)
        if not is_instrumented(member(type(value), "__eq__")) and set.__contains__(it, probe):
            meter.log.append((set.add, it, probe.found))
        else:
            meter.back_up_if_small(it)
            meter.note_rewritten(it)
    method(value)


def _pop_member(meter: Meter, method: Any, /) -> Any:
    meter.charge(6)
    value = method()
    meter.log.append((set.add, method.__self__, value))
    return value


def _each_member(change: Rule, name: str) -> Rule:
    def rule(meter: Meter, method: Any, /, *sources: Any) -> None:
        it, _ = receiver(meter, method)
        single = getattr(set, name).__get__(it)
        for source in sources:
            for value in tuple(source) if source is it else source:
                meter.charge(4)
                change(meter, single, value)

    return rule


def _mix(meter: Meter, method: Any, /, *sources: Any) -> None:
    """Meter and journal a set's ``intersection_update`` and ``symmetric_difference_update``."""
    it, _ = receiver(meter, method)
    others = [meter.charge_items(source, 3) for source in sources]
    others = [each if type(each) in (set, frozenset, dict) else list(each) for each in others]
    meter.back_up(meter.charge_result(it))
    method(*others)
    for other in others:
        note_added(meter, it, (value for value in other if set.__contains__(it, value)))


def _in_place(name: str) -> Rule:
    """Make the rule for an operator such as ``|=`` from that of the equivalent method ``name``."""

    def rule(meter: Meter, method: Any, other: Any, /) -> Any:
        it, base = receiver(meter, method)
        if base is set and not isinstance(other, (set, frozenset)):
            return method(other)  # declines, so Python asks the other operand
        if base is bytearray and not isinstance(other, (bytes, bytearray)):
            return meter.mark_opaque(method)(other)
        METHODS[base][name](meter, getattr(base, name).__get__(it), other)
        return it

    return rule


# ---- tables ------------------------------------------------------------------------------------

_DICT: Final[dict[str, Rule]] = {
    "setdefault": _set_default,
    "pop": _remove_key,
    "popitem": _pop_item,
    "update": _update,
    "clear": rearrange,
    "__setitem__": _set_key,
    "__delitem__": _remove_key,
    "__ior__": _update,
}
METHODS: Final[dict[type, dict[str, Rule]]] = {
    **{
        base: rules | {"__iadd__": _in_place("extend")} for base, rules in sequences.METHODS.items()
    },
    dict: _DICT,
    OrderedDict: _DICT | {"move_to_end": _move_to_end},
    set: {
        "add": _add,
        "discard": _discard,
        "remove": _discard,
        "pop": _pop_member,
        "clear": rearrange,
        "update": _each_member(_add, "add"),
        "difference_update": _each_member(_discard, "discard"),
        "intersection_update": _mix,
        "symmetric_difference_update": _mix,
        "__ior__": _in_place("update"),
        "__isub__": _in_place("difference_update"),
        "__iand__": _in_place("intersection_update"),
        "__ixor__": _in_place("symmetric_difference_update"),
    },
}
"""Metering rules for mutating methods written in C, by the built-in class of the receiver."""

PYTHON_METHODS: Final[dict[Any, Rule]] = {
    Counter.update: _count,
    Counter.subtract: _count,
    Counter.__delitem__: _remove_key,
    **sequences.PYTHON_METHODS,
    **{
        vars(Counter)[name]: _combine_counts
        for name in ("__iadd__", "__isub__", "__ior__", "__iand__")
    },
}
