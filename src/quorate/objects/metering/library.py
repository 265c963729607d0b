"""Metering rules for library functions that do not modify their arguments."""

import bisect
import contextlib
import copy
import dataclasses
import functools
import hashlib
import heapq
import itertools
import json
import logging
import math
import operator
import re
import statistics
import sys
import typing
from collections import Counter, defaultdict
from types import GeneratorType, MappingProxyType, SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

from quorate.objects import context
from quorate.objects.context import Random
from quorate.objects.metering import costs
from quorate.objects.metering.kinds import is_generated, is_scalar, is_transparent
from quorate.objects.metering.readers import mapping
from quorate.objects.metering.rules import (
    Rule,
    draining,
    free,
    linear,
    named_rules,
    priced,
    to_text,
    unknown_code,
)

if TYPE_CHECKING:
    from quorate.objects.metering.meter import Meter

# ---- what happens on some nodes only -----------------------------------------------------------


def _output(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> None:
    """Meter logging and ``print`` at a fixed cost, so a node's log level cannot affect a call."""
    if function is not print:
        named["stacklevel"] = named.get("stacklevel", 1) + 1
        # A template may look up keys that are missing.
        arguments = tuple(dict(each) if type(each) is defaultdict else each for each in arguments)
    elif not any(named.get("file") is file for file in (None, sys.stdout, sys.stderr)):
        meter.is_opaque = True
        to_text(meter, function, *arguments, **named)
        return
    meter.charge(80)
    if not meter.is_replay:
        with meter.separate(meter.steps_for_output) as other, contextlib.suppress(Exception):
            function(*arguments, **named)
        meter.steps_for_output -= other.used
        if other.log and other.can_undo:
            other.undo()


def _cached(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    """Meter an ``lru_cache`` function at a fixed cost, since cache hits differ between nodes."""
    if not all(map(is_scalar, (*arguments, *named.values()))):
        meter.is_opaque = True
    meter.charge(40)
    with meter.separate(meter.spare) as other:
        try:
            result = function(*arguments, **named)
        finally:
            meter.spare = min(other.spare, meter.spare - other.used)
    return meter.overflow() if other.is_spent else result


def _comparing(meter: Meter, function: Any, /, mycmp: Any) -> Any:
    """Meter ``cmp_to_key`` on the spare budget: the number of comparisons varies by Python."""
    hooked = meter.callback(mycmp)

    def compare(first: Any, second: Any) -> Any:
        left = meter.left
        try:
            meter.charge(5)
            return hooked(first, second)
        finally:
            meter.refund(left)

    return function(compare)


# ---- callables as arguments --------------------------------------------------------------------


def _keyed(steps_for_each: int, position: int) -> Rule:
    """Make a metering rule for a function with an iterable at ``position`` and a key function."""

    def rule(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
        meter.charge(30)
        given = [
            *arguments[:position],
            *[meter.charge_lazily(x, steps_for_each) for x in arguments[position:][:1]],
        ]
        rest = map(meter.callback, arguments[position + 1 :])
        if "iterable" in named:
            named["iterable"] = meter.charge_lazily(named["iterable"], steps_for_each)
        for name in named.keys() & {"key", "func"}:
            named[name] = meter.callback(named[name])
        return function(*given, *rest, **named)

    return rule


def _accumulate(
    meter: Meter, function: Any, /, iterable: Any, func: Any = None, **named: Any
) -> Any:
    return function(meter.charge_lazily(iterable, 2), meter.callback(func or operator.add), **named)


def _reduce(meter: Meter, function: Any, each: Any, items: Any, /, *more: Any, **named: Any) -> Any:
    meter.charge(8)
    return function(meter.callback(each), meter.charge_items(items, 1), *more, **named)


def _product(meter: Meter, _function: Any, items: Any, /, *, start: Any = 1) -> Any:
    return functools.reduce(meter.callee(operator.mul), meter.charge_items(items, 1), start)


def _bisect(meter: Meter, function: Any, /, *arguments: Any, key: Any = None, **named: Any) -> Any:
    items = arguments[0] if arguments else named.get("a")
    meter.charge(10 + costs.length(items).bit_length())
    if isinstance(items, defaultdict):
        meter.is_opaque = True
    return function(*arguments, key=meter.callback(key), **named)


def _merging(meter: Meter, function: Any, /, *sources: Any, **named: Any) -> Any:
    meter.charge(8)
    if "key" in named:
        named["key"] = meter.callback(named["key"])
    return function(*[meter.charge_lazily(items, 2) for items in sources], **named)


def _combining(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    """Meter ``itertools`` products, permutations and combinations by input and tuple size."""
    given = [
        each if isinstance(each, int | None) else tuple(meter.charge_items(each))
        for each in arguments
    ]
    widths = [each for each in (*given, *named.values()) if isinstance(each, int)]
    if function is itertools.product:
        width = len(given) * max([1, *widths])
    else:
        width = max([0, *(widths or map(costs.length, (*given, *named.values())))])
    meter.charge(15 + width)
    return meter.charge_blocks(function(*given, **named), 2 + (width >> 2))


def _item_getter(meter: Meter, getter: Any, it: Any, /) -> Any:
    meter.charge(2)
    if type(it) in (tuple, list, dict):
        return getter(it)
    found = [meter.load(it, key) for key in getter.__reduce__()[1]]
    return found[0] if len(found) == 1 else tuple(found)


def _attribute_getter(meter: Meter, getter: Any, it: Any, /) -> Any:
    meter.charge(6)
    if "__dict__" in "".join(getter.__reduce__()[1]):
        meter.is_opaque = True
    return getter(it)


def _method_caller(meter: Meter, caller: Any, it: Any, /) -> Any:
    meter.charge(15)
    maker, arguments = caller.__reduce__()
    name, *arguments = list(getattr(maker, "args", [])) + list(arguments)
    return meter.callee(getattr(it, name))(*arguments, **getattr(maker, "keywords", {}))


# ---- whole values ------------------------------------------------------------------------------


def _deep(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    """Meter a function that copies or encodes a value recursively, such as ``deepcopy``."""
    is_text = function is json.dumps
    value = arguments[0] if arguments else named.get("obj", named.get("x"))
    before = meter.left
    meter.charge_deep(value, set(), is_copy=not is_text)
    indent = named.get("indent")
    width = indent if isinstance(indent, int) else max(0, costs.length(indent))
    meter.charge(60 + max(0, before - meter.left) * (max(0, width) >> 4 if is_text else 1))
    if len(arguments) > 1 or "memo" in named or "cls" in named:
        meter.is_opaque = True
    for name in named.keys() & {"default", "dict_factory", "tuple_factory"}:
        named[name] = meter.callback(named[name])
    return function(*arguments, **named)


def _parse(meter: Meter, function: Any, /, s: Any, **named: Any) -> Any:
    meter.charge(40 + (max(0, costs.length(s)) >> 2))
    return function(s, **{name: meter.callback(value) for name, value in named.items()})


def _shallow(meter: Meter, function: Any, it: Any, /, **named: Any) -> Any:
    """Meter a shallow copy, such as ``copy.copy`` or ``dataclasses.replace``."""
    meter.charge(40 + costs.size(it))
    if not is_transparent(type(it)):
        meter.is_opaque = True
    return function(it, **named)


def for_generated(method: Any) -> Rule | None:
    """Return the metering rule for a generated method, such as a dataclass's ``__init__``."""
    it, name = method.__self__, method.__name__
    if isinstance(it, BaseException):
        return free if name == "__init__" else None
    if not is_generated(method.__func__):
        return None
    if name == "__init__" and dataclasses.is_dataclass(it):
        return _initialize
    is_record = hasattr(it, "_fields") or not isinstance(it, (type, dict))
    return _GENERATED.get(name) if is_record else None


def _initialize(meter: Meter, method: Any, /, *arguments: Any, **named: Any) -> None:
    for field in dataclasses.fields(method.__self__):
        meter.charge(10)
        meter.before_setattr(method.__self__, field.name)
    method(*arguments, **named)


_GENERATED: Final = {
    **named_rules(linear, "_asdict _replace __eq__ __lt__ __le__ __gt__ __ge__ __hash__"),
    **named_rules(to_text, "__repr__ __str__"),
    "_make": draining(0),
}

# ---- text and numbers --------------------------------------------------------------------------


def _matching(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    """Meter a regular expression by the length of its input; backtracking is not counted."""
    name = function.__name__.removeprefix("prefix")  # match is also prefixmatch
    skip = not isinstance(getattr(function, "__self__", None), re.Pattern)
    is_replacing = name in ("sub", "subn")
    text = next(iter(arguments[skip + is_replacing :]), named.get("string"))
    count = max(0, costs.length(text))
    meter.charge(25 + (0 if name in ("match", "search") else count >> 2))
    if is_replacing:
        new = next(iter(arguments[skip:]), named.get("repl"))
        if callable(new):
            hooked = meter.callee(new)
            new = lambda found: meter.charge_result(hooked(found))
        elif costs.length(new) > 16:
            pattern = re.compile(arguments[0], named.get("flags", 0)) if skip else function.__self__
            meter.charge(costs.product(new, sum(1 for _ in pattern.finditer(text))))
        if "repl" in named:
            named["repl"] = new
        else:
            arguments = (*arguments[:skip], new, *arguments[skip + 1 :])
    result = function(*arguments, **named)
    if name in ("match", "search"):
        meter.charge((result.end() - result.pos if result else count * (name == "search")) >> 3)
    return result


def _choices(n: int, k: int | None = None) -> int:
    return costs.square((n if k is None else min(k, n)) * n.bit_length())


def _draw(meter: Meter, method: Any, /, *arguments: Any, **named: Any) -> Any:
    """Meter a method of the generator that ``quorate.random()`` returns."""
    given = (*arguments, *named.values())
    count = next((max(0, each) for each in given if isinstance(each, int)), 0)
    extra = {"randbytes": count >> 4, "sample": 30 * count}.get(method.__name__, 0)
    if method.__name__ == "sample":
        extra += sum(costs.walk(each, max(0, costs.length(each))) for each in given)
    meter.charge(50 + extra + sum(costs.square(costs.bits(each)) for each in given))
    if any(isinstance(each, defaultdict) for each in given):
        meter.is_opaque = True
    return method(*arguments, **named)


def _hashing(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    given = (*arguments, *named.values())
    lengths = [each if isinstance(each, int) else costs.length(each) for each in given]
    meter.charge(15 + (sum(max(0, each) for each in lengths) >> 5))
    return function(*arguments, **named)


def _statistic(meter: Meter, function: Any, /, *arguments: Any, **named: Any) -> Any:
    meter.charge(200 + 10 * max(0, n) if isinstance(n := named.get("n", 0), int) else 0)
    given = [meter.charge_items(each, 10) for each in arguments]
    return function(*given, **{name: meter.charge_items(each, 10) for name, each in named.items()})


def _counts(meter: Meter, method: Any, /, *arguments: Any, **named: Any) -> Any:
    count = costs.length(method.__self__)
    meter.charge(25 + (costs.sort(count) if method.__name__ == "most_common" else count))
    return method(*arguments, **named)


# ---- tables ------------------------------------------------------------------------------------

_LEVELS: Final = ("debug", "info", "warning", "error", "exception", "critical", "log")
_LOGGERS: Final = (logging.Logger, logging.LoggerAdapter)
_SEARCHES: Final = "match fullmatch search findall finditer split sub subn"
_HASHES: Final = [getattr(hashlib, name) for name in sorted(hashlib.algorithms_guaranteed)]
_STATISTICS: Final = (
    "mean fmean geometric_mean harmonic_mean median median_low median_high mode multimode "
    "quantiles stdev pstdev variance pvariance covariance correlation linear_regression"
)
_REALS: Final = "sqrt exp log log2 log10 sin cos tan atan2 fabs isnan isinf isfinite isclose"

FUNCTIONS: Final[dict[Any, Rule]] = {
    **dict.fromkeys((context.now, context.monotonic_ms, context.random), free),
    context.session_lease: free,
    **dict.fromkeys((functools.partial, typing.cast, SimpleNamespace), free),
    **dict.fromkeys((contextlib.suppress, contextlib.nullcontext), free),
    **dict.fromkeys((operator.itemgetter, operator.attrgetter, operator.methodcaller), free),
    **dict.fromkeys((itertools.count, itertools.repeat), free),
    **dict.fromkeys((dataclasses.fields, dataclasses.is_dataclass), linear),
    **dict.fromkeys((itertools.starmap, itertools.filterfalse), mapping),
    **dict.fromkeys((itertools.takewhile, itertools.dropwhile), mapping),
    **dict.fromkeys((itertools.compress, itertools.zip_longest), _merging),
    **dict.fromkeys((itertools.cycle, itertools.pairwise, heapq.merge), _merging),
    **dict.fromkeys((itertools.islice, itertools.groupby, itertools.tee), _keyed(1, 0)),
    **dict.fromkeys((heapq.nsmallest, heapq.nlargest), _keyed(6, 1)),
    **dict.fromkeys((itertools.product, itertools.permutations), _combining),
    **dict.fromkeys((itertools.combinations, itertools.combinations_with_replacement), _combining),
    **dict.fromkeys((bisect.bisect_left, bisect.bisect_right), _bisect),
    **dict.fromkeys((copy.deepcopy, dataclasses.asdict, dataclasses.astuple, json.dumps), _deep),
    **dict.fromkeys((copy.copy, dataclasses.replace), _shallow),
    **dict.fromkeys((math.factorial, math.perm), priced(_choices)),
    **dict.fromkeys((math.fsum, math.dist), draining(1)),
    **dict.fromkeys(
        (math.gcd, math.lcm, math.isqrt, math.floor, math.ceil, math.trunc),
        priced(lambda *numbers: 2 * costs.square(sum(map(costs.bits, numbers)))),
    ),
    **{getattr(math, name): free for name in _REALS.split()},
    **{getattr(re, name): _matching for name in _SEARCHES.split()},
    **{getattr(statistics, name): _statistic for name in _STATISTICS.split()},
    **{getattr(logging, name): _output for name in _LEVELS},
    **dict.fromkeys((*_HASHES, hashlib.new), _hashing),
    print: _output,
    itertools.chain: lambda meter, chain, /, *sources: chain(*map(meter.ordered, sources)),
    math.comb: priced(lambda n, k: _choices(n, max(0, min(k, n - k)))),
    math.prod: _product,
    json.loads: _parse,
    functools.reduce: _reduce,
    functools.cmp_to_key: _comparing,
    itertools.accumulate: _accumulate,
    itertools.batched: _keyed(1, 0),
    copy.replace: _shallow,
}

PYTHON_METHODS: Final[dict[Any, Rule]] = {
    **{getattr(owner, name): _output for owner in _LOGGERS for name in _LEVELS},
    # Constant answers: code behind `if log.isEnabledFor(...)` must run on all nodes or on none.
    **{owner.isEnabledFor: lambda *_, **__: True for owner in _LOGGERS},
    **{owner.getEffectiveLevel: lambda *_: logging.NOTSET for owner in _LOGGERS},
    **dict.fromkeys((Counter.most_common, Counter.total, Counter.copy, Counter.elements), _counts),
    **dict.fromkeys((Random.randbytes, Random.randrange, Random.randint, Random.random), _draw),
    **dict.fromkeys((Random.choice, Random.sample, Random.uuid), _draw),
    logging.Logger.getChild: unknown_code,
}

METHODS: Final[dict[Any, dict[str, Rule]]] = {
    re.Pattern: named_rules(_matching, f"{_SEARCHES} prefixmatch"),
    re.Match: named_rules(free, "start end span")
    | named_rules(unknown_code, "group groups groupdict expand __getitem__"),
    MappingProxyType: named_rules(free, "get keys values items"),
    GeneratorType: named_rules(free, "send throw close __next__ __iter__"),
    **{
        type(make(usedforsecurity=False)): named_rules(_hashing, "update digest hexdigest copy")
        for make in _HASHES
    },
}
"""Metering rules for methods written in C, by the exact class of their receiver."""

CALLABLES: Final[dict[Any, Rule]] = {
    type(functools.cache(len)): _cached,
    type(functools.cmp_to_key(operator.sub)): free,
    typing.NewType: free,
    operator.itemgetter: _item_getter,
    operator.attrgetter: _attribute_getter,
    operator.methodcaller: _method_caller,
}
"""Metering rules for callable instances, by their class."""
