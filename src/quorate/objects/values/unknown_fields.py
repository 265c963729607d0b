"""Preserves unknown fields while workers with different code share an actor's state.

A field that the running code lacks is *kept*: encoded separately, and restored for code that has
the field. Those of the actor are stored beside its state, and those of a nested instance in its
attribute ``KEPT``, so that they follow it. Any other loss of data is refused (``conversion.py``).
"""

from collections.abc import Iterator
from functools import cached_property
from typing import Any, Final

from msgspec.msgpack import Ext

from quorate.objects.declare import DROPS
from quorate.objects.values import format as f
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
        part, more = layout.load_as_views(kept[name], lambda _: UNKNOWN)
        vars(view)[name] = vars(part)[name]
        orders.update(more)
        rest.pop(name, None)
    unknown = [] if runs_upgrade else [name for name in vars(view) if name not in fields]
    lacking = [name for name in unknown if name not in dropped]
    for name in unknown:
        del vars(view)[name]
    it, defaulted = layout.from_views(
        view,
        orders,
        None,
        runs_upgrade=runs_upgrade,
        keeps_types=is_unedited,
        keep=stored.keep if is_newest and not runs_upgrade else None,
    )
    prefix = f"{layout.record.name}."
    # Release 0.2 looked for a new name only among the actor's own fields, and its records open.
    added = {it for it in defaulted if is_stamped or it.startswith(prefix)}
    renames = [(old, new) for old in [*lacking, *sorted(stored.fresh)] for new in sorted(added)]
    renames += [(old, new) for old in rest for new in _new_since(rest[old], defaulted, prefix)]
    if renames:
        old, new = renames[0][0], renames[0][1].removeprefix(prefix)
        raise Unfit(
            f"has the field {old} but not {new}. If newer code has saved it, run that. If this "
            "code renames or moves the field, convert it with @quorate.upgrades; if it removes the "
            f'field, write @quorate.drops("{old.rpartition(".")[2]}")',
            layout.name,
        )
    stored.attach()
    return it, rest | {name: stored.excerpts.of_root(name) for name in lacking}


class _Stored:
    """A state as views, in which the kept fields of nested instances are back in their places.

    Attributes:
        fresh: the fields, such as ``Line.count``, that this load is the first to keep.
    """

    def __init__(self, layout: Layout, base: bytes, stamp_of: StampOf) -> None:
        self._base, reader = base, Reader(layout.catalog, as_views=True, stamp_of=stamp_of)
        self.view = reader.base(f.parsed(base, layout.name), None, layout.name)
        self.orders, self._numbered = reader.orders, reader.numbered
        self._numbers = {id(it): at for at, it in enumerate(reader.numbered) if type(it) is View}
        self._earlier: dict[tuple[int, str], bytes] = {}
        self._kept: dict[int, tuple[Record, Any, dict[str, bytes]]] = {}
        self.fresh: set[str] = set()
        for view in map(self._numbered.__getitem__, self._numbers.values()):
            parts = f.parsed(vars(view).pop(KEPT), layout.name) if KEPT in vars(view) else {}
            for name, part in parts.items():
                found, orders = layout.load_as_views(part, lambda _: UNKNOWN)
                vars(view).setdefault(name, vars(found)[name])
                self.orders.update(orders)
                self._earlier[id(view), name] = part

    @cached_property
    def excerpts(self) -> Excerpts:
        return Excerpts(self._base)

    def keep(self, view: Any, name: str, record: Record, it: Any) -> bool:
        """See ``conversion.Keep``."""
        if not (record.can_keep and id(view) in self._numbers and name in vars(view)):
            return False
        if (part := self._earlier.get((id(view), name))) is None:
            try:
                part = self.excerpts.of_instance(self._numbers[id(view)], name)
            except Unfit:
                return False
            self.fresh.add(f"{record.name}.{name}")
        self._kept.setdefault(id(it), (record, it, {}))[2][name] = part
        return True

    def attach(self) -> None:
        """Let the new instances carry what was kept."""
        for record, it, parts in self._kept.values():
            record.keep(it, f.encode(parts))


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
