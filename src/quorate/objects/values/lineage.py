"""The *lineage* of a class: the replicated, bounded history of its earlier versions.

For each recent shape it lists the fields, with hashes of their defaults and types. So a conversion
may drop a field that still has its default, and converts a container only if its type has changed.

An *era* numbers one meaning of the stored values, such as prices in euros or in cents. Only an
``upgrade`` method moves an object to another era. Each recent shape has an era, and each
``upgrade``, identified by the hash of its syntax tree, has a source and a target era. This keeps an
``upgrade`` from running twice on an object, and older code from misreading upgraded data.
"""

import inspect
from collections import defaultdict
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from msgspec import Struct, msgpack
from msgspec.structs import astuple

from quorate.objects.values import format as f
from quorate.objects.values import syntax
from quorate.objects.values.factories import constant_defaults
from quorate.objects.values.format import Unfit, encode
from quorate.objects.values.plain_encoder import NoPlainForm, PlainEncoder, factory_of
from quorate.objects.values.records import ABSENT, Catalog
from quorate.objects.values.specs import ANY

SHAPES_MAX: Final = 16
UPGRADES_MAX: Final = 64
FIELD_INFO_BYTES_MAX: Final = 32_768

FieldInfo = dict[str, dict[str, tuple[bytes, bytes]]]
"""By class and attribute: the hash of its constant default (or empty), and that of its type."""

_NO_ERA: Final = -1


class Transition(Struct, array_like=True):
    """The eras (generations of the stored data) that an ``upgrade`` converts from and to.

    Attributes:
        awaits_version: the ``upgrade`` will run when the declared version rises.
        is_ambiguous: it may be a new conversion, or an edit of one that has already run.
    """

    source: int = _NO_ERA
    target: int = _NO_ERA
    awaits_version: bool = False
    is_ambiguous: bool = False


class NewCode(NamedTuple):
    """What ``Lineage.follow`` needs to know about the code that is being activated.

    Attributes:
        upgrade: the hash of its ``upgrade`` method; empty if it has none.
        chain: with ``@upgrades``, the newest version that has an ``upgrade``, or 0; else None.
    """

    shape: int
    version: int
    upgrade: bytes
    chain: int | None


class Names(NamedTuple):
    """The present form of a shape, which may be one of level 2, and the stamp of each class."""

    shape: int
    stamps: dict[str, str]


class Lineage(Struct, array_like=True):
    """The history of a class's schemas and ``upgrade`` methods; its dicts are oldest first.

    Attributes:
        eras: by shape, its declared version and its era.
        names: by shape, from feature level 3.
    """

    shape: int = 0
    version: int = 0
    field_info: dict[int, FieldInfo] = {}
    upgrades: dict[bytes, Transition] = {}
    upgrade: bytes = b""
    era: int = 0
    era_max: int = 0
    eras: dict[int, tuple[int, int]] = {}
    names: dict[int, Names] = {}

    @staticmethod
    def read(data: bytes) -> Lineage:
        """Decode a lineage; empty data is that of a class that has never been active."""
        return _decode(data) if data else Lineage()

    def follow(self, code: NewCode, field_info: FieldInfo) -> bytes:
        """Record that the cluster has activated ``code``; return the updated lineage, encoded."""
        shape = code.shape
        self.era, transition = self._next(code)
        self.era_max = max(self.era_max, self.era)
        self.shape, self.version, self.upgrade = shape, code.version, code.upgrade
        _remember(self.eras, shape, (code.version, self.era))
        if code.upgrade:
            _remember(self.upgrades, code.upgrade, transition)
        # Defaults are no part of a shape, so its objects may have any of those that it had.
        for name, earlier in self.field_info.pop(shape, {}).items():
            for field, (default_hash, kind) in field_info.get(name, {}).items():
                older = earlier.get(field, (b"", b""))[0]
                if default_hash not in _hashes(older):
                    older = (older + default_hash)[-4 * _HASH_BYTES :]
                field_info[name][field] = older, kind
        kept = [*self.field_info.items(), (shape, field_info)][-SHAPES_MAX:]
        while len(encode(kept)) > FIELD_INFO_BYTES_MAX:
            del kept[0]
        self.field_info = dict(kept)
        return encode(self if self.names else astuple(self)[:-1])

    def equate(self, first: int, shape: int) -> None:
        """Note that a shape of level 2 is now called ``shape``, which is no change of fields."""
        if first in self.eras and shape not in self.eras:
            _remember(self.eras, shape, self.eras[first])
        self.shape = shape if self.shape == first else self.shape

    def name(self, shape: int, names: Names) -> None:
        """Record what the classes are that objects with this shape have."""
        _remember(self.names, shape, names)
        while len(self.names) > 2 and len(encode(self.names)) > FIELD_INFO_BYTES_MAX:
            del self.names[next(iter(self.names))]

    def _next(self, code: NewCode) -> tuple[int, Transition]:
        """Return the era (data generation) of new code, and the eras its ``upgrade`` connects."""
        known = self.upgrades.get(code.upgrade)
        if not self.shape:  # its ``upgrade`` is for an era that this cluster has not seen
            era = int(bool(code.upgrade or code.chain))
            return era, Transition(0, era, awaits_version=code.version == 1)
        era = self._era_of(code)
        is_rollback = era != self.era
        new = Transition(self.era, era if is_rollback else self.era_max + 1)
        if code.chain is not None and code.chain > self.version:
            return new.target, new
        if code.chain is not None or not code.upgrade:
            return era, known or Transition()
        if is_rollback:
            return era, known or new
        last = self.upgrades.get(self.upgrade, Transition())
        if code.shape != self.shape:
            if known is not None and known.source == era and not known.is_ambiguous:
                return known.target, known  # the upgrade is deployed again after a rollback
            if code.version > self.version and (known is None or known.awaits_version):
                return new.target, new
            if known is None and last.source == _NO_ERA:
                return new.target, new
        if known is not None and known.source != era:
            return era, known
        # The edit may be a bug fix, so run it on the objects on which the last ``upgrade`` failed.
        last = known or last
        return era, Transition(last.source, last.target, awaits_version=True, is_ambiguous=True)

    def _era_of(self, code: NewCode) -> int:
        """Return the era (data generation) that ``code`` expects, ignoring a new ``upgrade``."""
        if code.shape in self.eras:
            return self.eras[code.shape][1]
        if code.version >= self.version:
            return self.era
        earlier = [each for each in reversed(self.eras.values()) if each[0] <= code.version]
        return max(earlier, key=lambda each: each[0], default=(0, 0))[1]

    def upgrade_applies(self, upgrade: bytes, shape: int) -> bool:
        """Whether the ``upgrade`` method with this hash applies to states saved with ``shape``."""
        transition = self.upgrades.get(upgrade)
        return bool(transition and shape in self.eras and transition.source == self.eras[shape][1])

    def runs_upgrade(self, shape: int, *, is_chained: bool) -> bool:
        """Whether the active code's ``upgrade`` must run on an object saved with ``shape``.

        ``is_chained`` says that the class converts older versions with ``@quorate.upgrades``.

        Raises:
            Unfit: neither running nor skipping ``upgrade`` is known to be safe.
        """
        version, era = self.eras.get(shape, (0, _NO_ERA if self.era_max else 0))
        transition = Transition() if is_chained else self.upgrades.get(self.upgrade, Transition())
        if era == self.era:
            if transition.is_ambiguous:
                raise Unfit(
                    "upgrade has changed, and may have run already; raise @quorate.version "
                    "to run this upgrade, or remove it"
                )
            return False
        if (transition.source, transition.target) == (era, self.era):
            return True
        if era < self.era:
            raise Unfit(
                "it has missed an upgrade that this code lacks; first run the code that has it, "
                "repaired if need be and with the same @quorate.version, or set or delete it"
            )
        number = f"@quorate.version({self.version}) in place of @quorate.upgrades, and "
        raise Unfit(
            f"an upgrade has converted it, and this code is from before that; write "
            f"{number * is_chained}a new class method upgrade that converts it back, or "
            f"@quorate.version({max(version, self.version) + 1}) and no upgrade to keep its values"
        )


def _remember(table: dict[Any, Any], key: Any, value: Any) -> None:
    table.pop(key, None)
    table[key] = value
    if len(table) > UPGRADES_MAX:
        del table[next(iter(table))]


_decode: Final = msgpack.Decoder(Lineage).decode
_HASH_BYTES: Final = 8


def _hash(data: bytes) -> bytes:
    return blake2b(data, digest_size=_HASH_BYTES).digest()


def _hashes(joined: bytes) -> list[bytes]:
    return [joined[at : at + _HASH_BYTES] for at in range(0, len(joined), _HASH_BYTES)]


def _value_hash(value: Any, catalog: Catalog) -> bytes:
    try:
        return _hash(encode(PlainEncoder(catalog, is_untyped=False).to_plain(value, None)))
    except NoPlainForm, Unfit, TypeError, OverflowError, UnicodeError:
        return b""


def is_default(value: Any, defaults: bytes, catalog: Catalog) -> bool:
    """Whether ``value`` is a default of a field, given the concatenated hashes of those."""
    return bool(defaults) and _value_hash(value, catalog) in _hashes(defaults)


def is_same(one: Any, other: Any, catalog: Catalog) -> bool:
    """Whether two values have the same plain msgpack encoding, whatever their classes."""
    return is_default(one, _value_hash(other, catalog), catalog)


def field_info_of(catalog: Catalog) -> FieldInfo:
    """Hash the default and the type of each field in the catalog; the root class comes first."""
    field_info: FieldInfo = {}
    for record in catalog.in_order():
        if record.kind == f.MEMBER:
            continue
        name, defaults = record.name, constant_defaults(record, catalog)
        field_info[name] = {}
        for field in sorted(record.attributes):
            default = defaults.get(field, ABSENT)
            kind = [record.specs.get(field, ANY).tokens(catalog), *_container(default, catalog)]
            default_hash = b"" if default is ABSENT else _value_hash(default, catalog)
            field_info[name][field] = default_hash, _hash(encode(kind))
    return field_info


def _container(default: Any, catalog: Catalog) -> list[Any]:
    if type(default) is defaultdict:
        try:
            return [f.DEFAULTDICT, factory_of(default, catalog)]
        except Unfit:
            return []
    return (
        [f.TAGS[type(default)], getattr(default, "maxlen", None)] if type(default) in f.TAGS else []
    )


def upgrade_hash(cls: type) -> bytes:
    """Return a hash of the syntax tree of the class's ``upgrade``; empty if it has none."""
    method = inspect.getattr_static(cls, "upgrade", None)
    if not isinstance(method, (classmethod, staticmethod)):
        return b""
    trees = syntax.functions_at(inspect.unwrap(method.__func__))
    return _hash(" ".join(syntax.tokens(trees)).encode())
