"""Draws the arguments of calls from annotations, lists of values and Hypothesis strategies.

Each type has only a few values, so that calls meet: ``take('a')`` tests little unless an earlier
call has put ``'a'``. Hypothesis is imported only if the user has done so.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, is_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from types import UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    TypeAlias,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)
from uuid import UUID

import msgspec

from quorate.errors import UsageError
from quorate.objects.interface import Method
from quorate.simulation.machines.calls import format_call
from quorate.simulation.world import Rng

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
    float: (0.0, 0.1, 0.5, 1.0, 2.5),
    str: ("a", "b", "c"),
    bytes: (b"a", b"b", b"c"),
    bytearray: (b"a", b"b", b"c"),
    Decimal: [Decimal(text) for text in ("0", "0.10", "2.50")],
    UUID: [UUID(int=number, version=4) for number in (1, 2, 3)],
    date: [date(2023, 11, day) for day in (13, 14, 15)],  # around the simulated date
    datetime: [datetime(2023, 11, day, 22, 13, 22, tzinfo=UTC) for day in (13, 14, 15)],
    time: [time(hour) for hour in (0, 12, 23)],
    timedelta: [timedelta(milliseconds=count) for count in _MILLISECONDS],
}


def calls_of(method: Method, given: Any) -> Callable[[Rng], bytes]:
    """Draws calls of a method; ``given`` has the user's values for some parameters."""
    parameters = method.signature.parameters
    if not isinstance(given, Mapping) or given.keys() - parameters.keys():
        raise UsageError(f"{method.usage}: give values by parameter name, not {given!r}")
    sources = {name: source_of(each, f"{method.title}: {name}") for name, each in given.items()}

    def draw(rng: Rng) -> bytes:
        arguments = {}
        for name, each in parameters.items():
            if name in sources:
                arguments[name] = sources[name](rng)
            elif each.default is each.empty or rng.chance(0.5):
                like = type(each.default) if type(each.default) in _VALUES else Any
                arguments[name] = _draw(
                    rng, method.hints.get(name, like), f"{method.title}: {name}"
                )
        return format_call(method, arguments)

    return draw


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
        must_end = depth > DEPTH_MAX and type(None) in parts
        return None if must_end else _draw(rng, rng.pick(parts), what, depth)
    if isinstance(hint, TypeVar):
        return _draw(rng, hint.__bound__ or Any, what, depth)
    if alias := getattr(hint, "__supertype__", None) or getattr(hint, "__value__", None):
        return _draw(rng, alias, what, depth)
    return _compound(rng, origin, parts, what, depth + 1)


def _compound(rng: Rng, kind: Any, parts: tuple[Any, ...], what: str, depth: int) -> Any:
    if is_dataclass(kind) or is_typeddict(kind) or hasattr(kind, "_fields"):
        hints = get_type_hints(kind, include_extras=not is_typeddict(kind))
        names = [each.name for each in fields(kind) if each.init] if is_dataclass(kind) else hints
        make: Any = kind
        return make(**{name: _draw(rng, hints[name], f"{what}.{name}", depth) for name in names})
    if kind is tuple and parts and ... not in parts:
        return tuple(_draw(rng, part, what, depth) for part in parts)
    if not hasattr(kind, "__len__"):
        raise _no_values(what)
    first, second, *_ = (*parts, Any, Any)
    count = rng.draw(ITEMS_MAX + 1) if depth <= DEPTH_MAX else 0
    items = [_draw(rng, first, what, depth) for _ in range(count)]
    if issubclass(kind, Mapping):
        return {key: _draw(rng, second, what, depth) for key in items}
    return kind(items) if kind in (tuple, set, frozenset) else items


def _annotated(rng: Rng, hint: Any, what: str, depth: int) -> Any:
    """From a strategy in the annotation, or within the bounds of a ``msgspec.Meta``."""
    inner, *extras = get_args(hint)
    for strategy in filter(is_strategy, extras):
        return rng.pick(_examples(strategy))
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
