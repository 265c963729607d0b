"""The meter of one call: charges steps and journals changes for each operator and function.

Passing a mutable value to unknown code makes the call *opaque*: its journal may be incomplete.
"""

import enum
import operator
import typing
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from types import (
    BuiltinFunctionType,
    FunctionType,
    GenericAlias,
    MethodDescriptorType,
    MethodType,
    MethodWrapperType,
    ModuleType,
    WrapperDescriptorType,
)
from typing import Any, Final

from quorate.objects.context import HERE
from quorate.objects.metering import costs, kinds, library, mutators, readers, sequences
from quorate.objects.metering.budget import STEPS_MAX, OutOfSteps
from quorate.objects.metering.journal import Journal
from quorate.objects.metering.kinds import (
    MISSING,
    builtin_base,
    cached,
    is_instrumented,
    is_transparent,
    member,
)
from quorate.objects.metering.rules import Rule, free, linear, unbound, unknown_code
from quorate.objects.values.factories import Template

_OPERATORS: Final[dict[str, tuple[Any, Any, str]]] = {
    name: (getattr(operator, f"__{word}__"), getattr(operator, f"__i{word}__"), f"__i{word}__")
    for name, word in readers.OPERATORS.items()
}
_FUNCTIONS: Final = readers.FUNCTIONS | library.FUNCTIONS | sequences.FUNCTIONS
_PYTHON_METHODS: Final = library.PYTHON_METHODS | mutators.PYTHON_METHODS
_SHORT: Final = {k for k, rule in readers.METHODS[str].items() if rule in (free, linear)}
_PLAIN_DICTS: Final = (dict, defaultdict, Counter)
_HELPER: Final = contextmanager(iter).__code__
_MANAGER: Final = type(contextmanager(lambda: iter(()))())


class Meter(Journal):
    """Counts the steps and journals the changes of one call; available as ``HERE.meter``.

    Args:
        steps: the budget of the call.
        is_replay: the call has run on this node before; it logs and prints nothing.

    Attributes:
        called: the object whose command or query runs; None in a replay.
        is_spent: the call ran out of steps, whatever it did afterwards.
        is_opaque: it may have made changes that are not in the journal.
        can_undo: every change in the journal has an inverse.
    """

    __slots__ = ("called", "is_replay", "steps_for_output")

    def __init__(self, steps: int, is_replay: bool = False) -> None:
        self.steps = self.left = self.spare = self.steps_for_output = steps
        self.is_replay = is_replay
        self.called: Any = None
        self.is_spent = self.is_opaque = False
        self.can_undo = True
        self.touched = []
        self.log = []
        self.backed_up = {}

    # ---- calls ---------------------------------------------------------------------------------

    def callee(self, function: Any) -> Any:
        """Return ``function`` wrapped in its metering rule, or unchanged if it needs none."""
        kind = type(function)
        if kind is FunctionType:
            constants = function.__code__.co_consts
            if constants and constants[-1] is HERE:
                return function
            rule = self._for_function(function, function)
        elif kind is BuiltinFunctionType:
            it = function.__self__
            kind = type(it)
            if kind is str and len(it) < 64 and function.__name__ in _SHORT:
                return function
            if kind is not ModuleType:
                rule = methods_of(kind).get(function.__name__) or self._unknown(it)
            elif function in readers.FRAME_READERS:
                return self.mark_opaque(function)
            else:
                rule = _FUNCTIONS.get(function, unknown_code)
        elif kind is MethodType and type(plain := function.__func__) is FunctionType:
            constants = plain.__code__.co_consts
            if constants and constants[-1] is HERE:
                return function
            rule = self._for_function(function, plain)
        elif isinstance(function, type):
            rule, steps = constructor_rule(function)
            self.left -= steps  # checked with the next block
        else:
            return self._for_other(function)
        return function if rule is free else partial(rule, self, function)

    def callback(self, function: Any) -> Any:
        """Wrap a callback, such as a sort key, for metering; return non-callables unchanged."""
        return self.callee(function) if callable(function) else function

    def _unknown(self, receiver: Any) -> Rule:
        if not isinstance(receiver, (type, ModuleType)) and not kinds.is_scalar(receiver):
            self.is_opaque = True
        return unknown_code

    def _for_function(self, function: Any, plain: Any) -> Rule:
        if function is plain and plain in _FUNCTIONS:
            return _FUNCTIONS[plain]
        if plain in _PYTHON_METHODS:
            return unbound if function is plain else _PYTHON_METHODS[plain]
        if plain.__code__ is _HELPER and is_instrumented(getattr(plain, "__wrapped__", None)):
            return free
        if plain.__code__.co_filename in kinds.OWN_FILES:
            self.is_opaque = True
        if function is plain:
            is_method = plain.__name__.startswith("__") and kinds.is_generated(plain)
            return unbound if is_method or plain.__name__ == "__init__" else unknown_code
        return library.for_generated(function) or self._unknown(function.__self__)

    def _for_other(self, function: Any) -> Any:
        """Wrap a rarer kind of callable for metering; free, as method types vary by Python."""
        kind = type(function)
        if kind is MethodWrapperType or isinstance(function, BuiltinFunctionType):
            it = function.__self__
            rule = methods_of(type(it)).get(function.__name__) or self._unknown(it)
        elif kind is MethodDescriptorType or kind is WrapperDescriptorType:
            rule = unbound
        elif kind is MethodType:
            rule = _rebound
        elif kind is partial:
            return partial(self.callee(function.func), *function.args, **function.keywords)
        elif kind is GenericAlias or isinstance(typing.get_origin(function), type):
            rule, _ = constructor_rule(typing.get_origin(function))
        elif kind is Template:  # builds a new constant
            self.charge(50 + 5 * len(function.data))
            rule = free
        elif kind in library.CALLABLES:
            rule = library.CALLABLES[kind]
        elif not callable(function) or is_instrumented(member(kind, "__call__")):
            rule = free
        else:
            rule = self._unknown(function)
        return function if rule is free else partial(rule, self, function)

    def _special(self, it: Any, name: str) -> Any:
        """Return a special method such as ``__setitem__``, bound and metered; None if absent."""
        found = member(type(it), name)
        if found is MISSING or found is None:
            return None
        return self.callee(found.__get__(it, type(it)) if hasattr(found, "__get__") else found)

    @contextmanager
    def separate(self, steps: int = STEPS_MAX) -> Iterator[Meter]:
        """Run a block under a separate meter, and suppress that meter's ``OutOfSteps``.

        This is for code that runs on some nodes only, such as logging and ``__del__``.
        """
        HERE.meter = other = Meter(steps, self.is_replay)
        has_read_time = HERE.has_read_time
        try:
            yield other
        except OutOfSteps:
            if self.is_spent or not other.is_spent:
                raise
        finally:
            HERE.meter, HERE.has_read_time = self, has_read_time

    def enter_with(self, manager: Any) -> Any:
        """Hook for ``with``: mark the journal as incomplete if ``manager`` runs unmetered code."""
        kind = type(manager)
        if kind is _MANAGER:
            is_seen = is_instrumented(getattr(manager, "func", None))
        else:
            is_seen = kind in (suppress, nullcontext) or is_transparent(kind)
        return manager if is_seen else self.mark_opaque(manager)

    def enter_with_yield(self, manager: Any) -> Any:
        """Hook for a ``with`` around a ``yield``: skip ``__exit__`` if the call has ended."""
        return _Guarded(self, self.enter_with(manager))

    # ---- subscripts ----------------------------------------------------------------------------

    def load(self, it: Any, key: Any) -> Any:
        """Evaluate ``it[key]``; charge for a slice, and journal a key that a defaultdict adds."""
        kind = type(it)
        if kind is dict or (type(key) is int and (kind is list or kind is tuple or kind is str)):
            return it[key]
        if isinstance(it, defaultdict) and kind.__getitem__ is dict.__getitem__:
            return readers.look_up(self, it, key)
        if type(key) is not slice:
            return it[key]
        self.charge(4)
        return self.charge_result(self.mark_new(it[key]) if kind is list else it[key])

    def __setitem__(self, place: tuple[Any, Any], value: Any) -> None:
        it, key = place
        kind = type(it)
        if kind in _PLAIN_DICTS:
            self.before_set_key(it, key)
        elif kind is list and type(key) is int and -len(it) <= key < len(it):
            self.log.append((list.__setitem__, it, key, it[key]))
            self.touched.append((it, (value,)))
        elif method := self._special(it, "__setitem__"):
            self.charge(12)
            method(key, value)
            return
        it[key] = value

    def __delitem__(self, place: tuple[Any, Any]) -> None:
        it, key = place
        if type(it) is dict:
            mutators.METHODS[dict]["__delitem__"](self, it.__delitem__, key)
        elif method := self._special(it, "__delitem__"):
            self.charge(12)
            method(key)
        else:
            del it[key]

    # ---- operators -----------------------------------------------------------------------------

    def binary(self, name: str, left: Any, right: Any) -> Any:
        """Apply and charge for a binary operator; ``name`` is its ``ast`` class, such as "Add"."""
        if type(left) is float or (
            type(left) is int
            and type(right) is int
            and name != "Pow"
            and name != "LShift"
            and left.bit_length() + right.bit_length() < 192
        ):
            return _OPERATORS[name][0](left, right)
        readers.charge_operator(self, name, left, right)
        return self.charge_result(_OPERATORS[name][0](left, right))

    def in_place(self, name: str, left: Any, right: Any) -> Any:
        """Apply and meter an operator such as ``+=``; the caller assigns the returned value."""
        if type(left) is int and type(right) is int and name in ("Add", "Sub"):
            left = left + right if name == "Add" else left - right
            return left if left.bit_length() < 512 else self.charge_result(left)
        _, native, special = _OPERATORS[name]
        kind = type(left)
        if kind in kinds.SCALARS or (found := member(kind, special)) is MISSING:
            return self.binary(name, left, right)
        if is_instrumented(found):
            return native(left, right)
        is_container = builtin_base(kind) in mutators.METHODS and is_transparent(kind)
        if not is_container or (name == "Add" and hasattr(right, "__radd__")):
            return native(self.mark_opaque(left), right)
        if isinstance(left, set) and not isinstance(right, (set, frozenset)):
            return native(left, right)
        self.charge(16)
        return self._special(left, special)(right)

    def contains(self, wanted: Any, items: Any) -> bool:
        """Evaluate ``wanted in items``, and charge for the search."""
        kind = type(items)
        if kind is not dict and kind is not set:
            items = readers.charge_search(self, items, wanted)
        return wanted in items

    def charge_comparison(self, value: Any) -> Any:
        """Charge for a comparison by the length of its right operand; return that operand."""
        kind = type(value)
        if kind is not int and kind is not float and (kind is not str or len(value) >= 512):
            count = costs.length(value)
            self.charge(2 + (count >> (9 if kind in (str, bytes) else 3) if count > 0 else 0))
        return value


class _Guarded:
    """Wraps a context manager to skip its ``__exit__`` once the metered call has ended."""

    def __init__(self, meter: Meter, manager: Any) -> None:
        self.meter, self.manager = meter, manager

    def __enter__(self) -> Any:
        if not hasattr(self.manager, "__enter__") or not hasattr(self.manager, "__exit__"):
            raise TypeError(f"{type(self.manager).__name__} is not a context manager")
        return self.manager.__enter__()

    def __exit__(self, *error: object) -> Any:
        is_running = HERE.meter is self.meter and not self.meter.is_spent
        return is_running and self.manager.__exit__(*error)


def _rebound(meter: Meter, method: Any, /, *arguments: Any, **named: Any) -> Any:
    """Meter a bound method whose ``__func__`` is a wrapper, such as an ``lru_cache``."""
    return meter.callee(method.__func__)(method.__self__, *arguments, **named)


@cached
def methods_of(cls: type) -> dict[str, Rule]:
    """Return the metering rules for those methods of ``cls`` that are written in C, by name."""
    if cls in library.METHODS:
        return library.METHODS[cls]
    if issubclass(cls, type):
        return readers.CLASS_METHODS
    if not is_transparent(cls):
        return {}
    base = BaseException if issubclass(cls, BaseException) else builtin_base(cls)
    return readers.METHODS[object] | readers.METHODS.get(base, {}) | mutators.METHODS.get(base, {})


@cached
def constructor_rule(cls: type) -> tuple[Rule, int]:
    """Return the metering rule for instantiating ``cls``, and the fixed cost in steps."""
    if cls in _FUNCTIONS:
        return _FUNCTIONS[cls], 0
    if typing.is_typeddict(cls):
        return _FUNCTIONS[dict], 0
    if issubclass(cls, (BaseException, enum.Enum)):
        return free, 8
    call = member(type(cls), "__call__")
    if cls in kinds.SCALARS or not is_transparent(cls) or type(call) is not WrapperDescriptorType:
        return (free if is_instrumented(call) else unknown_code), 0
    fields = getattr(cls, "__dataclass_fields__", None) or getattr(cls, "__attrs_attrs__", ())
    steps = 6 + 2 * len(fields)
    for name in ("__init__", "__new__"):
        if type(getattr(cls, name)) is FunctionType and not issubclass(cls, Counter):
            return free, steps
    return next((_FUNCTIONS[base] for base in cls.__mro__ if base in _FUNCTIONS), free), steps
