"""A hash of what decoded arguments mean, which survives the edits that keep a call valid.

It depends on the names of classes, fields and members, but not on the order of a dict or set, nor
on the type of a whole number or the last zeros of a ``Decimal``. What equals its default is left
out, so a new field changes nothing.
"""

from collections import deque
from collections.abc import Mapping
from decimal import Decimal
from enum import Enum, Flag
from hashlib import blake2b
from typing import Any

from quorate.objects.values import models
from quorate.objects.values.factories import constant_defaults, is_constant
from quorate.objects.values.format import SCALARS, encode
from quorate.objects.values.leaves import LEAVES
from quorate.objects.values.plain_encoder import plain_atom
from quorate.objects.values.records import ABSENT, Catalog, Record, kind_of, member_names


class Meaning:
    """Hashes values with the classes of a catalog. It raises for a cycle or a foreign object."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._known: dict[int, tuple[Any, bytes]] = {}  # or shared parts take exponential time
        self._others: dict[type, Record] = {}

    def unless_default(self, value: Any, default: Any) -> bytes:
        """The hash of a value; empty if it means the same as ``default``, which may be ABSENT."""
        if value is default:
            return b""
        found = self._of(value)
        try:
            return b"" if default is not ABSENT and found == self._of(default) else found
        except TypeError:  # a sentinel
            return found

    def _of(self, value: Any) -> bytes:
        if type(value) is float and value.is_integer():
            value = int(value)
        if type(value) is int:
            return b"i%x" % value
        if type(value) is str:
            return b"t" + value.encode(errors="surrogatepass")
        if type(value) in SCALARS:
            return b"v" + encode(value)
        if id(value) not in self._known:
            digest = blake2b(encode(self._parts(value)), digest_size=16).digest()
            self._known[id(value)] = value, b"h" + digest
        return self._known[id(value)][1]

    def _parts(self, value: Any) -> list[Any]:
        kind = type(value)
        if kind is Decimal and value.is_finite():  # ``normalize`` would round
            sign, digits, _ = value.as_tuple()
            return [
                "decimal",
                *([sign, bytes(digits).rstrip(b"\0"), value.adjusted()] * bool(value)),
            ]
        if kind in LEAVES or kind is bytearray:
            return ["leaf", kind.__name__, plain_atom(value, self._catalog)]
        if kind in self._catalog.by_class or (kind is not object and kind_of(kind) is not None):
            return self._instance(value)
        if isinstance(value, Mapping):
            return ["map", sorted((self._of(key), self._of(it)) for key, it in value.items())]
        if isinstance(value, (set, frozenset)):
            return ["set", sorted(map(self._of, value))]
        if isinstance(value, (list, tuple, deque)):
            return ["list", list(map(self._of, value))]
        raise TypeError(f"a {kind.__name__} cannot be compared")

    def _instance(self, value: Any) -> list[Any]:
        kind = type(value)
        record = self._catalog.by_class.get(kind) or self._others.get(kind)
        if record is None:
            record = self._others[kind] = Record(kind)
        if isinstance(value, Enum):
            names = member_names(value)
            # A flag may have bits without names.
            is_named = not isinstance(value, Flag) or value.value == sum(
                kind[it].value for it in names
            )
            return ["member", record.name, names if is_named else self._of(value.value)]
        state, defaults = record.state(value), self._defaults(record)
        if models.is_model(kind):
            state = models.flattened(state)
            for name in value.model_fields_set:  # in a patch, setting the default says something
                defaults.pop(name, None)
        fields = {k: self.unless_default(it, defaults.get(k, ABSENT)) for k, it in state.items()}
        return ["instance", record.name, sorted(each for each in fields.items() if each[1])]

    def _defaults(self, record: Record) -> dict[str, Any]:
        """Only constant ones: a factory that counts or reads the clock must not run."""
        if models.is_model(record.cls):
            found: dict[str, Any] = record.cls.model_fields | record.cls.__private_attributes__
            infos = found
        else:
            found = constant_defaults(record, self._catalog)
            infos = {name: found[name] for name in models.field_defaults(found)}
        return found | {name: self._default_in(info) for name, info in infos.items()}

    def _default_in(self, info: Any) -> Any:
        """The default in a ``Field`` of pydantic."""
        if (make := info.default_factory) is None:
            return ABSENT if models.is_undefined(info.default) else info.default
        return make() if is_constant(make, self._catalog) else ABSENT
