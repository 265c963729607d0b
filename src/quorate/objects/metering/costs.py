"""Prices, in steps, of work that is done in C. A step is about 60 ns or 64 bytes.

Step counts are replicated state: a change of any number here needs a new feature level.
"""

import re
from collections import OrderedDict, deque
from decimal import Decimal
from fractions import Fraction
from typing import Any, Final

from quorate.objects.metering.kinds import SCALARS, SIZED, VALUES, builtin_base

_SPECIFICATION: Final = re.compile(r"(?:.?[<>=^])?[-+ ]?z?#?(\d*)[,_]?(?:\.(\d+))?", re.DOTALL)
_PERCENT: Final = re.compile(r"%(\([^)]*\))?[-+ #0]*(\*|\d*)(?:\.(\*|\d*))?.?", re.DOTALL)
_SEQUENCES: Final = (list, tuple, deque)


def length(value: Any) -> int:
    """The number of items of a built-in container, without running other code; else -1."""
    kind = type(value)
    if kind in SIZED:
        return len(value)
    base = builtin_base(kind)
    if base is range:
        return max(0, -int((value.start - value.stop) // value.step))
    return int(base.__len__(value)) if base in SIZED else -1


def size(value: Any) -> int:
    """Return the cost in steps of a shallow copy of ``value``."""
    base = builtin_base(type(value))
    if base is None or base is range:
        return 0
    if base is str:
        return str.__len__(value) >> (6 if str.isascii(value) else 4)
    if base is int:
        return int.bit_length(value) >> 9
    if base is bytes or base is bytearray:
        return length(value) >> 6
    if base in _SEQUENCES:
        return length(value) >> 3
    if base is dict or base is set or base is frozenset:
        return length(value)
    if base is Fraction:
        return 20 + product(value, value)
    return 2 * length(value) if base is OrderedDict else 0


def walk(value: Any, count: int) -> int:
    """Return the cost in steps of iterating over ``count`` items of the container ``value``."""
    return count >> 2 if type(value) in _SEQUENCES or type(value) is VALUES else count


def search(items: Any, wanted: Any) -> int:
    """Return the cost in steps of a linear search for ``wanted`` in a sequence."""
    if builtin_base(type(items)) in (str, bytes, bytearray):
        return length(items) >> 7
    return length(items) >> 2 if type(wanted) in SCALARS else length(items) * 2


def find(items: Any, wanted: Any, *_: Any) -> int:
    """Return the cost in steps of search methods such as ``index`` and ``count``."""
    is_quick = isinstance(items, range) and type(wanted) in (int, bool)
    return 0 if is_quick else search(items, wanted)


def sort(count: int) -> int:
    """Return the cost in steps of sorting ``count`` items."""
    return count * count.bit_length() >> 1


def bits(number: Any) -> int:
    """Return the approximate bit length of an int, Fraction or Decimal; 0 for other values."""
    base = builtin_base(type(number))
    if base is int:
        return int.bit_length(number)
    if base is Fraction:
        return max(bits(number.numerator), bits(number.denominator))
    return 4 * abs(Decimal.adjusted(number)) if base is Decimal else 0


def square(bit_count: int) -> int:
    """Return the cost in steps of quadratic work on a big number, such as printing it."""
    return (bit_count >> 6) ** 2 >> 4


def product(left: Any, right: Any) -> int:
    """Return the cost in steps of ``left * right``, or of dividing two numbers."""
    for items, count in ((left, right), (right, left)):
        if isinstance(count, int) and (have := length(items)) >= 0:
            is_narrow = isinstance(items, (bytes, bytearray)) or (
                isinstance(items, str) and str.isascii(items)
            )
            return max(0, have * count) >> (6 if is_narrow else 4 if isinstance(items, str) else 3)
    return ((bits(left) >> 6) + 1) * ((bits(right) >> 6) + 1) >> 3


def power(base: Any, exponent: Any, modulus: Any = None) -> int:
    """Return the cost in steps of ``**`` and ``pow``."""
    if isinstance(base, Decimal):
        return 50  # the context limits the digits
    if modulus is not None:
        return product(base, modulus) + bits(exponent) * (1 + 2 * product(modulus, modulus))
    if not isinstance(exponent, (int, Fraction)) or (exponent < 0 and isinstance(base, int)):
        return 0
    return square(bits(base) * abs(int(exponent))) if bits(base) > 1 else bits(exponent) >> 2


def shift(number: Any, count: Any) -> int:
    """Return the cost in steps of ``number << count``."""
    return max(0, bits(number) + count) >> 9 if isinstance(count, int) and bits(number) else 0


def padding(specification: str) -> int:
    """Return the cost in steps of the width and precision in a format specification."""
    found = _SPECIFICATION.match(specification)
    return sum(int(digits[:20]) for digits in found.groups() if digits) >> 4 if found else 0


def percent(template: str, values: Any) -> tuple[int, int]:
    """Return the cost in steps of ``template % values``, and the number of ``%(key)`` fields."""
    steps, named = len(template) >> 4, 0
    given = iter(values if isinstance(values, tuple) else ())
    for found in _PERCENT.finditer(template):
        key, *widths = found.groups()
        steps, named = steps + 10, named + bool(key)
        for width in widths:
            number = next(given, 0) if width == "*" else int((width or "0")[:20])
            steps += abs(number) >> 4 if isinstance(number, int) else 0
        if found[0] != "%%":
            next(given, None)
    return steps, named
