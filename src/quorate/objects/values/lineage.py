"""What a cluster remembers of the earlier code of a class. It is replicated, and bounded.

For each recent shape: the fields of its classes, with hashes of their defaults and kinds. So a
field may go while it has its default, and a container is converted only if its kind has changed.

For each ``upgrade`` method, by the hash of its syntax tree: the shape that it converts. So one that
is left in the source never meets data that it has converted.
"""

from __future__ import annotations

import inspect
from collections import defaultdict
from hashlib import blake2b
from typing import Any, Final

from msgspec import Struct, msgpack

from quorate.objects.values import format as f
from quorate.objects.values import syntax
from quorate.objects.values.factories import models_of
from quorate.objects.values.format import Unfit, encode
from quorate.objects.values.records import ABSENT, Catalog
from quorate.objects.values.shown import Entangled, Shower, factory_of
from quorate.objects.values.specs import ANY

SHAPES_MAX: Final = 16
UPGRADES_MAX: Final = 64
FACTS_BYTES_MAX: Final = 32_768

Facts = dict[str, dict[str, tuple[bytes, bytes]]]
"""By class and attribute: the hash of its constant default (or nothing), and that of its kind."""

_NEVER: Final = -1


class Binding(Struct, array_like=True):
    """Which objects an ``upgrade`` converts.

    With shape 0 it appeared without a change of shape, and waits for the declared version to rise;
    ``version`` is then the one that it rose to.
    """

    shape: int
    version: int = 0


class Lineage(Struct, array_like=True):
    """The present shape and version, and what is known of earlier ones, oldest first."""

    shape: int = 0
    version: int = 0
    facts: dict[int, Facts] = {}
    upgrades: dict[bytes, Binding] = {}

    @staticmethod
    def read(data: bytes) -> Lineage:
        """Decode a lineage; empty data is that of a class that has never been active."""
        return _decode(data) if data else Lineage()

    def follow(self, shape: int, version: int, facts: Facts, upgrade: bytes) -> bytes:
        """The lineage after a switch."""
        if upgrade:
            binding = self.upgrades.pop(upgrade, None) or Binding(
                self.shape * (self.shape != shape)
            )
            if binding.shape == shape:  # from now on, converted objects have this shape too
                binding.shape = _NEVER
            if not binding.shape and not binding.version and 0 < self.version < version:
                binding.version = version
            self.upgrades = dict([*self.upgrades.items(), (upgrade, binding)][-UPGRADES_MAX:])
        # Defaults are no part of a shape, so its objects may have any of those that it had.
        for name, earlier in self.facts.pop(shape, {}).items():
            for field, (default, kind) in facts.get(name, {}).items():
                older = earlier.get(field, (b"", b""))[0]
                if default not in _hashes(older):
                    older = (older + default)[-4 * _HASH_BYTES :]
                facts[name][field] = older, kind
        kept = [*self.facts.items(), (shape, facts)][-SHAPES_MAX:]
        while len(encode(kept)) > FACTS_BYTES_MAX:
            del kept[0]
        return encode(Lineage(shape, version, dict(kept), self.upgrades))

    def runs(self, upgrade: bytes, shape: int, version: int, new_version: int) -> bool:
        """Whether this ``upgrade`` converts an object of another shape."""
        binding = self.upgrades.get(upgrade)
        if binding is None:  # a trial before the switch
            binding = Binding(self.shape)
        if binding.shape:
            return binding.shape == shape
        return version < min(new_version, binding.version or new_version)


_decode: Final = msgpack.Decoder(Lineage).decode
_HASH_BYTES: Final = 8


def _hash(data: bytes) -> bytes:
    return blake2b(data, digest_size=_HASH_BYTES).digest()


def _hashes(joined: bytes) -> list[bytes]:
    return [joined[at : at + _HASH_BYTES] for at in range(0, len(joined), _HASH_BYTES)]


def _value_hash(value: Any, catalog: Catalog) -> bytes:
    try:
        return _hash(encode(Shower(catalog, is_untyped=False).show(value, None)))
    except (Entangled, Unfit, TypeError, OverflowError, UnicodeError):
        return b""


def is_default(value: Any, defaults: bytes, catalog: Catalog) -> bool:
    """Whether a value is one of the defaults in a fact."""
    return bool(defaults) and _value_hash(value, catalog) in _hashes(defaults)


def facts_of(catalog: Catalog) -> Facts:
    """The facts of the present code, those of the object's own class first."""
    facts: Facts = {}
    for record in catalog.in_order():
        if record.kind == f.MEMBER:
            continue
        name, models = record.name, models_of(record, catalog)
        facts[name] = {}
        for field in sorted(record.attributes):
            model = models.get(field, ABSENT)
            kind = [record.specs.get(field, ANY).words(catalog), *_container(model, catalog)]
            default = b"" if model is ABSENT else _value_hash(model, catalog)
            facts[name][field] = default, _hash(encode(kind))
    return facts


def _container(model: Any, catalog: Catalog) -> list[Any]:
    if type(model) is defaultdict:
        try:
            return [f.DEFAULTDICT, factory_of(model, catalog)]
        except Unfit:
            return []
    return [f.TAGS[type(model)], getattr(model, "maxlen", None)] if type(model) in f.TAGS else []


def upgrade_hash(cls: type) -> bytes:
    """Of the class's ``upgrade``; empty if it has none."""
    method = inspect.getattr_static(cls, "upgrade", None)
    if not isinstance(method, (classmethod, staticmethod)):
        return b""
    trees = syntax.functions_at(inspect.unwrap(method.__func__))
    return _hash(" ".join(syntax.words(trees)).encode())
