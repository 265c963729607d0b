"""Every annotation carries its values exactly, or is refused when its class is registered."""

import sys
from collections import deque
from collections.abc import Callable
from enum import Enum
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

import quorate
from quorate import merging
from quorate.actors.classes import ActorClass
from quorate.merging.lattices import shape_of
from quorate.objects.classes import register
from quorate.objects.values import annotations
from support.annotation_catalogue import EXACT, HEAD, REFUSED, Row
from support.mutants import must_fail, rewritten
from support.projects import imported

pytestmark = pytest.mark.sampled

CLASSES = """
@dataclass
class Holder:
    it: Optional[{hint}] = None
    {kind} touch(self): pass
@dataclass
class Taker:
    {kind} put(self, it: {hint}): pass
@dataclass
class Giver:
    {kind} get(self) -> {hint}: return self
"""
SIZE_MAX = 65_536
Carry = Callable[[Any], Any]


def as_field(app: ModuleType, prepare: Any) -> Carry:
    layout = prepare(app.Holder).layout
    return lambda it: layout.load(layout.save(app.Holder(it), SIZE_MAX)[0])[0].it


def as_argument(app: ModuleType, prepare: Any) -> Carry:
    put = prepare(app.Taker).methods[b"put"]
    return lambda it: put.take(put.encode([it], {}).partition(b" ")[2])["it"]


def as_result(app: ModuleType, prepare: Any) -> Carry:
    get = prepare(app.Giver).methods[b"get"]
    return lambda it: get.read(get.answer(it, SIZE_MAX, get.encode([], {}).partition(b" ")[2]))


ROLES = (as_field, as_argument, as_result)
OWNERS = {"def": register, "async def": ActorClass}


def program(root: Path, row: Row, kind: str = "def") -> Any:
    text = HEAD + row.text + CLASSES.format(hint=row.hint, kind=kind)
    return imported(root, {"app.py": text}, "app:Holder")


def described(it: Any) -> Any:
    """Equal only for values with the same types, order and attributes."""
    kind = type(it)
    if isinstance(it, (set, frozenset)):
        return kind, sorted(repr(described(each)) for each in it)
    if isinstance(it, dict):
        return kind, getattr(it, "default_factory", None), list(map(described, it.items()))
    if isinstance(it, (list, tuple, deque)):
        return kind, getattr(it, "maxlen", None), list(map(described, it))
    if kind.__module__ != "app" or isinstance(it, Enum):
        return repr(it)
    state = object.__getstate__(it)
    parts = filter(None, state if isinstance(state, tuple) else [state])
    return kind, {
        k: described(v) for part in parts for k, v in part.items() if k != "__orig_class__"
    }


@pytest.mark.parametrize("name", EXACT)
def test_a_value_comes_back_exactly(tmp_path: Path, name: str) -> None:
    """As a field, an argument and a result, of an object and of an actor."""
    for kind, prepare in OWNERS.items():
        with program(tmp_path / kind, EXACT[name], kind):
            app = sys.modules["app"]
            for role in ROLES:
                carry = role(app, prepare)
                for text in EXACT[name].values:
                    value = eval(text, vars(app))
                    assert described(carry(value)) == described(value), (kind, role, text)


@pytest.mark.parametrize("name", REFUSED)
def test_another_annotation_is_refused_at_registration(tmp_path: Path, name: str) -> None:
    """In one line, with the place and a remedy."""
    for kind, prepare in OWNERS.items():
        with program(tmp_path / kind, REFUSED[name], kind):
            for role in ROLES:
                with pytest.raises(
                    quorate.InvalidClass, match=r"^(Holder|Taker|Giver).*: .*; .*\Z"
                ):
                    role(sys.modules["app"], prepare)


@pytest.mark.parametrize("name", [*EXACT, *REFUSED])
def test_an_item_of_a_merging_value_is_equal_or_refused(tmp_path: Path, name: str) -> None:
    """No annotation raises another error."""
    row = EXACT.get(name) or REFUSED[name]
    with program(tmp_path, row):
        scope = vars(sys.modules["app"])
        try:
            hint = merging.Versioned[eval(row.hint, scope)]
        except AttributeError, SyntaxError, TypeError:
            return  # Python itself refuses it
        try:
            items = shape_of(hint, "Tally.it").items
        except quorate.InvalidClass:
            return
        for value in (eval(text, scope) for text in row.values):
            try:
                assert items.decode(items.encode(value)) == value
            except quorate.UsageError:
                continue


@pytest.mark.parametrize("name", ["Path", "Pattern", "SecretStr in a model", "subclass of str"])
def test_a_merging_field_whose_items_never_fit_is_refused(tmp_path: Path, name: str) -> None:
    """Before the first update."""
    with program(tmp_path, REFUSED[name]), pytest.raises(quorate.InvalidClass, match="Tally"):
        shape_of(merging.Set[eval(REFUSED[name].hint, vars(sys.modules["app"]))], "Tally.it")


@pytest.mark.parametrize("name", ["Path in a model", "unpacked tuple", "subclass of UUID"])
def test_a_node_still_loads_stored_code_that_is_refused(tmp_path: Path, name: str) -> None:
    """The refusal is a finding, which stops only a text that the node has never kept."""
    with program(tmp_path, REFUSED[name]) as holder:
        kind = register(holder, is_checked=False)
        assert kind.findings
        assert kind.load(kind.layout.save(holder(), SIZE_MAX)[0]).it is None


def test_a_result_keeps_the_keys_of_a_derived_typed_dict(tmp_path: Path) -> None:
    """Such a dict fits the annotation of its base."""
    with program(tmp_path, Row("It", "class It(TypedDict):\n    a: int", ())):
        assert as_result(sys.modules["app"], register)({"a": 1, "b": 2}) == {"a": 1, "b": 2}


def test_the_refusal_of_annotations_is_needed(tmp_path: Path) -> None:
    """No other check finds this subclass, which would come back as its base."""
    test = test_another_annotation_is_refused_at_registration
    mutant = rewritten(annotations.refusals, "if why", "if False")
    must_fail(mutant, lambda: test(tmp_path, "subclass of UUID"), "DID NOT RAISE")
