"""Draws the arguments of calls from annotations, lists of values and Hypothesis strategies.

Each type has only a few values, so that calls meet: ``take('a')`` tests little unless an earlier
call has put ``'a'``. Hypothesis is imported only if the user has done so.
"""

import inspect
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import is_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from functools import lru_cache
from ipaddress import ip_address, ip_interface, ip_network
from pathlib import PurePosixPath, PureWindowsPath
from types import GenericAlias, UnionType
from typing import (
    Annotated,
    Any,
    ForwardRef,
    Literal,
    LiteralString,
    TypeAlias,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from quorate.errors import UsageError
from quorate.lab.simulation.world import Rng
from quorate.lab.user_classes.call_syntax import format_call
from quorate.lab.user_classes.state_text import is_standard
from quorate.objects.interface import Method

Draw: TypeAlias = Callable[[Rng], Any]
EXAMPLES = 50
ITEMS_MAX = 3
DEPTH_MAX = 4
TRIES_MAX = 100
_MILLISECONDS = (1, 100, 500, 2_000)
_VALUES: dict[Any, Sequence[Any]] = {
    type(None): (None,),
    bool: (False, True),
    int: range(6),
    Any: range(6),
    object: range(6),
    float: (0.0, 0.1, 0.5, 1.0, 2.5),
    str: ("a", "b", "c"),
    bytes: (b"a", b"b", b"c"),
    bytearray: [bytearray(each) for each in (b"a", b"b", b"c")],
    Decimal: [Decimal(text) for text in ("0", "0.10", "2.50")],
    UUID: [UUID(int=number, version=4) for number in (1, 2, 3)],
    date: [date(2023, 11, day) for day in (13, 14, 15)],  # around the simulated date
    datetime: [datetime(2023, 11, day, 22, 13, 22, tzinfo=UTC) for day in (13, 14, 15)],
    time: [time(hour) for hour in (0, 12, 23)],
    timedelta: [timedelta(milliseconds=count) for count in _MILLISECONDS],
    timezone: (UTC, timezone(timedelta(hours=2))),
    Fraction: (Fraction(0), Fraction(1, 3), Fraction(5, 2)),
    complex: (0j, 1 + 2j),
    range: (range(0), range(3), range(1, 6, 2)),
    **{
        kind: [kind(text) for text in ("a", "a/b", "c")]
        for kind in (PurePosixPath, PureWindowsPath)
    },
    **{
        type(make(f"{prefix}1")): [make(f"{prefix}{number}") for number in (1, 2, 3)]
        for make in (ip_address, ip_interface, ip_network)
        for prefix in ("192.0.2.", "2001:db8::")
    },
}
_SAME: dict[Any, Any] = {None: type(None), LiteralString: str, tzinfo: timezone}


def calls_of(method: Method, given: Any) -> Callable[[Rng], bytes]:
    """Draws calls of a method; ``given`` has the user's values for some parameters."""
    parameters = method.signature.parameters
    if not isinstance(given, Mapping) or given.keys() - parameters.keys():
        raise UsageError(f"{method.usage}: give values by parameter name, not {given!r}")
    sources = {name: source_of(each, f"{method.title}: {name}") for name, each in given.items()}

    has_rest = any(each.kind is each.VAR_POSITIONAL for each in parameters.values())

    def draw(rng: Rng) -> bytes:
        arguments = {}
        for name, each in parameters.items():
            can_be_named = each.kind is each.KEYWORD_ONLY or (
                each.kind is each.POSITIONAL_OR_KEYWORD and not has_rest
            )
            if name in sources:
                arguments[name] = sources[name](rng)
            elif each.default is each.empty or not can_be_named or rng.chance(0.5):
                arguments[name] = _draw(
                    rng, _hint_of(each, method.hints), f"{method.title}: {name}"
                )
                if each.kind is each.VAR_KEYWORD:
                    pairs = arguments[name].items()
                    arguments[name] = {key: it for key, it in pairs if key not in parameters}
        return format_call(method, arguments)

    return draw


def _hint_of(parameter: inspect.Parameter, hints: dict[str, Any]) -> Any:
    """Without an annotation, the type of the default."""
    like = type(parameter.default)
    hint = hints.get(parameter.name, like if like in _VALUES or like in (list, dict, set) else Any)
    if parameter.kind is parameter.VAR_POSITIONAL:
        return GenericAlias(list, hint)
    return GenericAlias(dict, (str, hint)) if parameter.kind is parameter.VAR_KEYWORD else hint


def source_of(values: Any, what: str) -> Draw:
    """Draws from a list, a strategy or a function of an ``Rng``."""
    if is_strategy(values):
        values = _examples(values)
    if isinstance(values, (list, tuple, range)) and values:
        return lambda rng: rng.pick(values)
    if not callable(values):
        raise UsageError(
            f"{what}: give a list of values, a Hypothesis strategy or a function of an Rng, "
            f"not {values!r}"
        )
    function: Draw = values
    return function


def is_strategy(value: Any) -> bool:
    """Whether a value is a Hypothesis strategy."""
    strategies = sys.modules.get("hypothesis.strategies")
    return strategies is not None and isinstance(value, strategies.SearchStrategy)


@lru_cache(maxsize=256)
def _examples(strategy: Any) -> list[Any]:
    hypothesis, found = sys.modules["hypothesis"], []

    def collect(value: Any) -> None:
        found.append(value)

    settings = hypothesis.settings(
        max_examples=EXAMPLES,
        database=None,
        deadline=None,
        phases=[hypothesis.Phase.generate],
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    hypothesis.seed(0)(settings(hypothesis.given(strategy)(collect)))()
    return found


@lru_cache(maxsize=256)
def _registered(kind: Any) -> Any:
    return sys.modules["hypothesis.strategies"].from_type(kind)


def _has_strategy(hint: Any) -> bool:
    """Whether ``register_type_strategy`` was called for a user's type; no public API tells."""
    module = sys.modules.get("hypothesis.strategies._internal.types")
    is_users = getattr(hint, "__module__", "").partition(".")[0] not in sys.stdlib_module_names
    return is_users and hint in getattr(module, "_global_type_lookup", ())


def _draw(rng: Rng, hint: Any, what: str, depth: int = 0) -> Any:
    if isinstance(hint, (str, ForwardRef)):  # where a recursive alias refers to itself
        hint = Any
    origin, parts = get_origin(hint) or hint, get_args(hint)
    if origin is Annotated:
        return _annotated(rng, hint, what, depth)
    if _has_strategy(hint):
        return rng.pick(_examples(_registered(hint)))
    if origin in _VALUES:
        return rng.pick(_MILLISECONDS if hint is int and what.endswith("_ms") else _VALUES[hint])
    if origin is Literal or (isinstance(hint, type) and issubclass(hint, Enum)):
        return rng.pick(parts or list(hint))
    if origin in (Union, UnionType):
        member = min(parts, key=_branches) if depth > DEPTH_MAX else rng.pick(parts)
        return _draw(rng, member, what, depth)
    if hint is ZoneInfo:
        return ZoneInfo(rng.pick(("UTC", "Europe/Berlin")))
    if isinstance(hint, TypeVar):
        hint = rng.pick(hint.__constraints__) if hint.__constraints__ else hint.__bound__ or Any
        return _draw(rng, hint, what, depth)
    if alias := _SAME.get(origin) or getattr(hint, "__supertype__", None):
        return _draw(rng, alias, what, depth)
    if alias := getattr(hint, "__value__", None):
        return _draw(rng, _bound(alias, origin.__type_params__, parts), what, depth)
    if isinstance(origin, type) and not is_standard(origin):
        return _record(rng, origin, parts, what, depth + 1)
    return _container(rng, origin, parts, what, depth + 1)


def _branches(hint: Any) -> int:
    """How many of its parts may hold further ones; the member with the fewest ends a recursion."""
    if is_dataclass(hint):
        return 1 + sum(each not in _VALUES for each in get_type_hints(hint).values())
    return int(hint is not type(None))


def _bound(hint: Any, variables: tuple[Any, ...], parts: tuple[Any, ...]) -> Any:
    """An annotation with the type arguments of its class or alias."""
    given = dict(zip(variables, parts, strict=False))
    if isinstance(hint, TypeVar):
        return given.get(hint, hint)
    inner = getattr(hint, "__parameters__", ()) if given and get_origin(hint) else ()
    return hint[tuple(given.get(each, each) for each in inner)] if inner else hint


def _record(rng: Rng, kind: Any, parts: tuple[Any, ...], what: str, depth: int) -> Any:
    """An instance of a user's class, from the parameters of its constructor."""
    while inspect.isabstract(kind) and kind.__subclasses__():
        kind = rng.pick(kind.__subclasses__())
    if inspect.isabstract(kind) or depth > 4 * DEPTH_MAX:
        raise _no_values(what)
    hints = get_type_hints(kind, include_extras=not is_typeddict(kind))
    if not is_typeddict(kind):
        if not is_dataclass(kind):
            hints |= get_type_hints(kind.__init__, include_extras=True)
        hints = {
            name: _hint_of(each, hints)
            for name, each in inspect.signature(kind).parameters.items()
            if each.kind in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY)
        }
    variables = getattr(kind, "__parameters__", ())
    return kind(
        **{
            name: _draw(rng, _bound(hint, variables, parts), f"{what}.{name}", depth)
            for name, hint in hints.items()
        }
    )


def _container(rng: Rng, kind: Any, parts: tuple[Any, ...], what: str, depth: int) -> Any:
    if kind is tuple and parts and ... not in parts:
        return tuple(_draw(rng, part, what, depth) for part in parts)
    if not isinstance(kind, type) or not hasattr(kind, "__iter__"):
        raise _no_values(what)
    first, second, *_ = (*parts, Any, Any)
    count = rng.draw(ITEMS_MAX + 1) if depth <= DEPTH_MAX else 0
    items = [_draw(rng, first, what, depth) for _ in range(count)]
    if kind is Counter:
        return Counter(items)
    if issubclass(kind, Mapping):
        found = {key: _draw(rng, second, what, depth) for key in items}
        if kind is defaultdict:
            factory = get_origin(second) or second
            return defaultdict(factory if factory in (int, float, str, list, set) else None, found)
        return OrderedDict(found) if kind is OrderedDict else found
    if kind in (tuple, set, frozenset, deque):
        return kind(items)
    return set(items) if issubclass(kind, AbstractSet) else items


def _annotated(rng: Rng, hint: Any, what: str, depth: int) -> Any:
    """From a strategy in the annotation, or within the bounds of a ``msgspec.Meta``."""
    inner, *extras = get_args(hint)
    for strategy in filter(is_strategy, extras):
        return rng.pick(_examples(strategy))
    if not any(isinstance(each, msgspec.Meta) for each in extras):
        return _draw(rng, inner, what, depth)
    bounds = [getattr(each, name, None) for each in extras for name in ("ge", "gt", "le", "lt")]
    near = [bound + step for bound in bounds if bound is not None for step in (-1, 0, 1)]
    for _ in range(TRIES_MAX):
        value = rng.pick(near) if near and rng.chance(0.5) else _draw(rng, inner, what, depth)
        try:
            return msgspec.convert(value, hint)
        except msgspec.ValidationError:
            continue
    raise _no_values(what)


def _no_values(what: str) -> UsageError:
    method, _, path = what.partition(": ")
    example = f"commands={{{method}: {{{path.partition('.')[0]!r}: [...]}}}}"
    return UsageError(f"{what}: no values are known for its annotation; give some, as in {example}")
