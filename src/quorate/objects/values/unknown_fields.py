"""Preserves unknown fields while workers with different code share an actor's state.

A field that the running code lacks is *kept*: encoded separately, and restored for code that has
the field. Any other loss of data is refused, as in ``conversion.py``.
"""

from collections.abc import Iterator
from typing import Any, Final

from msgspec.msgpack import Ext

from quorate.objects.declare import DROPS
from quorate.objects.values import format as f
from quorate.objects.values.format import Unfit
from quorate.objects.values.layout import Layout
from quorate.objects.values.names import UNKNOWN

_ROOT: Final = Ext(0, bytes(4))
_ROOT_BYTES: Final = f.encode(_ROOT)


def fit(
    layout: Layout, base: bytes, version: int, kept: dict[str, bytes], shape: int = 0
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
        old, kept = fit(previous, base, version, kept, shape)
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
    view, orders = layout.load_as_views(base, stamp_of)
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
        view, orders, None, runs_upgrade=runs_upgrade, keeps_types=is_unedited
    )
    prefix = f"{layout.record.name}."
    # Release 0.2 looked for a new name only among the actor's own fields, and its records open.
    added = {it for it in defaulted if is_stamped or it.startswith(prefix)}
    renames = [(old, new) for old in lacking for new in sorted(added)]
    renames += [(old, new) for old in rest for new in _new_since(rest[old], defaulted, prefix)]
    if renames:
        old, new = renames[0][0], renames[0][1].removeprefix(prefix)
        raise Unfit(
            f"has the field {old} but not {new}. If newer code has saved it, run that. If this "
            "code renames or moves the field, convert it with @quorate.upgrades; if it removes the "
            f'field, write @quorate.drops("{old}")',
            layout.name,
        )
    return it, rest | _extract(base, lacking, layout.name)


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


def _extract(base: bytes, names: list[str], place: str) -> dict[str, bytes]:
    tree = f.parsed(base, place)
    if names and any(_references(tree)):  # references are numbered across all fields
        raise Unfit(
            f"has the field {names[0]}, which this code lacks and cannot keep, because the state "
            "holds one value in two places; run the newer code, or name it in @quorate.drops",
            place,
        )
    beside = (f.RECORD, "", [name for name in tree if type(name) is str])  # for ``_new_since``
    forms = {f.FORMS: [*tree.get(f.FORMS, ()), beside]}
    return {name: f.encode({name: tree[name], **forms}) for name in names}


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
