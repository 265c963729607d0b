"""A replica's instance of the user's class: turns its updates into rows, and rows into values."""

import json
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, NoReturn

from quorate.errors import InvalidClass, QuorateError, UsageError
from quorate.merging.classes import instance_of, merge, shapes_of
from quorate.merging.items import path_of
from quorate.merging.lattices import Flag
from quorate.merging.names import Conflict
from quorate.merging.store import Sealed, Store
from quorate.merging.translation import Translation
from quorate.objects.declare import DROPS
from quorate.protocol import merging_rows as rows
from quorate.protocol.merging_rows import Rows

FORKED: Final = (
    "this merging value belongs to the parent process; ask the replica for its `state` after the "
    "fork, with a blocking client that opens at its first use"
)

_DROPPED: Final = b"%b%b dropped"


class _Inherited(Flag):
    def __getattribute__(self, name: str) -> NoReturn:
        raise UsageError(FORKED)

    __getitem__ = __contains__ = __getattribute__


class State[T]:
    """The program uses ``value`` in any thread; one thread calls the methods.

    Attributes:
        fields: the rows that say which lattice each field is, and which fields the class drops.
        names: translates rows. Lattices spell items as their classes do; callers as the value does.
    """

    def __init__(self, cls: type[T], path: str) -> None:
        shapes, self.cls, self.store = shapes_of(cls), cls, Store(path)
        made = {name: shapes[name].make(self.store, json.dumps(name).encode()) for name in shapes}
        self._lattices = {lattice._path: lattice for lattice in made.values()}
        self.fields = {rows.FIELD + name.encode(): str(shapes[name]).encode() for name in shapes}
        dropped = [name.encode() for name in getattr(cls, DROPS, ())]
        self.fields |= {_DROPPED % (rows.FIELD, name): b"1" for name in dropped}
        self.value: T = instance_of(_with_fixed_fields(cls), made)  # type: ignore[arg-type]
        self.names, self._conflict = Translation(cls, {}), ""
        self._named: dict[bytes, Any] = {}  # the leaf that shows each stored row with names

    def adopt_names(self, stored: Rows) -> None:
        """Go by the table among these rows from now on; ``require_fields`` raises if it cannot."""
        try:
            self.names, self._conflict = Translation(self.cls, stored), ""
        except Conflict as error:
            self._conflict = str(error)

    def shown_keys(self) -> list[bytes]:
        """The stored keys of all that the value shows."""
        own = [self.names.written(key, b"")[0] for key in self.store.leaves.copy()]
        return [*own, *self._named]

    def require_fields(self, stored: Rows) -> None:
        """Raise ``InvalidClass`` if the class would misread these rows."""
        for key, kind in self.fields.items():
            if stored.get(key, kind) != kind:
                name, found = key[len(rows.FIELD) :].decode(), stored[key].decode(errors="replace")
                raise InvalidClass(
                    f"{self.cls.__name__}.{name} is a {kind.decode()}, but {self.store.path} has "
                    f"it as a {found!r:.80}; give the field another name, or use another path"
                )
        self._refuse_rename(stored)
        if self._conflict:
            raise InvalidClass(
                f"{self.cls.__name__} does not fit {self.store.path}: {self._conflict}; "
                "undo that edit, give the field another name, or use another path"
            )

    def _refuse_rename(self, stored: Rows) -> None:
        """A dropped field is no news to either side, so old and new code may start in any order."""
        gained, lost = _fields_beyond(self.fields, stored), _fields_beyond(stored, self.fields)
        if gained and lost:
            raise InvalidClass(
                f"{self.cls.__name__} lacks the field {lost[0]} of {self.store.path}, and has the "
                f"new field {gained[0]}, which would begin empty; keep the stored name, or confirm "
                f"the removal with @quorate.drops({', '.join(map(json.dumps, lost))})"
            )

    def take(self) -> Rows:
        """The updates since the last call."""
        with self.store.lock:
            updated, self.store.updated = self.store.updated, []
        taken: Rows = {}
        for leaf in updated:
            if row := leaf._take():
                key = leaf._key
                if self.names.rows and self.names.has_names(key):
                    key, row = self.names.written(key, row)
                    # A full value takes no second row for a key.
                    key = next((it for it in leaf._rows if self.names.are_same(it, key)), key)
                    if key.startswith(rows.VERSIONS):
                        self._replace_in_all_rows(leaf, row, taken)
                taken[key] = rows.join(key, taken.get(key, b""), row)
        return taken

    def _replace_in_all_rows(self, leaf: Any, row: bytes, taken: Rows) -> None:
        """A node soon forgets that a write is replaced, so one in another row would come back."""
        if replaced := rows.write_versions([it for it in rows.read_versions(row) if it[2]]):
            for key in leaf._rows:
                if self._leaf_of(self.names.read(key, b"")[0]) is leaf:
                    taken[key] = rows.join(key, taken.get(key, b""), replaced)

    def refuse(self, error: QuorateError) -> None:
        """Let updates raise this, unless they raise already. The next ``take`` is the last."""
        with self.store.lock:
            self.store.refusal = self.store.refusal or error

    def disown(self) -> None:
        """In a forked child: let every use of a lattice raise, since it would learn nothing."""
        for lattice in [*self._lattices.values(), *self.store.leaves.values()]:
            lattice.__class__ = _Inherited

    def show(self, known: Rows, *, may_shrink: bool = False) -> None:
        """Take on these rows. Those that this class cannot read are another release's."""
        store = self.store
        for key, row in known.items():
            with suppress(Exception):  # the classes of keys may raise anything
                if self.names.rows and self.names.has_names(key):
                    leaf, own = self._translated(key, row)
                else:
                    leaf, own = self._leaf_of(key), row
                if key.startswith(leaf._WORD):
                    leaf._show(
                        store, key, own, may_shrink=may_shrink or key.startswith(rows.VERSIONS)
                    )

    def _translated(self, key: bytes, row: bytes) -> tuple[Any, bytes]:
        """The leaf of a stored row and its own row. Under another table, it had another leaf."""
        own_key, row = self.names.read(key, b"" if self._conflict else row)
        leaf = self._leaf_of(own_key)
        if (before := self._named.pop(key, leaf)) is not leaf:
            before._show(self.store, key, b"", may_shrink=True)
        if row and key.startswith(leaf._WORD):
            self._named[key] = leaf
        return leaf, row

    def detached(self, *, is_sealed: bool) -> T:
        """The value, as a copy that belongs to no replica. A sealed one takes no updates."""
        self.store.refusal, self.store.is_final = sealed_error(self.store.path), is_sealed
        for lattice in () if is_sealed else self._lattices.values():
            lattice._detach()
        return instance_of(self.cls, {json.loads(name): v for name, v in self._lattices.items()})

    def _leaf_of(self, key: bytes) -> Any:
        if key in self.store.leaves:
            return self.store.leaves[key]
        field, *texts = path_of(key)
        lattice = self._lattices[field]
        for text in texts:
            lattice = lattice._at(lattice._shape.items.decode(text), text)
        return lattice


def _fields_beyond(these: Rows, those: Rows) -> list[str]:
    """The fields of ``these`` that ``those`` do not have, and that neither has dropped."""
    keys = [key for key in these if key.startswith(rows.FIELD) and key not in those]
    names = [key.removeprefix(rows.FIELD) for key in keys]
    return [
        text
        for name in names
        if (text := name.decode(errors="replace")).isidentifier()
        and not any(_DROPPED % (rows.FIELD, name) in each for each in (these, those))
    ]


def copy_of[T](cls: type[T], path: str, stored: Rows) -> T:
    """An instance with these rows."""
    state = State(cls, path)
    state.adopt_names(stored)
    state.show(stored)
    return state.detached(is_sealed=rows.SEALED in stored)


def sealed_error(path: str) -> Sealed:
    """What an update raises once a seal has begun."""
    return Sealed(f"{path} is sealed and takes no updates; go on at another path", path)


@lru_cache(maxsize=256)
def _with_fixed_fields(cls: type[Any]) -> Any:
    """The same class to ``==``, but an assignment would cut a field off from its replica."""

    def refuse(_self: object, name: str, _value: object = None) -> NoReturn:
        raise UsageError(f"{cls.__name__}.{name} cannot be assigned; a merging value only grows")

    names = {"__module__": cls.__module__, "__class__": property(lambda _: cls)}
    copying = dict.fromkeys(("__copy__", "__deepcopy__"), lambda self, *_: merge(self, self))
    return type(cls.__name__, (cls,), {"__setattr__": refuse, **names, **copying})
