"""Metering rules for the built-in functions and operators, and for read-only methods."""

import functools
import operator
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from typing import TYPE_CHECKING, Any, Final

from quorate.objects.metering import costs, text
from quorate.objects.metering.kinds import ITEMS, KEYS, VALUES, builtin_base, member
from quorate.objects.metering.rules import (
    Rule,
    draining,
    free,
    linear,
    named_rules,
    priced,
    to_text,
)

if TYPE_CHECKING:
    from quorate.objects.metering.meter import Meter

OPERATORS: Final = {
    "Add": "add",
    "Sub": "sub",
    "Mult": "mul",
    "MatMult": "matmul",
    "Div": "truediv",
    "FloorDiv": "floordiv",
    "Mod": "mod",
    "Pow": "pow",
    "LShift": "lshift",
    "RShift": "rshift",
    "BitOr": "or",
    "BitXor": "xor",
    "BitAnd": "and",
}

# ---- operators ---------------------------------------------------------------------------------


def charge_operator(meter: Meter, name: str, left: Any, right: Any) -> None:
    """Charge in advance for a binary operator, whose result may be far larger than its input."""
    if name == "Pow":
        meter.charge(12 + costs.power(left, right))
    elif name == "LShift":
        meter.charge(8 + costs.shift(left, right))
    elif name == "Mod" and isinstance(left, (str, bytes, bytearray)):
        template = left if isinstance(left, str) else left.decode("latin-1")
        steps, named = costs.percent(template, right)
        meter.charge(15 + steps)
        for _ in range(max(1, named)):
            meter.charge_text(right)
        if named and isinstance(right, defaultdict):
            meter.is_opaque = True
    elif name in ("Mult", "FloorDiv", "Mod"):
        meter.charge(14 + costs.product(left, right))
    else:
        meter.charge(4)


def charge_search(meter: Meter, items: Any, wanted: Any) -> Any:
    """Charge for ``wanted in items``; return the iterable to search."""
    base = builtin_base(type(items))
    if base in (list, tuple, deque, str, bytes, bytearray, VALUES):
        meter.charge(6 + costs.search(items, wanted))
    elif base is range and type(wanted) not in (int, bool):
        meter.charge_items(items)
    elif base is None and not hasattr(items, "__contains__"):
        return meter.charge_items(items)
    return items


def look_up(meter: Meter, it: Any, key: Any) -> Any:
    """Evaluate ``it[key]`` for a dict, journalling the key that a ``defaultdict`` may add."""
    if dict.__contains__(it, key) or member(type(it), "__missing__") is not defaultdict.__missing__:
        return dict.__getitem__(it, key)
    return _add_missing(meter, it, key)


def _add_missing(meter: Meter, it: Any, key: Any) -> Any:
    if it.default_factory is None:
        raise KeyError(key)
    meter.charge(20)
    meter[it, key] = value = meter.callee(it.default_factory)()
    return value


def _get_item(meter: Meter, method: Any, key: Any, /) -> Any:
    meter.charge(4)
    if isinstance(method.__self__, dict):
        return look_up(meter, method.__self__, key)
    return meter.charge_result(method(key)) if type(key) is slice else method(key)


def _operator_method(name: str, *, is_reflected: bool) -> Rule:
    def rule(meter: Meter, method: Any, other: Any, /, *more: Any) -> Any:
        pair = (other, method.__self__) if is_reflected else (method.__self__, other)
        charge_operator(meter, name, *pair)
        return meter.charge_result(method(other, *more))

    return rule


def _operator_function(name: str, *, is_in_place: bool) -> Rule:
    def rule(meter: Meter, _function: Any, left: Any, right: Any, /) -> Any:
        meter.charge(4)
        return (meter.in_place if is_in_place else meter.binary)(name, left, right)

    return rule


# ---- attributes --------------------------------------------------------------------------------


def _get_attribute(meter: Meter, function: Any, /, *arguments: Any) -> Any:
    meter.charge(3)
    if arguments[function is getattr :][:1] == ("__dict__",):
        meter.is_opaque = True
    return function(*arguments)


def _change_attribute(meter: Meter, function: Any, /, *arguments: Any) -> None:
    meter.charge(10)
    given = arguments if function in (setattr, delattr) else (function.__self__, *arguments)
    if len(given) > 1 and isinstance(given[1], str):
        prepare = meter.before_setattr if len(given) > 2 else meter.before_delattr
        prepare(given[0], str.__str__(given[1]))
    function(*arguments)


def _initialize(meter: Meter, method: Any, /, *arguments: Any, **named: Any) -> None:
    """Meter a call of a built-in ``__init__``, which can refill a container unjournalled."""
    it = method.__self__
    meter.charge(10)
    if method.__objclass__ is not object and (arguments or named or costs.length(it) > 0):
        meter.is_opaque = True
        arguments = tuple(meter.charge_items(each, 1) for each in arguments)
    method(*arguments, **named)


def _locals(meter: Meter, _function: Any, /) -> dict[str, Any]:
    meter.charge(30)
    found = sys._getframe(1).f_locals  # noqa: SLF001
    return {name: value for name, value in found.items() if not name.startswith("@")}


# ---- iterables ---------------------------------------------------------------------------------


def _sorted(meter: Meter, _function: Any, items: Any, /, *, key: Any = None, **named: Any) -> Any:
    found = list(meter.charge_items(items))
    meter.charge(12 + costs.sort(len(found)))
    found.sort(key=meter.callback(key), **named)
    return meter.mark_new(found)


def _extreme(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    meter.charge(5)
    if "key" in named:
        named["key"] = meter.callback(named["key"])
    if len(arguments) == 1:
        arguments = (meter.charge_items(arguments[0], int("key" in named)),)
    return function(*arguments, **named)


def _sum(meter: Meter, _function: Any, items: Any, /, start: Any = 0) -> Any:
    meter.charge(6)
    if isinstance(start, (list, tuple)):  # each addition copies
        return functools.reduce(meter.callee(operator.add), meter.charge_items(items), start)
    return meter.charge_result(sum(meter.charge_items(items), start))


def _iter(meter: Meter, _function: Any, source: Any, /, *end: Any) -> Any:
    meter.charge(2)
    return meter.charge_blocks(iter(meter.callback(source), *end), 2) if end else iter(source)


def _zip(meter: Meter, _function: Any, /, *sources: Any, **named: Any) -> Any:
    meter.charge(6)
    rows = zip(*sources, **named)  # noqa: B905
    return meter.charge_blocks(rows, len(sources) >> 1) if len(sources) > 4 else rows


def mapping(meter: Meter, function: Any, each: Any, /, *sources: Any, **named: Any) -> Any:
    """Meter a function such as ``map`` or ``filter``, which calls ``each`` for every item."""
    meter.charge(8)
    weight = 6 if isinstance(each, type) else 2
    return function(
        meter.callback(each), *[meter.charge_lazily(items, weight) for items in sources], **named
    )


def _default_dict(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    """Meter ``defaultdict(...)``. The factory is not wrapped, since it is saved with the state."""
    meter.charge(8)
    return function(
        *arguments[:1], *[meter.charge_items(each, 1) for each in arguments[1:]], **named
    )


def _from_keys(meter: Meter, method: Any, iterable: Any, /, *more: Any, **named: Any) -> Any:
    meter.charge(8)
    return method(meter.charge_items(iterable, 1), *more, **named)


def _copy(meter: Meter, method: Any, /) -> Any:
    meter.charge(10 + costs.size(method.__self__))
    return meter.mark_new(method()) if type(method.__self__) in (list, dict) else method()


def _set_algebra(meter: Meter, method: Any, /, *others: Any) -> Any:
    it, is_test = method.__self__, method.__name__.startswith("is")
    meter.charge(10 + (0 if is_test or method.__name__ == "intersection" else costs.length(it)))
    return method(*[meter.charge_items(other, 1) for other in others])


# ---- numbers -------------------------------------------------------------------------------------


def _round(number: Any, ndigits: Any = None) -> int:
    scale = costs.power(10, abs(ndigits or 0)) if costs.bits(number) else 0
    return scale + costs.square(costs.bits(number))


def _number(value: Any = 0, *_: Any, **__: Any) -> int:
    return costs.size(value) + (0 if type(value) is int else costs.square(costs.bits(value)))


# ---- tables ------------------------------------------------------------------------------------


_SEARCH: Final[dict[str, Rule]] = named_rules(priced(costs.find), "index count __contains__")
_SET: Final[dict[str, Rule]] = {
    **named_rules(_set_algebra, "union intersection difference symmetric_difference"),
    **named_rules(_set_algebra, "issubset issuperset isdisjoint"),
    "copy": _copy,
    "__contains__": free,
}
_DICT: Final[dict[str, Rule]] = {
    **named_rules(free, "get keys values items __contains__"),
    "copy": _copy,
    "__missing__": lambda meter, method, key, /: _add_missing(meter, method.__self__, key),
}
METHODS: Final[dict[Any, dict[str, Rule]]] = {
    object: {
        **named_rules(free, "__len__ __iter__ __reversed__ __hash__ __bool__"),
        **named_rules(linear, "__eq__ __ne__ __lt__ __le__ __gt__ __ge__"),
        **named_rules(to_text, "__repr__ __str__"),
        **named_rules(_change_attribute, "__setattr__ __delattr__"),
        **{f"__{v}__": _operator_method(k, is_reflected=False) for k, v in OPERATORS.items()},
        **{f"__r{v}__": _operator_method(k, is_reflected=True) for k, v in OPERATORS.items()},
        "__getattribute__": _get_attribute,
        "__getitem__": _get_item,
        "__init__": _initialize,
    },
    BaseException: named_rules(free, "__init__ with_traceback add_note"),
    int: {
        **named_rules(free, "bit_length"),
        "to_bytes": priced(lambda _, length=1, *__, **___: length >> 6),
    },
    **dict.fromkeys((str, bytes, bytearray), text.METHODS),
    **dict.fromkeys((list, deque), _SEARCH | named_rules(_copy, "copy")),
    **dict.fromkeys((tuple, range), _SEARCH),
    **dict.fromkeys((set, frozenset, KEYS, ITEMS), _SET),
    **dict.fromkeys((dict, OrderedDict), _DICT),
}
"""Metering rules for read-only methods written in C, by the built-in class of the receiver."""

CLASS_METHODS: Final[dict[str, Rule]] = {
    "fromkeys": _from_keys,
    "__new__": draining(1),
    "from_bytes": draining(0),
    "from_iterable": lambda meter, method, items, /: method(meter.charge_lazily(items, 2)),
}

FUNCTIONS: Final[dict[Any, Rule]] = {
    **dict.fromkeys((len, isinstance, issubclass, callable, hasattr, id, hash, ord, chr), free),
    **dict.fromkeys((bool, object, type, super, slice, range, next, enumerate, reversed), free),
    **dict.fromkeys((dir, operator.not_, operator.truth, operator.is_, operator.is_not), free),
    **dict.fromkeys((operator.eq, operator.ne, operator.lt, operator.le), linear),
    **dict.fromkeys((operator.gt, operator.ge, operator.neg, operator.index), linear),
    **dict.fromkeys((int, float, abs), priced(_number)),
    **dict.fromkeys((str, repr, ascii, format), to_text),
    **dict.fromkeys((list, tuple, any, all), draining(0)),
    **dict.fromkeys((set, frozenset, dict), draining(1)),
    **dict.fromkeys((OrderedDict, Counter), draining(2, 25)),
    **dict.fromkeys((bytes, bytearray), text.make_bytes),
    **dict.fromkeys((min, max), _extreme),
    **dict.fromkeys((map, filter), mapping),
    **dict.fromkeys((setattr, delattr), _change_attribute),
    **{
        getattr(operator, f"__{i}{word}__"): _operator_function(name, is_in_place=bool(i))
        for name, word in OPERATORS.items()
        for i in ("", "i")
    },
    deque: draining(0, 14),
    defaultdict: _default_dict,
    getattr: _get_attribute,
    locals: _locals,
    sorted: _sorted,
    sum: _sum,
    iter: _iter,
    zip: _zip,
    round: priced(_round),
    divmod: priced(costs.product),
    pow: priced(lambda base, exp, mod=None: costs.power(base, exp, mod)),
    operator.concat: _operator_function("Add", is_in_place=False),
    operator.getitem: lambda meter, _, it, key, /: meter.load(it, key),
    operator.setitem: lambda meter, _, it, key, value, /: meter.__setitem__((it, key), value),
    operator.delitem: lambda meter, _, it, key, /: meter.__delitem__((it, key)),
    operator.contains: lambda meter, _, items, wanted, /: meter.contains(wanted, items),
}

FRAME_READERS: Final = frozenset((vars, globals, eval, exec))
"""Built-ins that read their caller's frame. They cannot be wrapped, so they bypass the journal."""
