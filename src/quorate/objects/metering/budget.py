"""The step budget of a call, and the hooks through which instrumented code is charged."""

import sys
from collections.abc import Hashable, Iterator
from decimal import Decimal
from enum import Enum
from itertools import chain, compress, islice, repeat
from types import FunctionType, GeneratorType
from typing import Any, Final, NoReturn

from quorate.objects.context import HERE
from quorate.objects.metering import costs
from quorate.objects.metering.kinds import (
    SCALARS,
    SIZED,
    builtin_base,
    fields_of,
    is_generated,
    is_instrumented,
    is_transparent,
    member,
)

STEPS_MAX: Final = 1_500_000
"""The budget of one call: about 0.1 to 0.3 s of CPU, or 100 MB of allocations."""

_TEXTS: Final = (str, bytes, bytearray)


class OutOfSteps(BaseException):
    """The call has used up its steps, or Python's stack. Its code cannot catch this."""


class Budget:
    """Counts steps. Instrumented code subtracts the price of each block from ``left`` itself.

    Attributes:
        spare: a second budget for code that runs a varying number of times, such as ``__eq__``.
            It ends endless loops there, and is not part of ``used``.
    """

    __slots__ = ("is_opaque", "is_spent", "left", "spare", "steps")

    # For instrumented code, whose module may give these names other meanings.
    TOO_DEEP: Final = RecursionError
    LEN: Final = len

    steps: int
    left: int
    spare: int
    is_spent: bool
    is_opaque: bool

    @property
    def used(self) -> int:
        """The number of steps charged so far; the whole budget once it has been exceeded."""
        return self.steps if self.is_spent else self.steps - self.left

    def charge(self, steps: int) -> None:
        """Deduct steps from the budget; raise ``OutOfSteps`` if it is exceeded."""
        self.left -= steps
        if self.left < 0:
            self.fail()

    def fail(self) -> NoReturn:
        """Mark the budget as exhausted, and abort the call with ``OutOfSteps``."""
        self.left, self.is_spent = -1, True
        raise OutOfSteps

    def overflow(self) -> NoReturn:
        """Treat a stack overflow as an exhausted budget, since its depth differs between nodes."""
        self.left, self.is_spent, self.is_opaque = -1, True, True
        raise OutOfSteps

    def enter_handler(self) -> None:
        """Run first in ``except`` and ``finally`` blocks, so user code cannot catch an abort."""
        error = sys.exception()
        if isinstance(error, GeneratorExit) and (self.is_spent or HERE.meter is not self):
            raise error  # a generator that outlived its call may not change the object any more
        if isinstance(error, (OutOfSteps, MemoryError)):
            raise error
        if isinstance(error, RecursionError):
            self.overflow()
        self.charge(0)

    def refund(self, left: int) -> None:
        """Restore the budget to ``left``, and charge the difference to ``spare`` instead."""
        if not self.is_spent:
            self.spare -= left - self.left
            self.left = left
            if self.spare < 0:
                self.fail()

    # ---- values --------------------------------------------------------------------------------

    def charge_result(self, value: Any) -> Any:
        """Charge for the size of a value that has already been computed; return the value."""
        kind = type(value)
        if kind is not float and (kind is not int or value.bit_length() >= 512):
            self.charge(costs.size(value))
        return value

    def charge_text(self, value: Any) -> Any:
        """Charge for converting a value to a string; return the value."""
        kind = type(value)
        if not (len(value) < 16 if kind is str else kind is int and value.bit_length() < 256):
            self.charge_deep(value, set(), is_copy=False)
        return value

    def charge_padding(self, specification: str) -> str:
        """Charge for the width and precision in a format specification; return it unchanged."""
        self.charge(10 + costs.padding(specification))
        return specification

    def charge_deep(self, value: Any, around: set[int], *, is_copy: bool) -> None:
        """Charge recursively for printing or deep-copying a value; ``around`` detects cycles."""
        kind = type(value)
        base = builtin_base(kind)
        if kind in SCALARS or base in _TEXTS or isinstance(value, (Enum, type)):
            self.charge(8 + costs.size(value) + costs.square(costs.bits(value)))
            return
        self.charge(30)
        if id(value) in around:
            return
        if base in SIZED:
            parts = list(base.__iter__(value))
            parts += dict.values(value) if isinstance(value, dict) else ()
        elif is_transparent(kind) and (is_copy or is_generated(member(kind, "__repr__"))):
            fields = getattr(kind, "__dataclass_fields__", None)
            if fields is None or is_copy:
                parts = fields_of(value)
            else:
                parts = [getattr(value, name, None) for name in fields if fields[name].repr]
        else:
            parts = list(value.args) if isinstance(value, BaseException) else []
        around.add(id(value))
        for part in parts:
            self.charge_deep(part, around, is_copy=is_copy)
        if not is_copy or base in (tuple, frozenset):  # a copy keeps what is shared
            around.remove(id(value))

    # ---- iterables -----------------------------------------------------------------------------

    def charge_loop(self, items: Any, weight: int) -> Any:
        """Charge ``weight`` steps per item of a comprehension; return the iterable to use."""
        count = costs.length(items)
        if count < 0:
            return self.charge_blocks(items, weight)
        self.charge(count * weight)
        return items

    def charge_lazily(self, items: Any, weight: int = 1) -> Any:
        """Wrap an iterable to charge for items as they are consumed, as a loop may stop early."""
        count = costs.length(items)
        if count < 0:
            return self.charge_blocks(items, weight)
        if count <= 8:
            self.charge(count * weight)
            return self.ordered(items)
        self.charge(16)
        return chain.from_iterable(self._parts(iter(self.ordered(items)), count, weight))

    def _parts(self, items: Iterator[Any], count: int, weight: int) -> Iterator[Iterator[Any]]:
        part = 8
        while count > part:
            self.charge(part * weight)
            yield islice(items, part)
            count, part = count - part, min(2 * part, 4096)
        self.charge(count * weight)
        yield items  # any further items were charged when they were appended

    def charge_blocks(self, items: Any, weight: int) -> Iterator[Any]:
        """Wrap an iterable to charge ahead for blocks of items, so that iteration stays in C."""
        self.charge(12)
        return compress(items, chain.from_iterable(self._blocks(weight)))

    def _blocks(self, weight: int) -> Iterator[Iterator[bool]]:
        count = 2
        while True:
            self.charge(count * weight)
            yield repeat(True, count)
            count = min(2 * count, 256)

    def charge_items(self, items: Any, weight: int = 0) -> Any:
        """Charge for an iterable that C code exhausts, plus ``weight`` per item; may wrap it."""
        count = costs.length(items)
        if count >= 0:
            self.charge(costs.walk(items, count) + count * weight)
        elif type(items) is GeneratorType and items.gi_code.co_consts[-1:] == (HERE,):
            return self.charge_blocks(items, weight) if weight else items
        elif hasattr(type(items), "__next__") or _is_only_iterable(items):
            return self.charge_blocks(items, 2 + weight)
        return items

    def charge_yield_from(self, items: Any) -> Any:
        """Wrap the operand of ``yield from`` to charge per item, unless it is a generator."""
        return items if hasattr(type(items), "send") else self.charge_lazily(items)

    def ordered(self, items: Any) -> Any:
        """Sort a set for a loop: the steps must not depend on the hash seed."""
        if type(items) is not set and type(items) is not frozenset:
            return items
        is_plain = set(map(type, items)) in ({str}, {int}, {bytes})
        self.charge(15 + costs.sort(len(items)) * (1 if is_plain else 8))
        return _while_unchanged(items, sorted(items, key=None if is_plain else _rank))


def _is_only_iterable(value: Any) -> bool:
    """Whether a value has a user-defined ``__iter__``, but no ``keys`` or ``__bytes__``."""
    kind = type(value)
    has_more = hasattr(kind, "keys") or hasattr(kind, "__bytes__")
    return not has_more and is_instrumented(getattr(kind, "__iter__", None))


def _while_unchanged(items: Any, in_order: list[Any]) -> Iterator[Any]:
    for item in in_order:
        yield item
        if len(items) != len(in_order):
            raise RuntimeError("Set changed size during iteration")


def _rank(value: Any) -> tuple[str, Any]:
    """Return a deterministic sort key for a set member of any supported type."""
    name = type(value).__name__
    if isinstance(value, Enum):
        return name, repr(value.value)
    if type(value) in SCALARS or isinstance(value, (str, bytes, int, float, Decimal)):
        return name, repr(value) if type(value) in SCALARS else ""
    if isinstance(value, frozenset):
        return name, sorted(map(_rank, value))
    if isinstance(value, tuple):
        return name, list(map(_rank, value))
    by_value = member(type(value), "__hash__")
    if type(by_value) is FunctionType and (is_generated(by_value) or is_instrumented(by_value)):
        return name, sorted(_rank(part) for part in fields_of(value) if isinstance(part, Hashable))
    return name, []
