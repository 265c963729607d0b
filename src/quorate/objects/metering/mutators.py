"""Rules for the callables that change built-in containers.

A rule takes the meter, the callable and its arguments. It pays, makes the call, and leaves an
inverse in the journal. Containers are read through their built-in class, since a subclass may
override anything. An iterable of the user's may itself use the container, so it is taken item by
item.
"""

from __future__ import annotations

import bisect
import heapq
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterator, Mapping
from operator import index
from typing import TYPE_CHECKING, Any, Final

from quorate.objects.context import Random
from quorate.objects.metering import costs
from quorate.objects.metering.journal import restore_key
from quorate.objects.metering.kinds import MISSING, SIZED, family, is_instrumented, member

if TYPE_CHECKING:
    from quorate.objects.metering.meter import Meter

Rule = Callable[..., Any]

# ---- lists, deques and bytearrays --------------------------------------------------------------


def _receiver(meter: Meter, method: Any) -> tuple[Any, Any]:
    meter.charge(8)
    it = method.__self__
    return it, family(type(it))


def _gained(meter: Meter, it: Any, values: Any) -> None:
    meter.touched.append((it, () if isinstance(it, bytearray) else tuple(values)))


def _moved(meter: Meter, it: Any, at: int) -> int:
    """Pay for closing or opening a gap; return the position, counted from the start."""
    count = costs.length(it)
    at = max(0, at + count) if at < 0 else min(at, count)
    meter.charge(min(at, count - at) >> 4 if isinstance(it, deque) else count - at >> 7)
    return at


def _append_to_list(meter: Meter, method: Any, value: Any, /) -> None:
    meter.charge(4)
    it = method.__self__
    method(value)
    meter.log.append((list.pop, it))
    meter.touched.append((it, (value,)))


def _append(meter: Meter, method: Any, value: Any, /) -> None:
    it, base = _receiver(meter, method)
    is_left = method.__name__ == "appendleft"
    if base is deque and base.__len__(it) == it.maxlen:
        if not it.maxlen:
            return
        dropped = base.__getitem__(it, -1 if is_left else 0)
        meter.log.append((base.append if is_left else base.appendleft, it, dropped))
    method(value)
    meter.log.append((base.popleft if is_left else base.pop, it))
    _gained(meter, it, (value,))


def _extend(meter: Meter, method: Any, values: Any, /) -> None:
    it, base = _receiver(meter, method)
    if base is bytearray or (base is list and type(values) in SIZED):
        if base is bytearray and isinstance(values, (bytes, bytearray)):
            meter.made(values)
        else:
            values = tuple(meter.walked(values))
        count = base.__len__(it)
        method(values)
        meter.log.append((base.__delitem__, it, slice(count, None)))
        _gained(meter, it, values)
        return
    append = (base.appendleft if method.__name__ == "extendleft" else base.append).__get__(it)
    rule = _append_to_list if base is list else _append
    for value in tuple(base.__iter__(it)) if values is it else values:
        rule(meter, append, value)


def _insert(meter: Meter, method: Any, at: Any, value: Any, /) -> None:
    it, base = _receiver(meter, method)
    at = _moved(meter, it, index(at))
    method(at, value)
    meter.log.append((base.__delitem__, it, at))
    _gained(meter, it, (value,))


def _pop(meter: Meter, method: Any, /, *where: Any) -> Any:
    it, base = _receiver(meter, method)
    where = tuple(map(index, where))
    at = _moved(meter, it, where[0] if where else 0 if method.__name__ == "popleft" else -1)
    value = method(*where)
    meter.log.append((base.insert, it, at, value))
    return value


def _remove(meter: Meter, method: Any, value: Any, /) -> None:
    it, base = _receiver(meter, method)
    try:
        at = base.index(it, value)
    except ValueError:
        meter.charge(costs.search(it, value))
        raise
    meter.charge(costs.search(it, value) * at // base.__len__(it))
    _delete_item(meter, base.__delitem__.__get__(it), at)


def _set_item(meter: Meter, method: Any, at: Any, value: Any, /) -> None:
    it, base = _receiver(meter, method)
    if type(at) is slice:
        is_text = base is bytearray and isinstance(value, (bytes, bytearray))
        values = meter.made(value) if is_text else tuple(meter.walked(value))
        _splice(meter, it, at, lambda: method(at, values))
    else:
        at, values = index(at), (value,)
        old = base.__getitem__(it, at)
        method(at, value)
        meter.log.append((base.__setitem__, it, at, old))
    _gained(meter, it, values)


def _delete_item(meter: Meter, method: Any, at: Any, /) -> None:
    it, base = _receiver(meter, method)
    if type(at) is slice:
        _splice(meter, it, at, lambda: method(at))
    else:
        at = index(at)
        old, position = base.__getitem__(it, at), _moved(meter, it, at)
        method(at)
        meter.log.append((base.insert, it, position, old))


def _splice(meter: Meter, it: Any, where: slice, change: Callable[[], None]) -> None:
    base, count = family(type(it)), costs.length(it)
    old = meter.made(base.__getitem__(it, where))
    start, _, step = where.indices(count)
    meter.charge(16 + (count - start >> 7))
    if step != 1:
        meter.keep(it)
    change()
    if step == 1:
        end = start + len(old) + costs.length(it) - count
        meter.log.append((base.__setitem__, it, slice(start, end), old))


def _rotate(meter: Meter, method: Any, count: Any = 1, /) -> None:
    it, base = _receiver(meter, method)
    count = index(count)
    meter.charge(min(abs(count), base.__len__(it)) >> 4)
    method(count)
    meter.log.append((base.rotate, it, -count))


def _repeat(meter: Meter, method: Any, count: Any, /) -> Any:
    it, base = _receiver(meter, method)
    meter.charge(2 * costs.product(it, index(count)))
    meter.keep(it)
    method(count)
    _gained(meter, it, () if base is bytearray else base.__iter__(it))
    return it


def _rearrange(meter: Meter, method: Any, /) -> None:
    """For ``clear`` and ``reverse``."""
    it, _ = _receiver(meter, method)
    meter.keep(meter.made(it))
    method()


def _sort(meter: Meter, method: Any, /, *, key: Any = None, reverse: Any = False) -> None:
    it, base = _receiver(meter, method)
    meter.charge(costs.sort(base.__len__(it)))
    meter.keep(it)
    method(key=meter.hooked(key), reverse=reverse)


def _on_list(change: Rule) -> Rule:
    """A function of the library may call any method of an argument that is not a plain list."""

    def rule(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
        meter.charge(12)
        if arguments and type(arguments[0]) is list:
            return change(meter, function, *arguments, **named)
        return meter.opaque(function)(*arguments, **named)

    return rule


def _heap(meter: Meter, function: Any, heap: list[Any], /, *values: Any) -> Any:
    if function is heapq.heapify:
        meter.charge(2 * len(heap))
        meter.keep(heap)
    else:
        meter.charge(len(heap).bit_length())
        meter.keep_if_small(heap)
    if values:
        _gained(meter, heap, values)
    return function(heap, *values)


def _insort(meter: Meter, function: Any, it: Any, /, x: Any, *bounds: Any, **named: Any) -> None:
    meter.charge(len(it).bit_length())
    key = meter.hooked(named.pop("key", None))
    find = bisect.bisect_left if function is bisect.insort_left else bisect.bisect_right
    _insert(meter, it.insert, find(it, x if key is None else key(x), *bounds, key=key, **named), x)


def _shuffle(meter: Meter, method: Any, items: list[Any], /) -> None:
    meter.charge(30 * len(items))
    meter.keep(items)
    method(items)


# ---- dicts -------------------------------------------------------------------------------------


def _set_key(meter: Meter, method: Any, key: Any, value: Any, /) -> None:
    meter.charge(6)
    meter.key(method.__self__, key)
    method(key, value)


def _set_default(meter: Meter, method: Any, /, key: Any, default: Any = None) -> Any:
    meter.charge(6)
    if not dict.__contains__(method.__self__, key):
        meter.key(method.__self__, key)
    return method(key, default)


def _remove_key(meter: Meter, method: Any, /, key: Any, *more: Any, **named: Any) -> Any:
    """For ``pop`` and ``del``. Only the last key can be put back in its place."""
    it, base = _receiver(meter, method)
    old = dict.get(it, key, MISSING)
    if old is not MISSING and id(it) not in meter.kept:
        last = next(base.__reversed__(it))
        if dict.get(it, last) is old and (last is key or last == key):
            meter.log.append((restore_key, it, last, old))
        else:
            meter.keep_if_small(it)
    return method(key, *more, **named)


def _pop_item(meter: Meter, method: Any, /, *arguments: Any, **named: Any) -> Any:
    it, base = _receiver(meter, method)
    if type(it) is not OrderedDict and base is OrderedDict:
        meter.keep_if_small(it)  # it calls the methods of the subclass
    key, value = pair = method(*arguments, **named)
    if not all((*arguments, *named.values())):
        meter.log.append((OrderedDict.move_to_end, it, key, False))
    meter.log.append((restore_key, it, key, value))
    return pair


def _move_to_end(meter: Meter, method: Any, /, *arguments: Any, **named: Any) -> None:
    meter.keep_if_small(_receiver(meter, method)[0])
    method(*arguments, **named)


def _update(meter: Meter, method: Any, /, *sources: Any, **named: Any) -> Any:
    it, _ = _receiver(meter, method)

    def noted(pairs: Any) -> Iterator[Any]:
        for pair in pairs:
            meter.charge(10)
            pair = tuple(meter.walked(pair))
            if len(pair) == 2:
                meter.key(it, pair[0])
            yield pair

    for source in sources:
        if hasattr(source, "keys"):
            keys = list(meter.walked(meter.callee(source.keys)()))
            source = [(key, meter.load(source, key)) for key in keys]
        method(noted(source), *sources[1:])
    method(noted(named.items()))
    return it if method.__name__ == "__ior__" else None


def _count(meter: Meter, method: Any, source: Any = None, /, **named: Any) -> None:
    """For ``Counter.update`` and ``Counter.subtract``."""
    it, _ = _receiver(meter, method)

    def noted(keys: Any) -> Iterator[Any]:
        for key in keys:
            meter.charge(8)
            meter.key(it, key)
            yield key

    is_mapping = isinstance(source, Mapping)
    deque(noted([*(source if is_mapping else ()), *named]), 0)
    method(source if is_mapping or source is None else noted(source), **named)


def _combine_counts(meter: Meter, method: Any, other: Any, /) -> Any:
    it, _ = _receiver(meter, method)
    meter.keep(meter.walked(it))
    if not isinstance(other, dict):
        return meter.opaque(method)(other)
    keys = meter.walked(it if method.__name__ == "__iand__" else other, 3)
    meter.touched += [(it, key) for key in keys]
    return (method if type(other) in (dict, Counter) else meter.opaque(method))(other)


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
    meter.charge(6)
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
            meter.keep_if_small(it)
    method(value)


def _pop_member(meter: Meter, method: Any, /) -> Any:
    meter.charge(6)
    value = method()
    meter.log.append((set.add, method.__self__, value))
    return value


def _each_member(change: Rule, name: str) -> Rule:
    def rule(meter: Meter, method: Any, /, *sources: Any) -> None:
        it, _ = _receiver(meter, method)
        single = getattr(set, name).__get__(it)
        for source in sources:
            for value in tuple(source) if source is it else source:
                change(meter, single, value)

    return rule


def _mix(meter: Meter, method: Any, /, *sources: Any) -> None:
    """For intersections and symmetric differences, which may take members from either side."""
    it, _ = _receiver(meter, method)
    others = [set(meter.walked(source, 2)) for source in sources]
    meter.keep(meter.made(it))
    method(*others)
    for other in others:
        _gained(meter, it, (value for value in other if set.__contains__(it, value)))


def _in_place(name: str) -> Rule:
    """An operator that is a method by another name."""

    def rule(meter: Meter, method: Any, other: Any, /) -> Any:
        it, base = _receiver(meter, method)
        if base is set and not isinstance(other, (set, frozenset)):
            return method(other)  # it declines
        if base is bytearray and not isinstance(other, (bytes, bytearray)):
            return meter.opaque(method)(other)
        METHODS[base][name](meter, getattr(base, name).__get__(it), other)
        return it

    return rule


# ---- tables ------------------------------------------------------------------------------------

_SEQUENCE: Final[dict[str, Rule]] = {
    "append": _append,
    "extend": _extend,
    "insert": _insert,
    "pop": _pop,
    "remove": _remove,
    "clear": _rearrange,
    "reverse": _rearrange,
    "__setitem__": _set_item,
    "__delitem__": _delete_item,
    "__iadd__": _in_place("extend"),
    "__imul__": _repeat,
}
_DICT: Final[dict[str, Rule]] = {
    "setdefault": _set_default,
    "pop": _remove_key,
    "popitem": _pop_item,
    "update": _update,
    "clear": _rearrange,
    "__setitem__": _set_key,
    "__delitem__": _remove_key,
    "__ior__": _update,
}
METHODS: Final[dict[type, dict[str, Rule]]] = {
    list: _SEQUENCE | {"append": _append_to_list, "sort": _sort},
    bytearray: _SEQUENCE,
    deque: _SEQUENCE
    | {"appendleft": _append, "extendleft": _extend, "popleft": _pop, "rotate": _rotate},
    dict: _DICT,
    OrderedDict: _DICT | {"move_to_end": _move_to_end},
    set: {
        "add": _add,
        "discard": _discard,
        "remove": _discard,
        "pop": _pop_member,
        "clear": _rearrange,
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
"""Methods in C, by the built-in class of their receiver."""

PYTHON_METHODS: Final[dict[Any, Rule]] = {
    Counter.update: _count,
    Counter.subtract: _count,
    Counter.__delitem__: _remove_key,
    Random.shuffle: _on_list(_shuffle),
    **{
        vars(Counter)[name]: _combine_counts
        for name in ("__iadd__", "__isub__", "__ior__", "__iand__")
    },
}

FUNCTIONS: Final[dict[Any, Rule]] = {
    **dict.fromkeys((heapq.heappush, heapq.heappop, heapq.heapify), _on_list(_heap)),
    **dict.fromkeys((heapq.heapreplace, heapq.heappushpop), _on_list(_heap)),
    **dict.fromkeys((bisect.insort_left, bisect.insort_right), _on_list(_insort)),
}
