"""Code that nobody has edited, and its callers' stubs, get the answers of release 0.2."""

import ast
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from quorate.objects import codec, wire
from quorate.objects.interface import raised
from quorate.objects.named_form import NamedReader
from quorate.objects.plain_form import ANY
from quorate.objects.values import Unfit
from quorate.protocol.actor_records import State
from support.edited_values import Deployments, Files, assert_refused, edited, project
from support.projects import write_project
from support.releases import release_environ

TEXT = """
class Act(Enum):
    CHARGE = 1; REFUND = 2
class Open(str, Enum):
    KNOWN = "known"
    @classmethod
    def _missing_(cls, value):
        it = str.__new__(cls, value); it._name_, it._value_ = "OTHER", value
        return it
class Move(NamedTuple):
    source: int; target: int
@dataclass
class Step:
    act: Act; note: str = None
@dataclass
class Cursor:
    act: Act
    def __post_init__(self): self.rows = iter([7])
@dataclass
class Row:
    key: int; name: str
class Plain:
    def __init__(self, x): self.x = x; self.y = 1
    def less(self): del self.y; return self
class Stop(BaseModel):
    street: str; floors: set[int] = []
"""
STUB = ("return it\n", "...\n")
CALLS = ("argument", "result")


@pytest.fixture
def site(tmp_path: Path) -> Deployments:
    return Deployments(tmp_path)


def state_of_0_2(root: Path, files: Files, expression: str) -> State:
    write_project(root, files)
    script = f"""
from app import *
from quorate.actors.classes import ActorClass, State
kind = ActorClass(Box)
it = {expression}
print((it.base, it.shape, it.version, it.kept))"""
    command, environment = [sys.executable, "-c", script], os.environ | release_environ("d4f4c14a")
    output = subprocess.check_output(command, cwd=root, env=environment, text=True)
    return State(*ast.literal_eval(output))


@pytest.mark.long
def test_an_old_record_with_models_is_not_coerced(site: Deployments, tmp_path: Path) -> None:
    """Pydantic has validated none of these. An edit of the model is still noticed."""
    files = project("tuple[str, Stop, Stop]", TEXT)
    update = "{'floors': [3, 1, 1], 'street': Open.KNOWN, 'z': 1}"
    text = f"(Open.KNOWN, Stop.model_construct(), Stop(street='').model_copy(update={update}))"
    state = state_of_0_2(tmp_path / "old", files, f"kind.state_of(Box({text}), {{}})")
    shown = "(it, vars(it[2]))"
    with site.running(files) as code:
        expected = code.value(f"(lambda it: {shown})({text})")
        assert code.outcome("actor", state, shown) == repr(expected)
    with site.running(edited(files, "floors", "levels")) as code:
        assert_refused({code.outcome("actor", state)}, "floors")


def with_fields(fields: str) -> Files:
    return edited(project("Row", TEXT), "    async def", f"    {fields}\n    async def")


@pytest.mark.long
def test_an_old_record_with_a_removed_field_opens(site: Deployments, tmp_path: Path) -> None:
    """Although fields were added while it slept."""
    made = "kind.state_of(Box(Row(1, ''), 5), {})"
    first = state_of_0_2(tmp_path / "a", with_fields("tip: int = 0"), made)
    second = state_of_0_2(tmp_path / "b", with_fields(""), f"kind.fit({first!r})")
    nested = edited(with_fields(""), "name: str", "name: str; more: int = 0")
    for state, files in [(first, nested), (second, with_fields("email: str = ''"))]:
        with site.running(files) as code:
            assert list(code.kind.fit(state).kept) == ["tip"]


def test_a_field_that_stood_beside_a_kept_one_may_return(site: Deployments) -> None:
    """It cannot be its new name."""
    with site.running(with_fields("tip: int = 5; tax: int = 6")) as code:
        state = code.write("actor", None)
    dropping = edited(with_fields(""), "class Box", "@quorate.drops('tax')\nclass Box")
    for files in (dropping, with_fields("tax: int = 6")):
        with site.running(files) as code:
            state = code.kind.fit(state)
            assert list(state.kept) == ["tip"]


@pytest.mark.parametrize(
    ("hint", "text", "shown", "expected", "roles"),
    [
        ("Open", "Open('z')", "it.value", "z", (*CALLS, "error")),
        ("Cursor", "Cursor(Act(1))", "list(it.rows)", [7], CALLS),
        ("Step", "{'act': 1}", "it.note", None, CALLS),
        ("tuple[Act, memoryview]", "(Act(1), memoryview(b'a'))", "bytes(it[1])", b"a", CALLS),
        ("Plain", "Plain(1).less()", "vars(it)", {"x": 1}, CALLS),
        ("Stop", "Stop.model_construct()", "vars(it)", {"floors": []}, CALLS),
        ("Move", "Move(1.5, 2)", "it", [1.5, 2], ("result",)),
    ],
)
def test_an_unusual_value_passes_between_equal_classes(
    site: Deployments, hint: str, text: str, shown: str, expected: Any, roles: tuple[str, ...]
) -> None:
    """It is not taken for the sign of an edit."""
    files = edited(project(hint, TEXT), f"Optional[{hint}]", "Any")
    assert site.carry(files, files, text, shown, roles) == {repr(expected)}


COPIES = """
class Kind(Enum):
    REFUND = 1; CHARGE = 2
class Open(Enum):
    known = "known"
class Way(NamedTuple):
    target: int; source: int
@dataclass
class View:
    act: Kind; note: str
"""


@pytest.mark.parametrize(
    ("hint", "text", "theirs", "expected"),
    [
        ("Step", "Step(Act.REFUND, '')", "View", "View(act=<Kind.REFUND: 1>, note='')"),
        ("Step", "Step(Act.REFUND, '')", "dict", "{'act': 2, 'note': ''}"),
        ("Move", "Move(1, 2)", "Way", "Way(target=2, source=1)"),
        ("dict[Act, Move]", "{Act(2): Move(1, 2)}", "dict[int, tuple]", "{2: (1, 2)}"),
        ("Move", "Move(1, 2)", "Any", "[1, 2]"),
        ("Open", "Open.KNOWN", "Open", "<Open.known: 'known'>"),
    ],
)
def test_the_receivers_annotation_decides_the_class(
    site: Deployments, hint: str, text: str, theirs: str, expected: str
) -> None:
    """Members and fields still go by name."""
    assert site.carry(project(hint, TEXT), project(theirs, COPIES), text, roles=CALLS) == {expected}


def test_only_a_stub_gets_numbers_for_classes_that_it_lacks(site: Deployments) -> None:
    """Other code may have renamed them."""
    old, new, roles = project("Any", TEXT), project("Any", ""), ("result", "error")
    text = "[Act(2), Move(1, 2)]"
    assert site.carry(old, edited(new, *STUB), text, roles=roles) == {"[2, [1, 2]]"}
    assert_refused(site.carry(old, new, text, roles=roles), "Act")


def test_the_callers_only_copy_of_an_exception_is_raised(site: Deployments) -> None:
    """Wherever it is defined."""

    class Overbooked(Exception): ...

    with site.running(project("int", "class Overbooked(Exception): ...")) as code:
        answer = raised(code.value("Overbooked()"), True, code.method)
    with site.running(project("int", "")) as code, pytest.raises(Overbooked):
        code.method.read(answer)


def test_a_dict_for_an_instance_is_told_from_an_edit(site: Deployments) -> None:
    """Every release sends such a dict as it is."""
    with site.running(old := project("Row", TEXT)) as code:
        for it in ({}, {"error": "none"}, {"key": 1}):
            assert code.write("result", it) == (answer := wire.RESULT + codec.encode(it))
            assert code.read("result", answer) == it
    for hint, text in [("Row", "Row(1, '')"), ("list[Row]", "[Row(1, '')] * 20")]:
        new = edited(old := project(hint, TEXT), "key: int", "number: int")
        assert_refused(site.carry(old, new, text, roles=("result",)), "Row.key")


@pytest.mark.long
def test_names_do_not_count_for_the_limit_of_a_commands_result(site: Deployments) -> None:
    """The plain form does."""
    with site.running(project("list[Move]", TEXT)) as code:
        moves = code.value("[Move(1, 2)]") * 21_000
        assert code.method.read(code.method.answer(moves, wire.ANSWER_BYTES_MAX)) == moves
        with pytest.raises(Unfit, match="larger than 65,535"):
            code.method.answer(moves + moves[:1000], wire.ANSWER_BYTES_MAX)


def test_a_long_name_is_not_repeated_without_end() -> None:
    """A small argument could otherwise fill the memory."""
    for uses, fits in [(2, True), (400, False)]:
        data = b"\xc1" + codec.encode([[0, *[[40, 1]] * uses], [0, "Row", ["n" * 100_000]]])
        assert bool(NamedReader().plain(data, ANY)) is fits
