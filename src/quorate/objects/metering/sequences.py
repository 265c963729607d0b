"""Metering rules for the methods that modify lists, deques and bytearrays; see mutators.py."""

import bisect
import heapq
from collections import deque
from collections.abc import Callable
from operator import index
from typing import TYPE_CHECKING, Any, Final

from quorate.objects.context import Random
from quorate.objects.metering import costs
from quorate.objects.metering.kinds import SIZED, builtin_base
from quorate.objects.metering.rules import Rule

if TYPE_CHECKING:
    from quorate.objects.metering.meter import Meter


def receiver(meter: Meter, method: Any) -> tuple[Any, Any]:
    """Charge the base cost of a mutating method; return its container and the built-in class."""
    meter.charge(12)
    it = method.__self__
    return it, builtin_base(type(it))


def note_added(meter: Meter, it: Any, values: Any) -> None:
    """Record the values added to a container, so that their types and size get checked."""
    meter.touched.append((it, () if isinstance(it, bytearray) else tuple(values)))


def _charge_shift(meter: Meter, it: Any, at: int) -> int:
    """Charge for shifting items to insert or delete at ``at``; return the normalized index."""
    count = costs.length(it)
    at = max(0, at + count) if at < 0 else min(at, count)
    meter.charge(min(at, count - at) >> 4 if isinstance(it, deque) else count - at >> 7)
    return at


def _append_to_list(meter: Meter, method: Any, value: Any, /) -> None:
    meter.charge(7)
    it = method.__self__
    method(value)
    meter.log.append((list.pop, it))
    meter.touched.append((it, (value,)))


def _append(meter: Meter, method: Any, value: Any, /) -> None:
    it, base = receiver(meter, method)
    is_left = method.__name__ == "appendleft"
    if base is deque and base.__len__(it) == it.maxlen:
        if not it.maxlen:
            return
        dropped = base.__getitem__(it, -1 if is_left else 0)
        meter.log.append((base.append if is_left else base.appendleft, it, dropped))
    method(value)
    meter.log.append((base.popleft if is_left else base.pop, it))
    note_added(meter, it, (value,))


def _extend(meter: Meter, method: Any, values: Any, /) -> None:
    it, base = receiver(meter, method)
    if base is bytearray or (base is list and type(values) in SIZED):
        if base is bytearray and isinstance(values, (bytes, bytearray)):
            meter.charge_result(values)
        else:
            values = tuple(meter.charge_items(values))
        count = base.__len__(it)
        method(values)
        meter.log.append((base.__delitem__, it, slice(count, None)))
        note_added(meter, it, values)
        return
    append = (base.appendleft if method.__name__ == "extendleft" else base.append).__get__(it)
    rule = _append_to_list if base is list else _append
    for value in tuple(base.__iter__(it)) if values is it else values:
        meter.charge(5)
        rule(meter, append, value)


def _insert(meter: Meter, method: Any, at: Any, value: Any, /) -> None:
    it, base = receiver(meter, method)
    at = _charge_shift(meter, it, index(at))
    method(at, value)
    meter.log.append((base.__delitem__, it, at))
    note_added(meter, it, (value,))


def _pop(meter: Meter, method: Any, /, *where: Any) -> Any:
    it, base = receiver(meter, method)
    where = tuple(map(index, where))
    at = _charge_shift(meter, it, where[0] if where else 0 if method.__name__ == "popleft" else -1)
    value = method(*where)
    meter.log.append((base.insert, it, at, value))
    return value


def _remove(meter: Meter, method: Any, value: Any, /) -> None:
    it, base = receiver(meter, method)
    try:
        at = base.index(it, index(value) if base is bytearray else value)
    except ValueError:
        meter.charge(costs.search(it, value))
        raise
    meter.charge(costs.search(it, value) * at // base.__len__(it))
    _delete_item(meter, base.__delitem__.__get__(it), at)


def _set_item(meter: Meter, method: Any, at: Any, value: Any, /) -> None:
    it, base = receiver(meter, method)
    if type(at) is slice:
        is_text = base is bytearray and isinstance(value, (bytes, bytearray))
        values = meter.charge_result(value) if is_text else tuple(meter.charge_items(value))
        _splice(meter, it, at, lambda: method(at, values))
    else:
        at, values = index(at), (value,)
        old = base.__getitem__(it, at)
        method(at, value)
        meter.log.append((base.__setitem__, it, at, old))
    note_added(meter, it, values)


def _delete_item(meter: Meter, method: Any, at: Any, /) -> None:
    it, base = receiver(meter, method)
    if type(at) is slice:
        _splice(meter, it, at, lambda: method(at))
    else:
        at = index(at)
        old, position = base.__getitem__(it, at), _charge_shift(meter, it, at)
        method(at)
        meter.log.append((base.insert, it, position, old))


def _splice(meter: Meter, it: Any, where: slice, change: Callable[[], None]) -> None:
    base, count = builtin_base(type(it)), costs.length(it)
    old = meter.charge_result(base.__getitem__(it, where))
    start, _, step = where.indices(count)
    meter.charge(16 + (count - start >> 7))
    if step != 1:
        meter.back_up(it)
    change()
    if step == 1:
        end = start + len(old) + costs.length(it) - count
        meter.log.append((base.__setitem__, it, slice(start, end), old))


def _resize(meter: Meter, method: Any, size: Any, /) -> None:
    size = index(size)
    meter.charge(max(0, size) >> 6)
    meter.mark_opaque(method)(size)


def _rotate(meter: Meter, method: Any, count: Any = 1, /) -> None:
    it, base = receiver(meter, method)
    count = index(count)
    meter.charge(min(abs(count), base.__len__(it)) >> 4)
    method(count)
    meter.log.append((base.rotate, it, -count))


def _repeat(meter: Meter, method: Any, count: Any, /) -> Any:
    it, base = receiver(meter, method)
    meter.charge(2 * costs.product(it, index(count)))
    meter.back_up(it)
    method(count)
    note_added(meter, it, () if base is bytearray else base.__iter__(it))
    return it


def rearrange(meter: Meter, method: Any, /) -> None:
    """Meter ``clear`` and ``reverse``, backing up the container for undo."""
    it, _ = receiver(meter, method)
    meter.back_up(meter.charge_result(it))
    meter.note_rewritten(it)
    method()


def _sort(meter: Meter, method: Any, /, *, key: Any = None, reverse: Any = False) -> None:
    it, base = receiver(meter, method)
    meter.charge(costs.sort(base.__len__(it)))
    meter.back_up(it)
    method(key=meter.callback(key), reverse=reverse)


def _on_list(change: Rule) -> Rule:
    """Apply the rule ``change`` to exact lists only; other types mark the journal incomplete."""

    def rule(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
        meter.charge(12)
        if arguments and type(arguments[0]) is list:
            return change(meter, function, *arguments, **named)
        return meter.mark_opaque(function)(*arguments, **named)

    return rule


def _heap(meter: Meter, function: Any, heap: list[Any], /, *values: Any) -> Any:
    if function is heapq.heapify:
        meter.charge(2 * len(heap))
        meter.back_up(heap)
    else:
        meter.charge(len(heap).bit_length())
        meter.back_up_if_small(heap)
    if values:
        note_added(meter, heap, values)
    return function(heap, *values)


def _insort(meter: Meter, function: Any, it: Any, /, x: Any, *bounds: Any, **named: Any) -> None:
    meter.charge(len(it).bit_length())
    key = meter.callback(named.pop("key", None))
    find = bisect.bisect_left if function is bisect.insort_left else bisect.bisect_right
    _insert(meter, it.insert, find(it, x if key is None else key(x), *bounds, key=key, **named), x)


def _shuffle(meter: Meter, method: Any, items: list[Any], /) -> None:
    meter.charge(30 * len(items))
    meter.back_up(items)
    method(items)


_SEQUENCE: Final[dict[str, Rule]] = {
    "append": _append,
    "extend": _extend,
    "insert": _insert,
    "pop": _pop,
    "remove": _remove,
    "clear": rearrange,
    "reverse": rearrange,
    "__setitem__": _set_item,
    "__delitem__": _delete_item,
    "__imul__": _repeat,
}
METHODS: Final[dict[type, dict[str, Rule]]] = {
    list: _SEQUENCE | {"append": _append_to_list, "sort": _sort},
    bytearray: _SEQUENCE | {"resize": _resize},
    deque: _SEQUENCE
    | {"appendleft": _append, "extendleft": _extend, "popleft": _pop, "rotate": _rotate},
}
PYTHON_METHODS: Final[dict[Any, Rule]] = {Random.shuffle: _on_list(_shuffle)}
FUNCTIONS: Final[dict[Any, Rule]] = {
    **dict.fromkeys((heapq.heappush, heapq.heappop, heapq.heapify), _on_list(_heap)),
    **dict.fromkeys((heapq.heapreplace, heapq.heappushpop), _on_list(_heap)),
    **dict.fromkeys((bisect.insort_left, bisect.insort_right), _on_list(_insort)),
}
