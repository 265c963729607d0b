"""The encoding of a state, which describes itself and depends on no annotation.

A *base* (a saved state) is a msgpack map of the object's attributes. Inside it:

    None, bool, int, float, str, bytes    themselves
    a dict with only such keys            a map
    a mutable value that occurred before  extension 0: its number in order of occurrence, u32
    a constant of the own files           [CONSTANT, its label, the instance]
    anything else                         an array that begins with a tag

A tag from ``FIRST_FORM`` on names a *form*. The forms are listed under the key ``FORMS``:

    [RECORD or NAMED_TUPLE, class, attribute names]    the array has the attributes' values
    [MEMBER, class, member names, plain value]         the array has nothing more

Calls and actors' states also have each class's stamp (``names.py``) where release 0.2 ignores it:
at the end of the form, or as the values of a map of the member names. The stamps for an object's
state are in the lineage of its class.

Invariant: removing or reordering values never makes a base longer, except by the width of tags
beyond ``NARROW_FORMS``. The tracker relies on it.
"""

from collections import Counter, OrderedDict, defaultdict, deque
from typing import Any, Final

from msgspec import msgpack

encode: Final = msgpack.encode
decode: Final = msgpack.decode

DEPTH_MAX: Final = 64

INTS: Final = range(-(2**63), 2**64)
UNENCODABLE: Final = (OverflowError, UnicodeError)
"""What ``encode`` raises for ints outside ``INTS``, and for strings with lone surrogates."""

SCALARS: Final = frozenset({type(None), bool, int, float, str, bytes})
MAPPINGS: Final = frozenset({dict, defaultdict, Counter, OrderedDict})
COLLECTIONS: Final = frozenset({list, tuple, set, frozenset, deque})

LIST, TUPLE, SET, FROZENSET, DEQUE, BYTEARRAY, DICT, DEFAULTDICT, COUNTER, ORDERED = range(10)
LOGGER: Final = 10
FIRST_LEAF: Final = 11
CONSTANT: Final = 39
FIRST_FORM: Final = 40
NARROW_FORMS: Final = 128 - FIRST_FORM
TAGS: Final[dict[type, int]] = {
    list: LIST,
    tuple: TUPLE,
    set: SET,
    frozenset: FROZENSET,
    deque: DEQUE,
    dict: DICT,
    defaultdict: DEFAULTDICT,
    Counter: COUNTER,
    OrderedDict: ORDERED,
}

RECORD, NAMED_TUPLE, MEMBER = range(3)

FORMS: Final = 0
UNTYPED: Final = 1
"""This key marks a saved non-dataclass whose tuples and sets ``get`` sends as extensions."""

TOO_DEEP: Final = f"is nested too deeply: more than {DEPTH_MAX} levels"
MISFIT: Final = "has a value that does not fit its annotation"


class Unfit(Exception):
    """A value cannot be encoded or decoded, violates its annotation, or is too large.

    The message is sent to the caller, and must be the same on every node.

    Attributes:
        place: the path of the value, such as ``Stock.left[]``.
        size_bytes: if the size is the reason, at least how large the encoding is; else 0.
    """

    def __init__(self, reason: str, place: str = "", size_bytes: int = 0) -> None:
        super().__init__(reason)
        self.reason, self.place, self.size_bytes = reason, place, size_bytes

    def __str__(self) -> str:
        return f"{self.place} {self.reason}".strip()

    def under(self, step: str) -> Unfit:
        """Prepend ``step``, such as ``.left``, to the error's path, except for size errors."""
        if not self.size_bytes:
            self.place = step + self.place
        return self


def too_large(size_bytes: int, size_max: int, place: str) -> Unfit:
    """Return the error for a value whose encoding exceeds ``size_max``."""
    return Unfit(f"would be larger than {size_max:,} bytes", place, size_bytes)


def renamed(unknown: str, missing: str, place: str) -> Unfit:
    """Return the error for a result in which a field may have been renamed or moved."""
    return Unfit(
        f"has the field {unknown} but not {missing}; run the same code on both sides, or, if the "
        f'field was removed, write @quorate.drops("{unknown.rpartition(".")[2]}")',
        place,
    )


def parsed(data: bytes, place: str) -> Any:
    """Decode untrusted msgpack; if it is invalid, raise ``Unfit`` naming ``place``."""
    try:
        return decode(data)
    except RecursionError:
        raise Unfit(TOO_DEEP, place) from None
    except Exception:
        raise Unfit("is not valid msgpack", place) from None
