"""Copies single fields out of an encoded state, without the classes of their values."""

from collections.abc import Callable, Sequence
from typing import Any, Final

from msgspec.msgpack import Ext

from quorate.objects.values import format as f

_MAPPINGS: Final = frozenset(f.TAGS[it] for it in f.MAPPINGS)
_MUTABLE: Final = _MAPPINGS | {f.LIST, f.SET, f.DEQUE, f.BYTEARRAY}


class Excerpts:
    """The fields of one base. Its mutable values have the numbers that ``Reader`` gives them."""

    def __init__(self, base: bytes) -> None:
        self._root = f.parsed(base, "the state")
        self._forms = self._root.pop(f.FORMS, [])
        self._numbered: list[Any] = []
        self._number(self._root)
        self._numbers = {id(it): number for number, it in enumerate(self._numbered)}

    def of(self, number: int, name: str) -> tuple[bytes, list[int]]:
        """A base with only one field of an instance, and the present numbers of its values.

        The forms for a field of the root list all fields that were beside it.

        Raises:
            Unfit: the field refers to its instance.
        """
        owner, tags = self._numbered[number], dict[int, int]()
        if owner is self._root:
            tree, sources = self._copy(owner[name], owner, lambda tag: tag)
            forms = [*self._forms, (f.RECORD, "", [it for it in owner if type(it) is str])]
        else:
            field = owner[1 + self._forms[owner[0] - f.FIRST_FORM][2].index(name)]
            tree, sources = self._copy(
                field, owner, lambda tag: tags.setdefault(tag, f.FIRST_FORM + len(tags))
            )
            forms = [self._forms[tag - f.FIRST_FORM] for tag in tags]
        return f.encode({name: tree, f.FORMS: forms}), [self._numbers[it] for it in sources]

    def _number(self, tree: Any) -> None:
        if type(tree) in (list, dict):
            if self._is_mutable(tree):
                self._numbered.append(tree)
            _mapped(tree, self._number)

    def _is_mutable(self, tree: Any) -> bool:
        if type(tree) is dict or tree[0] in _MUTABLE:
            return True
        return bool(tree[0] >= f.FIRST_FORM and self._forms[tree[0] - f.FIRST_FORM][0] == f.RECORD)

    def _copy(self, field: Any, owner: Any, retag: Callable[[int], int]) -> tuple[Any, list[int]]:
        """Number a field's values from 1, and write out those that it has in common with others."""
        numbers: dict[int, int] = {}

        def copy(tree: Any) -> Any:
            if type(tree) is Ext:
                tree = self._numbered[int.from_bytes(tree.data)]
            if tree is owner:
                raise f.Unfit("has a field that refers to its owner")
            if type(tree) not in (list, dict):
                return tree
            if id(tree) in numbers:
                return Ext(0, numbers[id(tree)].to_bytes(4))
            if self._is_mutable(tree):
                numbers[id(tree)] = len(numbers) + 1
            made = _mapped(tree, copy)
            if type(made) is list and made[0] >= f.FIRST_FORM:
                made[0] = retag(made[0])
            return made

        return copy(field), list(numbers)


def _mapped(tree: Any, change: Callable[[Any], Any]) -> Any:
    """A copy of a map or a tagged array, with ``change`` applied to each value in it."""
    if type(tree) is dict:
        return {key: change(it) for key, it in tree.items()}
    tag = tree[0]
    if f.LOGGER <= tag < f.CONSTANT:
        return tree
    start = 2 if tag == f.DEFAULTDICT else 1
    rest: Sequence[Any] = tree[start:]
    if tag in _MAPPINGS and len(rest) == 1:  # this map is the mapping itself, and has no number
        return [*tree[:start], _mapped(rest[0], change)]
    return [*tree[:start], *map(change, rest)]
