"""Preserves unknown fields while workers with different code share an actor's state.

A field that the running code lacks is *kept*: encoded separately as a *part*, and restored for code
that has the field. Any other loss of data is refused, as in ``conversion.py``.

The parts of the actor's own fields are stored beside its state. Those of a nested instance are in
its attribute ``KEPT``, so that they follow it. Where a part shares a value with the known fields,
``KEPT`` also has a *link* to that value, which replaces the part's copy when the field is restored.
Parts that share a value only with each other link to one *token*: a tuple with an empty list.

    KEPT    [the parts by field, as msgpack; by field, the links by their numbers in the part]
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import cached_property
from typing import Any, Final, NamedTuple

from msgspec.msgpack import Ext

from quorate.objects.declare import DROPS
from quorate.objects.values import format as f
from quorate.objects.values.conversion import Converter
from quorate.objects.values.excerpts import Excerpts
from quorate.objects.values.format import Unfit
from quorate.objects.values.layout import Layout
from quorate.objects.values.names import UNKNOWN
from quorate.objects.values.reader import Reader, StampOf, View
from quorate.objects.values.records import KEPT, Record

_ROOT: Final = Ext(0, bytes(4))
_ROOT_BYTES: Final = f.encode(_ROOT)


def fit(
    layout: Layout,
    base: bytes,
    version: int,
    kept: dict[str, bytes],
    shape: int = 0,
    *,
    is_newest: bool = True,
) -> tuple[Any, dict[str, bytes]]:
    """Load a state of this or a lower version; return the object and its unknown fields, encoded.

    ``kept`` has the unknown fields of earlier loads; those that this code declares are restored.
    ``shape`` is that of the state. Without stamps, it shows whether ``#2`` still means one class.

    Raises:
        Unfit: something would be lost, or does not fit.
    """
    previous, fields = layout.previous, layout.record.fields
    dropped = getattr(layout.cls, DROPS, ())
    if previous is not None and version <= previous.version:
        old, kept = fit(previous, base, version, kept, shape, is_newest=False)
        for name in kept:
            if name in fields and name not in dropped:
                raise Unfit(f"has the field {name}; add it to {previous.cls.__name__}", layout.name)
        kept = {k: v for k, v in kept.items() if k not in dropped}
        return layout.from_previous(previous, old), kept
    if previous is not None and version < layout.version:
        raise Unfit(f"has version {version}, which this code cannot convert", layout.name)
    runs_upgrade = version < layout.version and hasattr(layout.cls, "upgrade")
    is_stamped = any(map(_has_stamp, _forms(base)))
    is_unedited = shape == layout.first_shape and not is_stamped
    if is_unedited and not layout.has_edited_models(base):
        return layout.load(base)[0], kept
    stamp_of = None if shape in (0, layout.first_shape) else lambda _: UNKNOWN
    stored = _Stored(layout, base, stamp_of)
    view, orders = stored.view, stored.orders
    rest = {name: part for name, part in kept.items() if name not in dropped}
    for name in [name for name in kept if name in fields or runs_upgrade]:
        stored.restore(view, name, kept[name])
        rest.pop(name, None)
    unknown = [] if runs_upgrade else [name for name in vars(view) if name not in fields]
    lacking = [name for name in unknown if name not in dropped]
    for name in unknown:
        del vars(view)[name]
    it, converter = layout.from_views(
        view,
        orders,
        None,
        runs_upgrade=runs_upgrade,
        keeps_types=is_unedited,
        keep=stored.keep if is_newest and not runs_upgrade else None,
    )
    prefix, defaulted = f"{layout.record.name}.", converter.defaulted
    # Release 0.2 looked for a new name only among the actor's own fields, and its records open.
    added = {it for it in defaulted if is_stamped or it.startswith(prefix)}
    renames = [(old, new) for old in [*lacking, *stored.fresh] for new in sorted(added)]
    renames += [(old, new) for old in rest for new in _new_since(rest[old], defaulted, prefix)]
    if renames:
        old, new = renames[0][0], renames[0][1].removeprefix(prefix)
        raise Unfit(
            f"has the field {old} but not {new}. If newer code has saved it, run that. If this "
            "code renames or moves the field, convert it with @quorate.upgrades; if it removes the "
            f'field, write @quorate.drops("{old.rpartition(".")[2]}")',
            layout.name,
        )
    parts = {name: stored.cut(view, name, layout.record, it) for name in lacking}
    stored.carry_links(rest, layout.record, it)
    stored.attach(converter, may_link=is_newest and not runs_upgrade)
    return it, rest | parts


class _Field(NamedTuple):
    """A field that stays kept.

    Attributes:
        it: the new instance that it belongs to.
        values: by their numbers in the part, those of its stored values that others may have.
        is_fresh: this load is the first to keep it.
    """

    record: Record
    it: Any
    name: str
    part: bytes
    values: dict[int, Any]
    is_fresh: bool


class _LinkingReader(Reader):
    """Decodes a part as views, with the linked values in place of its own copies."""

    links: dict[int, Any]
    by_token: dict[int, Any]

    def _value(self, tree: Any, depth: int) -> Any:
        number, it = len(self.numbered), super()._value(tree, depth)
        if number in self.links and number < len(self.numbered) and self.numbered[number] is it:
            if type(link := self.links[number]) is tuple:  # the first copy stands for all
                link = self.by_token.setdefault(id(link[0]), it)
            it = self.numbered[number] = link
        return it


class _Stored:
    """A state as views, in which the kept fields of nested instances are back in their places."""

    def __init__(self, layout: Layout, base: bytes, stamp_of: StampOf) -> None:
        self._layout, self._base = layout, base
        reader = Reader(layout.catalog, as_views=True, stamp_of=stamp_of)
        self.view = reader.base(f.parsed(base, layout.name), None, layout.name)
        self.orders, self._numbered = reader.orders, reader.numbered
        self._numbers = {id(it): at for at, it in enumerate(reader.numbered) if type(it) is View}
        self._parts: dict[tuple[int, str], bytes] = {}
        self._links: dict[tuple[int, str], dict[int, Any]] = {}
        self._fields: list[_Field] = []
        self._held: list[Any] = []
        self._by_token: dict[int, Any] = {}
        self._expand([self._numbered[at] for at in self._numbers.values()])

    def _expand(self, views: list[Any]) -> None:
        for view in views:  # grows meanwhile, as a part may have kept fields of its own
            if KEPT in vars(view):
                parts, links = vars(view).pop(KEPT)
                self._links |= {(id(view), name): each for name, each in links.items()}
                for name, part in f.parsed(parts, self._layout.name).items():
                    self._parts[id(view), name] = part
                    views += self._read(view, name, part)

    @cached_property
    def _excerpts(self) -> Excerpts:
        return Excerpts(self._base)

    @property
    def fresh(self) -> list[str]:
        """The nested fields, such as ``Line.count``, that this load is the first to keep."""
        return sorted({f"{it.record.name}.{it.name}" for it in self._fields if it.is_fresh})

    def _read(self, view: Any, name: str, part: bytes) -> list[Any]:
        """Give a view the field in a part; return the views in that."""
        reader = _LinkingReader(self._layout.catalog, as_views=True, stamp_of=lambda _: UNKNOWN)
        reader.links, place = self._links.get((id(view), name), {}), self._layout.name
        reader.by_token = self._by_token
        vars(view)[name] = vars(reader.base(f.parsed(part, place), None, place))[name]
        self.orders.update(reader.orders)
        self._held.append(reader)  # so that no other value gets the ids of its own
        return [it for it in reader.numbered if type(it) is View]

    def restore(self, view: Any, name: str, part: bytes) -> None:
        """Put a kept field of the actor back."""
        self._expand(self._read(view, name, part))

    def cut(self, view: Any, name: str, record: Record, it: Any) -> bytes:
        """Keep a field of the base, and return its part. Raises Unfit."""
        part, numbers = self._excerpts.of(self._numbers[id(view)], name)
        values = {at: self._numbered[number] for at, number in enumerate(numbers, 1)}
        self._fields.append(_Field(record, it, name, part, values, is_fresh=True))
        return part

    def keep(self, view: Any, name: str, record: Record, it: Any) -> bool:
        """See ``conversion.Keep``."""
        if not record.can_keep or type(view) is not View or name not in vars(view):
            return False
        if (part := self._parts.get(key := (id(view), name))) is not None:
            links = self._links.get(key, {})
            self._fields.append(_Field(record, it, name, part, links, is_fresh=False))
            return True
        try:
            return id(view) in self._numbers and bool(self.cut(view, name, record, it))
        except Unfit:
            return False

    def carry_links(self, parts: dict[str, bytes], record: Record, it: Any) -> None:
        """Keep the links of the actor's fields that stay kept."""
        for name, part in parts.items():
            if links := self._links.get((id(self.view), name)):
                self._fields.append(_Field(record, it, name, part, links, is_fresh=False))

    def attach(self, converter: Converter, *, may_link: bool) -> None:
        """Let the new instances carry their parts and links.

        Raises:
            Unfit: a value would become two.
        """
        carried: dict[int, tuple[_Field, dict[str, bytes], dict[str, Any]]] = {}
        for field in self._fields:  # a linked value lives on, even if no known field has it
            for each in () if field.is_fresh else field.values.values():
                if type(each) is not tuple:
                    converter.counterpart(each)
        uses = Counter(id(it) for field in self._fields for it in field.values.values())
        tokens: defaultdict[int, list[Any]] = defaultdict(list)
        for field in self._fields:  # may grow meanwhile
            links: dict[int, Any] = {}
            for number, each in field.values.items():
                is_token = type(each) is tuple
                value = self._by_token.get(id(each[0]), each[0]) if is_token else each
                if converter.has_converted(value):
                    links[number] = converter.counterpart(value)
                elif is_token or uses[id(value)] > 1:
                    links[number] = (tokens[id(value)],)
            if links and not (may_link and field.record.can_keep):
                raise Unfit(
                    f"has the field {field.name}, which this code lacks and cannot keep, because "
                    "it shares a value with another; run the newer code, or name it in "
                    "@quorate.drops",
                    field.record.name,
                )
            _, parts, linked = carried.setdefault(id(field.it), (field, {}, {}))
            parts |= {field.name: field.part} if field.record is not self._layout.record else {}
            linked |= {field.name: links} if links else {}
        for field, parts, linked in carried.values():
            if parts or linked:
                field.record.keep(field.it, (f.encode(parts), linked))


def _forms(base: bytes) -> Any:
    return f.parsed(base, "the state").get(f.FORMS, ())


def _has_stamp(form: list[Any]) -> bool:
    return type(form[2]) is dict if form[0] == f.MEMBER else len(form) > 3


def _new_since(part: bytes, fields: set[str], prefix: str) -> list[str]:
    """The fields that may be new names of a kept one, because they did not exist beside it."""
    forms = _forms(part)
    if not forms or forms[-1][1]:
        return []  # release 0.2 has kept it, and allowed any field after that
    beside = {f"{cls}.{it}" if cls else prefix + it for _, cls, names, *_ in forms for it in names}
    return sorted(fields - beside)


def refers_to_root(base: bytes) -> bool:
    """Whether an encoded state contains a reference to the object that it belongs to."""
    return _ROOT_BYTES in base and _ROOT in _references(f.decode(base))


def _references(tree: Any) -> Iterator[Ext]:
    pending = [tree]
    while pending:
        it = pending.pop()
        if type(it) is Ext:
            yield it
        elif type(it) in (list, tuple, dict):
            pending += it.values() if type(it) is dict else it
