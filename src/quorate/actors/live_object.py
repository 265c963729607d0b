"""A user's object in memory: keeps its fields equal to a stored state, and shared with nothing."""

import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import partial
from operator import countOf
from typing import Any, Final

from msgspec import msgpack

from quorate.actors.aliases import Aliases, has_other_references
from quorate.actors.classes import ActorClass
from quorate.objects.values import Unfit
from quorate.objects.values.format import SCALARS
from quorate.objects.values.records import KEPT
from quorate.protocol.actor_records import STATE_BYTES_MAX, State

_REFILLED: Final[dict[type, Any]] = {
    **{kind: kind.extend for kind in (list, deque, bytearray)},
    **{kind: kind.update for kind in (set, dict, defaultdict, Counter, OrderedDict)},
}
_encode = msgpack.Encoder(enc_hook=lambda it: list(it) if type(it) is deque else vars(it)).encode


class LiveObject:
    """The object ``it``, whose fields hold ``state`` between commands.

    Attributes:
        is_detached: a ``_`` attribute may lead to values that the fields no longer hold, so no
            further method may run on the object.

    Raises:
        Unfit: the state cannot be loaded. The class's constructor may raise anything.
    """

    is_detached = False
    it: Any
    state: State
    _fingerprint: object

    def __init__(self, kind: ActorClass, aliases: Aliases, state: State) -> None:
        self._kind, self._aliases = kind, aliases
        self._parts: Sequence[Any] = ()  # the mutable values that the fields had with ``state``
        self.has_new_parts = False  # a command has added to these, perhaps a global
        self.it = kind.cls()
        self._orphans = self.parts_of(self.it)  # made by the constructor, and then replaced
        self.restore(state)
        is_derived = hasattr(self.it, "__post_init__") and self._has_references()
        if self.is_detached or (is_derived and self._parts):
            self._construct_from(state)

    def check_start(self) -> str:
        """Why the object cannot be used, now that its ``__aenter__`` has run; or ""."""
        orphans, self._orphans = self._orphans, ()
        if self.is_detached and self._leads_to(self.private_of(self.it).values(), orphans):
            return "a _ attribute refers to a field that the constructor sets; set it in __aenter__"
        self.is_detached = False
        if self._parts:
            self.note_indexes(self.private_of(self.it))
        return self.describe_change(self.it, self.state, "__aenter__") if self.has_changed else ""

    def _has_references(self) -> bool:
        return not SCALARS.issuperset(map(type, self.private_of(self.it).values()))

    def _construct_from(self, state: State) -> None:
        """Let the constructor see the stored values, from which it may build an index."""
        layout = self._kind.layout
        given = dict(layout.record.state(layout.load(state.base)[0]))
        contents = {name: each.copy() for name, each in given.items() if type(each) in _REFILLED}
        names = [each.name for each in fields(self.it) if each.init and each.name in given]
        try:
            made = self._kind.cls(**{name: given[name] for name in names})
        except Exception:  # it may accept less than commands store
            return
        self.it, self._orphans = made, self.parts_of(made)
        for name, own in layout.record.state(made).items():  # take back what it has done to them
            if name in contents and type(own) is type(contents[name]):
                own.clear()
                _REFILLED[type(own)](own, contents[name])
                given[name] = own
        layout.record.fill(made, given.items())
        self._note(state)
        if self.describe_change(made, state, "the constructor"):
            self.restore(state)
        kept = set(map(id, self._parts))
        self._orphans = [each for each in self._orphans if id(each) not in kept]
        self.is_detached = bool(self._orphans)

    def save(self, old: State) -> State:
        """Encode the fields after a command on ``old``. Raises Unfit."""
        size_max = max(STATE_BYTES_MAX, len(old.base))  # an oversized state may still shrink
        is_alike = self._kind.is_flat and self._fingerprint == old.base  # as scalars are encoded
        # First, or a change that a thread makes during the encoding would pass for saved.
        fingerprint = None if is_alike else self.fingerprint_of(self.it)
        state, before = self._kind.state_of(self.it, old.kept, size_max), self._parts
        if is_alike:
            self.state, self._fingerprint = state, state.base
        else:
            self._note(state, fingerprint)
            self.has_new_parts = not set(map(id, before)).issuperset(map(id, self._parts))
        return state

    def restore(self, state: State) -> None:
        """Replace the fields by those of ``state``."""
        layout, it = self._kind.layout, self.it
        saved = layout.record.state(layout.load(state.base)[0])
        if private := self.private_of(it):
            has_index = not self._aliases.indexes.isdisjoint(private)
            self.is_detached |= has_index or self.is_reached_from(private.values())
        for name in layout.record.state(it).keys() - saved.keys() - {KEPT}:
            object.__delattr__(it, name)
        layout.record.fill(it, saved.items())
        self._note(state)

    def _note(self, state: State, fingerprint: object = None) -> None:
        self.state, self._fingerprint = state, fingerprint or self.fingerprint_of(self.it)
        self._parts, self.has_new_parts = self.parts_of(self.it), False

    def parts_of(self, it: Any) -> Sequence[Any]:
        """The mutable values in the fields of the object, or of a copy."""
        if self._kind.is_flat:
            return ()
        return self._aliases.references_in(self._kind.layout.record.state(it).values())

    @property
    def has_changed(self) -> bool:
        """Whether the fields differ from ``state``."""
        return self.fingerprint_of(self.it) != self._fingerprint

    @property
    def is_held_elsewhere(self) -> bool:
        """Between commands, whether something such as a task refers to the object or a part."""
        return sys.getrefcount(self.it) > 2 or bool(
            self._parts and has_other_references(self._parts)
        )

    @property
    def names_of_state(self) -> set[str]:
        """The fields, and the ``_`` attributes that lead into them."""
        return {*self._kind.layout.record.fields, *self._aliases.indexes}

    @property
    def values(self) -> Collection[Any]:
        """What the fields hold now."""
        return self._kind.layout.record.state(self.it).values()

    def count_default_keys(self) -> tuple[int, int]:
        """How many keys its defaultdicts have, and how many of them a mere read may have added."""
        found = [each for each in self.parts_of(self.it) if type(each) is defaultdict]
        blanks = [countOf(it.values(), it.default_factory()) for it in found if it.default_factory]
        return sum(map(len, found)), sum(blanks)

    def unshare(self) -> None:
        """Copy the fields if the last command has put a value there that others have too."""
        self.has_new_parts = False
        if self._aliases.has_global(self._parts) or self._is_shared():
            self.restore(self.state)

    def _is_shared(self) -> bool:
        # If the other reference may be a private attribute's, a copy would detach that.
        return has_other_references(self._parts) and (
            not self._has_references()
            or self._leads_to(self._aliases.globals(), self._parts, is_sampled=True)
        )

    def note_indexes(self, names: Collection[str]) -> None:
        """Find out which of these attributes lead into the fields, while no command is running."""
        if not (self._parts and names):
            return
        private, indexes = self.private_of(self.it), self._aliases.indexes
        for name in (private.keys() & names) - indexes:
            if self._leads_to([private[name]], self._parts, is_sampled=True):
                indexes.add(name)

    def is_reached_from(
        self, values: Collection[Any], copy: Any = None, *, is_sampled: bool = False
    ) -> bool:
        """Whether these values lead into the fields; or else into a ``copy`` of the object."""
        if SCALARS.issuperset(map(type, values)):
            return False
        it, more = (self.it, self._parts) if copy is None else (copy, [copy])
        return self._leads_to(values, [*self.parts_of(it), *more], is_sampled=is_sampled)

    def _leads_to(
        self, values: Collection[Any], parts: Sequence[Any], *, is_sampled: bool = False
    ) -> bool:
        ids = set(map(id, parts))
        return bool(ids) and self._aliases.reaches(values, ids, self.it, is_sampled=is_sampled)

    def private_of(self, it: Any) -> dict[str, Any]:
        """The attributes of the object, or of a copy, that begin with ``_``."""
        whole = self._kind.whole
        state = whole.state(it) if whole.slots else it.__dict__
        if tuple(state) == self._kind.layout.record.fields:
            return {}
        return {name: each for name, each in state.items() if name[:1] == "_"}

    def fingerprint_of(self, it: Any) -> object:
        """A value that changes when the object's fields do; much cheaper than their stored form."""
        if not self._kind.has_only_fields:
            return self._exact_fingerprint_of(it)
        try:
            return _encode(self._kind.layout.record.state(it))
        except Exception:  # such as for a cycle
            return self._exact_fingerprint_of(it)

    def _exact_fingerprint_of(self, it: Any) -> object:
        try:
            return self._kind.layout.save(it, 2 * STATE_BYTES_MAX)[0]
        except Unfit:
            return object()

    def describe_change(self, it: Any, state: State, who: str) -> str:
        """An error message if ``who`` has made the object's fields differ from ``state``, or ""."""
        layout = self._kind.layout
        with suppress(Unfit):
            if layout.save(it, len(state.base))[0] == state.base:
                return ""
        old, new = layout.record.state(layout.load(state.base)[0]), layout.record.state(it)
        for name, value in new.items():
            if name not in old:
                return f"{who} has set {name}, which is no field; declare it, or call it _{name}"
            if not _is_alike(old[name], value, {}):
                return f"{who} has changed the field {name}, and only a command can"
        return ""


def _is_alike(old: Any, new: Any, seen: dict[tuple[int, int], Any]) -> bool:
    """Whether two values are equal but for the keys that reading a defaultdict has added."""
    if type(old) is not type(new) or (id(old), id(new)) in seen:
        return type(old) is type(new)
    seen[id(old), id(new)] = old, new  # kept alive, so that no other value gets these ids
    if isinstance(old, dict):
        added = [key for key in new if key not in old]
        factory = new.default_factory if isinstance(new, defaultdict) else None
        return all(
            key in new and _is_alike(each, new[key], seen) for key, each in old.items()
        ) and all(factory and _is_alike(factory(), new[key], seen) for key in added)
    if isinstance(old, (list, tuple, deque)):
        return len(old) == len(new) and all(map(partial(_is_alike, seen=seen), old, new))
    if is_dataclass(old) and not hasattr(old, "__dict__"):
        names = [each.name for each in fields(old)]
        return all(_is_alike(getattr(old, it, None), getattr(new, it, None), seen) for it in names)
    if hasattr(old, "__dict__") and not isinstance(old, Enum):
        return _is_alike(vars(old), vars(new), seen)
    return bool(old == new) or repr(old) == repr(new)
