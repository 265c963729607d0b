"""The oracle: what a value means, and whether another release may refuse it. It uses no quorate.

A meaning is a number, a string, None, a ``Thing`` or a ``Many``.
"""

from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from simulation.actors.edited.program import ENUMS, RECORDS, Class, Method, Program, find

GONE = object()
"""In place of a value that ``@quorate.drops`` has given up."""


class Slot(NamedTuple):
    """A field, argument or member, with the name under which it was written."""

    name: str
    value: Any = None
    is_dropped: bool = False


@dataclass(repr=False, eq=False)
class Thing:
    """An instance, the members in an enum value, or a call; ``slots`` by uid."""

    cls: Class | Method
    writer: Program
    slots: dict[int, Slot]

    def __repr__(self):
        slots = [f"{it.name}={it.value!r}".removesuffix("=None") for it in self.slots.values()]
        return f"{getattr(self.cls, 'module', '')}.{self.cls.name}({', '.join(slots)})"


class Many(NamedTuple):
    """A collection. A dict has a tuple for each item."""

    kind: type
    items: list

    def __repr__(self):
        return f"{self.kind.__name__}{self.items}"


def uids_in(value):
    """The classes and methods in a value."""
    if isinstance(value, Thing):
        return {value.cls.uid}.union(*(uids_in(it.value) for it in value.slots.values()))
    return set().union(*map(uids_in, value.items)) if isinstance(value, Many) else set()


def obstacles(value, reader, channel):
    """The names for which ``reader`` may refuse a value. Without any, it must read it."""
    if isinstance(value, Many):
        found = {name for it in value.items for name in obstacles(it, reader, channel)}
        return found | _merging_keys(value, reader)
    if not isinstance(value, Thing):
        return set()
    old, new = value.cls, find(reader.classes + reader.methods, value.cls.uid)
    if isinstance(old, Method):
        if new is None or new.name != old.name:
            return {old.name}
        found, drops = set(), []
    elif new is None:
        is_dropped = channel == "state" and old.bare_name in reader.actor.drops
        return set() if is_dropped and value.writer.is_unique(old) else {old.bare_name, old.name}
    else:
        is_clear = value.writer.is_unique(old) and reader.is_unique(new)
        is_found = old.full_name == new.full_name or (old.bare_name == new.bare_name and is_clear)
        found = set() if is_found else {old.bare_name, old.name}
        drops = new.drops if channel == "state" or old.kind not in ENUMS else []
    names, written = {it.name for it in new.parts}, {it.name for it in value.slots.values()}
    unknown = written - names - set(drops)
    # An actor keeps the fields that it lacks, unless one may have been renamed or moved.
    if old.kind != "actor" or _lacks_a_field(value, reader):
        found |= unknown
    inner = [it.value for it in value.slots.values() if it.name in names or it.name in found]
    return found | obstacles(Many(list, inner), reader, channel)


def _merging_keys(many, reader):
    """The dropped members without which two flags in a set, or two keys, would be equal."""
    if many.kind not in (set, dict):
        return set()
    keys = [it.items[0] if many.kind is dict else it for it in many.items]
    left = without_dropped(Many(list, keys), reader).items
    is_distinct = len({repr(_essence(it)) for it in left}) == len(left)
    return set() if is_distinct else set(find(reader.classes, left[0].cls.uid).drops)


def _lacks_a_field(value, reader):
    if isinstance(value, Many):
        return any(_lacks_a_field(it, reader) for it in value.items)
    if not isinstance(value, Thing) or value.cls.kind in ENUMS:
        return False
    new = find(reader.classes, value.cls.uid)
    sure = {it.name: it.value for it in value.slots.values() if not it.is_dropped}
    names = [it.name for it in new.parts] if new else []
    return any(name not in sure or _lacks_a_field(sure[name], reader) for name in names)


def without_dropped(value, reader):
    """A value without the members and classes that ``reader`` has declared to be given up."""
    if isinstance(value, Many):
        items = [it for each in value.items if (it := without_dropped(each, reader)) is not GONE]
        is_torn = value.kind is tuple and len(items) < len(value.items)
        return GONE if is_torn else Many(value.kind, items)
    if not isinstance(value, Thing):
        return value
    if (new := find(reader.classes + reader.methods, value.cls.uid)) is None:
        return GONE if value.cls.bare_name in reader.actor.drops else value
    if new.kind in ENUMS:
        slots = {uid: it for uid, it in value.slots.items() if it.name not in new.drops}
        return replace(value, slots=slots) if slots or not value.slots else GONE
    slots = dict(value.slots)
    for uid, slot in value.slots.items():
        if find(new.parts, uid):
            slots[uid] = slot._replace(value=without_dropped(slot.value, reader))
            if slots[uid].value is GONE and isinstance(new, Class):  # no argument is given up
                del slots[uid]
    return replace(value, slots=slots)


def as_dicts(value, reader):
    """An answer in which the instances of classes that ``reader`` lacks are dicts of their fields.

    Earlier releases answer so where the annotation is ``Any``, and programs may rely on it:
    see ``released/test_unknown_classes.py``.
    """
    if isinstance(value, Many):
        return Many(value.kind, [as_dicts(it, reader) for it in value.items])
    if not isinstance(value, Thing) or value.cls.kind not in RECORDS:
        return value
    slots = {uid: it._replace(value=as_dicts(it.value, reader)) for uid, it in value.slots.items()}
    if find(reader.classes, value.cls.uid):
        return replace(value, slots=slots)
    fields = [slots[it.uid] for it in sorted(value.cls.parts, key=lambda it: not it.is_inherited)]
    return Many(dict, [Many(tuple, [it.name, it.value]) for it in fields])


def compare(sent, seen, defaults, channel):
    """Assert that ``seen`` means what ``sent`` did. Return it, with the fields that it hides.

    ``defaults`` has the meaning of the reader's defaults, by uid.
    """
    changed = sent, "has become", seen
    assert type(sent) is type(seen), changed
    if isinstance(sent, Many):
        order = (lambda items: sorted(items, key=_essence)) if sent.kind is set else list
        assert (sent.kind, len(sent.items)) == (seen.kind, len(seen.items)), changed
        pairs = zip(order(sent.items), order(seen.items), strict=True)
        return Many(sent.kind, [compare(*pair, defaults, channel) for pair in pairs])
    if not isinstance(sent, Thing) or sent.cls.kind in ENUMS:
        assert _essence(sent) == _essence(seen), changed
        return seen
    assert sent.cls.uid == seen.cls.uid, changed
    slots, drops = dict(seen.slots), getattr(seen.cls, "drops", ())
    for uid, slot in seen.slots.items():
        old, is_default = sent.slots.get(uid), _essence(slot.value) == _essence(defaults[uid])
        if old is None or (old.is_dropped and is_default):
            assert is_default, f"{changed}: {slot.name} is not its default"
        else:
            slots[uid] = slot._replace(value=compare(old.value, slot.value, defaults, channel))
    for uid in sent.slots.keys() - seen.slots.keys():
        # A state must show it again after a rollback. A caller need not look at all of an answer.
        old = sent.slots[uid]
        assert old.name in drops or channel not in ("argument", "message"), changed
        slots[uid] = old._replace(is_dropped=old.is_dropped or old.name in drops)
    return replace(seen, slots=slots)


def _essence(value):
    if isinstance(value, Thing):
        return value.cls.uid, sorted((uid, _essence(it.value)) for uid, it in value.slots.items())
    return (value.kind, list(map(_essence, value.items))) if isinstance(value, Many) else value
