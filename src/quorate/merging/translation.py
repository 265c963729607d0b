"""Translates rows between the spelling of this process's classes and that of the stored value."""

import json
from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache
from typing import Any

import msgspec

from quorate.errors import InvalidClass
from quorate.merging import names
from quorate.merging.classes import shapes_of
from quorate.merging.items import path_of
from quorate.merging.lattices import Max, Min
from quorate.merging.spelling import Spelling
from quorate.protocol import merging_rows as rows
from quorate.protocol.merging_rows import Rows


class Translation:
    """For one class and one stored table; raises ``names.Conflict`` if there can be none.

    Attributes:
        rows: the stored table of the class's fields, with the names that the class adds.
    """

    def __init__(self, cls: Any, stored: Rows) -> None:
        own, self._places, ordered = _described(cls)
        roots = tuple(self._places.values())
        found = names.table_of(stored) if roots else {}
        table = {where: facts for where, facts in found.items() if where[0].startswith(roots)}
        table = names.extended(table, own, ordered)
        self.rows = {key: stored.get(key, row) for key, row in names.rows_of(table).items()}
        self._own, self._is_edited = replace(own, stored=table), table != own.table
        self._stored = replace(self._own, table=table)
        self._heads = tuple(
            {b"[" + field + end for field, _ in self._places for end in (b",", b"]")}
        )

    def has_names(self, key: bytes) -> bool:
        """Whether a row belongs to a field whose items have names."""
        return bool(self._heads) and key.startswith(self._heads, key.find(b" ") + 1)

    def read(self, key: bytes, row: bytes) -> tuple[bytes, bytes]:
        """A stored row, as the class spells it."""
        return self._row(key, row, lambda it, at: self._own.spelled(self._stored.named(it, at), at))

    def written(self, key: bytes, row: bytes) -> tuple[bytes, bytes]:
        """The inverse of ``read``."""
        return self._row(key, row, lambda it, at: self._stored.spelled(self._own.named(it, at), at))

    def are_same(self, first: bytes, second: bytes) -> bool:
        """Whether two stored keys are one to every class."""
        named = self._stored.named
        return first == second or self._row(first, b"", named) == self._row(second, b"", named)

    def _row(
        self, key: bytes, row: bytes, convert: Callable[[Any, str], Any]
    ) -> tuple[bytes, bytes]:
        if not (self.has_names(key) and (self._is_edited or b'{"$' in key + row)):
            return key, row
        field, *texts = path_of(key)

        def item(depth: int, text: bytes) -> bytes:
            if not text or (place := self._places.get((field, depth))) is None:
                return text
            return msgspec.json.encode(convert(msgspec.json.decode(text), place))

        if key.startswith(rows.VERSIONS):
            entries = rows.read_versions(row)
            row = rows.write_versions([(*it[:3], item(len(texts), it[3])) for it in entries])
        path = b",".join([field, *(item(*each) for each in enumerate(texts))])
        return b"%b [%b]" % (key.partition(b" ")[0], path), row


@lru_cache(maxsize=256)
def _described(cls: Any) -> tuple[Spelling, dict[tuple[bytes, int], str], tuple[str, ...]]:
    """The class's own table; its places with names, by field and depth; and the ordered ones."""
    own, places, ordered = Spelling(), {}, []
    shape: Any
    for name, shape in shapes_of(cls).items():
        shapes = [shape]
        while shapes[-1].inner is not None and shapes[-1].inner.items is not None:
            shapes.append(shapes[-1].inner)
        for depth, each in enumerate(shapes):
            try:
                if names.describe(own, each.items.annotation, place := f"{name}/{depth}"):
                    places[json.dumps(name).encode(), depth] = place
                    each.items.has_names = True
                    ordered += [place] if each.kind in (Max, Min) else []
            except TypeError as error:  # in the field of a model
                raise InvalidClass(f"{cls.__name__}.{name}: {error}") from None
    return own, places, tuple(ordered)
