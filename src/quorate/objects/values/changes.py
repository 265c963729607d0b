"""What one command has changed in a state, as bytes that are applied without the user's methods.

The mutable values of a state are numbered as in its base, and those that a change adds continue
that count. A change names them by these numbers, so it costs as much in a large state as in a small
one. Values are encoded as in ``format.py``; extension 1 is a value from before the change.

    change      [edits, forms]
    edit of     an instance      [number, names, values]
                a mapping        [number, removed keys, keys and values in turn]
                a set            [number, removed members, added members]
                a sequence       [number, position, how many items go, the items that come]
                a deque, also    [number, steps to rotate]

In place of the removed keys or members, None empties the container.

Invariant: a value keeps its number until the next base, also after it has left the state. A cache
of the user's may bring it back.
"""

from collections import OrderedDict, deque
from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec.msgpack import Ext

from quorate.objects.values import format as f
from quorate.objects.values.format import Unfit
from quorate.objects.values.reader import Reader
from quorate.objects.values.records import Catalog
from quorate.objects.values.writer import Writer

_EARLIER: Final = 1
_DEPTH: Final = 2


class Numbers:
    """The numbers of the mutable values of a state that has just been saved.

    Args:
        by_id: those of the base. Its tracker must keep the values alive.
    """

    def __init__(self, catalog: Catalog, by_id: dict[int, int]) -> None:
        self.catalog, self.by_id, self.count = catalog, by_id, len(by_id)
        self.held: list[Any] = []
        for constant in catalog.labels:  # always written in full, as a reader may have its own
            by_id.pop(constant, None)


class ChangeWriter(Writer):
    """Encodes one change. Its methods raise ``Unfit``; then ``numbers`` is of no more use."""

    def __init__(self, numbers: Numbers, size_max: int) -> None:
        super().__init__(numbers.catalog, size_max, numbers.by_id)
        self._is_state = True
        self._earlier = numbers
        self._edits: list[tuple[Any, ...]] = []

    def value(self, value: Any, depth: int) -> Any:
        """As in a base, but refer to the values from before the change."""
        if type(value) not in f.SCALARS:
            number = self._earlier.by_id.get(id(value))
            if number is not None:
                return Ext(_EARLIER, number.to_bytes(4))
            self._earlier.held.append(value)
        return super().value(value, depth)

    def edit(self, it: Any, removed: list[Any] | None, added: list[Any]) -> None:
        """Add the edit of an instance, a mapping or a set."""
        gone = removed and self._all(removed, _DEPTH)
        self._edits.append((self._earlier.by_id[id(it)], gone, self._all(added, _DEPTH)))

    def splice(self, it: Any, at: int, count: int, items: Sequence[Any]) -> None:
        """Add the edit of a sequence."""
        added = bytes(items) if type(it) is bytearray else self._all(list(items), _DEPTH)
        self._edits.append((self._earlier.by_id[id(it)], at, count, added))

    def rotate(self, it: Any, steps: int) -> None:
        """Add the rotation of a deque."""
        self._edits.append((self._earlier.by_id[id(it)], steps))

    def finish(self) -> bytes:
        """Return the change, which is empty without edits, and number its new values."""
        if not self._edits:
            return b""
        try:
            data = f.encode((self._edits, self._table))
        except f.UNENCODABLE:
            raise Unfit("has a value that cannot be encoded") from None
        if self.shares_globals or self.keys.has_unstable:
            raise Unfit("needs a base")
        earlier, labels = self._earlier, self._catalog.labels
        for key, number in self.numbers.items():
            if key not in labels:
                earlier.by_id[key] = earlier.count + number
        earlier.count += len(self.numbers)
        return data


class _ChangeReader(Reader):
    def __init__(self, catalog: Catalog, earlier: list[Any]) -> None:
        super().__init__(catalog)
        self._earlier = earlier

    def edits(self, edits: list[list[Any]], forms: list[Any]) -> list[list[Any]]:
        found: list[list[Any]] = self._guarded("a change", self._edits, edits, forms)
        return found

    def _edits(self, edits: list[list[Any]], forms: list[Any]) -> list[list[Any]]:
        self._read_forms(forms)
        return [
            [self._all(part, _DEPTH) if type(part) is list else part for part in edit]
            for edit in edits
        ]

    def _value(self, tree: Any, depth: int) -> Any:
        if type(tree) is Ext and tree.code == _EARLIER:
            self._catalog.has_sharing = True
            return self._earlier[int.from_bytes(tree.data)]
        return super()._value(tree, depth)


def apply_changes(catalog: Catalog, numbered: list[Any], changes: Iterable[bytes]) -> None:
    """Change the state whose mutable values are ``numbered``, and add the new ones to these."""
    for change in changes:
        edits, forms = f.parsed(change, "")
        if forms or not _has_only_scalars(edits):
            reader = _ChangeReader(catalog, numbered)
            edits = reader.edits(edits, forms)
            numbered += reader.numbered
        for number, *parts in edits:
            it = numbered[number]
            if len(parts) == 1:
                it.rotate(*parts)
            elif len(parts) == 3:
                splice(it, *parts)
            elif type(it) is set:
                _edit_set(it, *parts)
            elif type(it) in f.MAPPINGS:
                _edit_mapping(it, *parts)
            else:
                catalog.by_class[type(it)].fill(it, zip(*parts, strict=True))


def _has_only_scalars(edits: list[list[Any]]) -> bool:
    for edit in edits:
        for part in edit:
            if type(part) is list and not f.SCALARS.issuperset(map(type, part)):
                return False
    return True


def splice(it: Any, at: int, count: int, items: Sequence[Any]) -> None:
    """``it[at : at + count] = items``, also for a deque."""
    if type(it) is not deque:
        it[at : at + count] = items
        return
    it.rotate(-at)
    for _ in range(min(count, len(it))):
        it.popleft()
    it.extendleft(reversed(items))
    it.rotate(at)


def _edit_set(it: set[Any], removed: list[Any] | None, added: list[Any]) -> None:
    if removed is None:
        it.clear()
    else:
        it.difference_update(removed)
    it.update(added)


def _edit_mapping(it: Any, removed: list[Any] | None, added: list[Any]) -> None:
    if removed is None:
        it.clear()
    for key in removed or ():
        it.pop(key, None)
    update: Any = OrderedDict.update if type(it) is OrderedDict else dict.update
    update(it, zip(added[::2], added[1::2], strict=True))
