"""Values whose class has been edited: a retyped field is checked, and an added one is kept."""

from pathlib import Path

import pytest

from quorate.actors.aliases import Aliases
from quorate.actors.live_object import LiveObject
from quorate.objects.values import conversion, layout, unknown_fields
from support.edited_values import Deployments, assert_refused, edited, project
from support.mutants import catches, must_fail, rewritten

pytestmark = pytest.mark.sampled

RETYPED = {
    "model": "class Line(BaseModel):\n    n: str",
    "attrs": "import attrs\n@attrs.define\nclass Line:\n    n: str",
    "pydantic's dataclass": "@pydantic.dataclasses.dataclass\nclass Line:\n    n: str",
}
CART = "\nclass Cart(BaseModel, arbitrary_types_allowed=True):\n    lines: list[Line]\n"
STORED = ("actor", "object", "argument")
UPGRADE = """
    @classmethod
    def upgrade(cls, old): return cls(Line(n=int(old.it.n)))
    async def"""


def retyped_is_refused(root: Path, kind: str, hint: str, text: str) -> None:
    old = project(hint, RETYPED[kind] + CART)
    new = edited(old, "n: str", "n: int")
    assert_refused(Deployments(root).carry(old, new, text, roles=STORED[:2]), "n")


@pytest.mark.parametrize("kind", RETYPED)
@pytest.mark.parametrize(
    ("hint", "text"), [("Line", "Line(n='12')"), ("Cart", "Cart(lines=[Line(n='12')])")]
)
def test_a_value_of_the_old_type_is_refused(
    tmp_path: Path, kind: str, hint: str, text: str
) -> None:
    """Also in a nested model."""
    retyped_is_refused(tmp_path, kind, hint, text)


def test_without_the_check_a_model_has_text_in_an_int(tmp_path: Path) -> None:
    """The mutant of that rule is caught."""
    must_fail(
        lambda patches: patches.put(conversion, "check_models", lambda *_, **__: None),
        lambda: retyped_is_refused(tmp_path, "model", "Line", "Line(n='12')"),
    )


def test_a_stored_message_with_the_old_type_is_refused(tmp_path: Path) -> None:
    """Its arguments are checked too."""
    old = project("Line", RETYPED["model"])
    new = edited(old, "n: str", "n: int")
    assert_refused(Deployments(tmp_path).carry(old, new, "Line(n='12')", roles=STORED), "Line.n")


def test_an_upgrade_converts_a_retyped_field(tmp_path: Path) -> None:
    """It sees the value as it was stored."""
    old = project("Line", RETYPED["model"])
    box = ("@dataclass\nclass Box", "@quorate.version(2)\n@dataclass\nclass Box")
    new = edited(old, "n: str", "n: int", "\n    async def", UPGRADE, *box)
    found = Deployments(tmp_path).carry(old, new, "Line(n='12')", roles=STORED[:2])
    assert found == {"Line(n=12)"}


def test_a_default_that_does_not_fit_survives_an_edit(tmp_path: Path) -> None:
    """pydantic does not validate defaults."""
    old = project("Line", "class Line(BaseModel):\n    n: int = None\n    # more")
    new = edited(old, "# more", "m: int = 1")
    assert Deployments(tmp_path).carry(old, new, "Line()") == {"Line(n=None, m=1)"}


LINES = {
    "dataclass": "@dataclass\nclass Line:\n    n: int\n    # more",
    "attrs": "import attrs\n@attrs.define\nclass Line:\n    n: int\n    # more",
    "model": "class Line(BaseModel):\n    n: int\n    # more",
}
GIFT = "class Paper(Enum):\n    RED = 1\n@dataclass\nclass Gift:\n    paper: Paper\n    to: Any\n"
MADE = """[
    *(Line(n=n, gift=Gift(Paper.RED, {(n,): [{n}] * 2})) for n in range(9)),
    *[Line(n=9, gift=Gift(Paper.RED, defaultdict(list, a=[1])))] * 2,
    Line(n=10),
]"""


def roll_back_and_forth(root: Path, kind: str) -> None:
    site, old = Deployments(root), project("list[Line]", LINES[kind])
    new = project("list[Line]", GIFT + LINES[kind].replace("# more", "gift: Gift | None = None"))
    with site.running(new) as code:
        state = code.write("actor", code.value(MADE))
    for _ in range(2):
        with site.running(old) as code:
            state = code.kind.fit(state)
            assert not isinstance(state, str), state
            lines = code.read("actor", state)
            assert "gift" not in f"{lines} {getattr(lines[0], '__dict__', '')}"
            assert b"gift" not in code.write("result", lines)
            lines.reverse()
            lines.append(code.value("Line(n=11)"))
            state = code.write("actor", lines)
    with site.running(new) as code:
        lines = code.read("actor", state)
        assert lines == code.value(f"[Line(n=11), *{MADE}, Line(n=11)]")
        assert lines[10] is lines[11]
        assert lines[1].gift.to[0,][0] is lines[1].gift.to[0,][1]


@pytest.mark.parametrize("kind", LINES)
def test_old_code_keeps_an_added_field_of_a_nested_class(tmp_path: Path, kind: str) -> None:
    """The field follows its instance, and neither the old code nor its callers see it."""
    roll_back_and_forth(tmp_path, kind)


@pytest.mark.parametrize("place", ["box", "box.it[1]"])
@catches(rewritten(unknown_fields._LinkingReader._value, "number in self.links", "False"))
def test_a_kept_field_still_shares_its_value(tmp_path: Path, place: str) -> None:
    """It follows what old code does to the value, also through a second old text."""
    site, old = Deployments(tmp_path), project("list[Line]", LINES["dataclass"])
    more = "best: Any = None"
    edit = ("    async def", f"    {more}\n    async def") if place == "box" else ("# more", more)
    with site.running(new := edited(old, *edit)) as code:
        box = code.value("Box([Line(1), Line(2)])")
        eval(place).best = [box.it[0]]
        state = code.kind.state_of(box, {})
    for files in (old, edited(old, "n: int", "n: int | None")):
        with site.running(files) as code:
            state = code.kind.fit(state)
            live = LiveObject(code.kind, Aliases(code.kind.layout.catalog), state)
            live.it.it[0].n = 1000
            live.restore(state)
            live.it.it[0].n += 10
            state = live.save(state)
    with site.running(new) as code:
        box = code.kind.layout.load(code.kind.fit(state).base)[0]
        assert eval(place).best[0] is box.it[0]
        assert box.it[0].n == 21


def test_kept_fields_still_share_a_value_that_old_code_never_sees(tmp_path: Path) -> None:
    """Also if a text in between has only some of those fields."""
    site, old = Deployments(tmp_path), project("list[Line]", LINES["dataclass"])
    middle = edited(old, "# more", "tags: Any = None")
    with site.running(
        new := edited(middle, "    async def", "    a: Any = None\n    async def")
    ) as code:
        first = code.kind.state_of(code.value("Box([Line(1, a := [[]]), Line(2, a)], a)"), {})
    for texts in ([old], [old, edited(old, "n: int", "n: int | None")], [old, middle, old]):
        state = first
        for files in (*texts, new):
            with site.running(files) as code:
                state = code.kind.fit(state)
                box = code.kind.layout.load(state.base)[0]
        assert box.a == [[]]
        assert box.a is box.it[0].tags is box.it[1].tags


def test_without_that_the_field_is_reset(tmp_path: Path) -> None:
    """The mutant of that rule is caught."""
    must_fail(
        lambda patches: patches.put(unknown_fields._Stored, "attach", lambda *_, **__: None),
        lambda: roll_back_and_forth(tmp_path, "dataclass"),
    )


@pytest.mark.parametrize(
    ("edit", "word"),
    [
        (("@dataclass\nclass Line", "@dataclass(slots=True)\nclass Line"), "Line.m would be lost"),
        (("@dataclass\nclass Line", "@dataclass(frozen=True)\nclass Line"), "Line.m would be lost"),
        (("# more", "k: int = 0"), "Line.m would be lost"),
        (("    async def", "    m: int = 0\n    async def"), "has the field Line.m but not m"),
    ],
)
def test_a_nested_field_that_cannot_be_kept_is_refused(
    tmp_path: Path, edit: tuple[str, str], word: str
) -> None:
    """Its class has no room for it or is frozen, or it may have been renamed or moved."""
    old = project("Line", LINES["dataclass"])
    new, old = edited(old, "# more", "m: int = 0"), edited(old, *edit)
    assert_refused(Deployments(tmp_path).carry(new, old, "Line(1, 2)", roles=("actor",)), word)


def test_a_field_may_have_the_name_of_pydantics_configuration(tmp_path: Path) -> None:
    """It says nothing about a dataclass."""
    line = "@dataclass\nclass Line:\n    n: int\n    model_config: str | None = None"
    with Deployments(tmp_path).running(project("Line", line)) as code:
        state = code.write("actor", code.value("Line(1)"))
        assert code.read("actor", state).n == 1


def test_the_refusal_of_a_frozen_class_is_needed(tmp_path: Path) -> None:
    """Old code would change it by a copy, which lacks the kept field."""
    edit = ("@dataclass\nclass Line", "@dataclass(frozen=True)\nclass Line")
    test = test_a_nested_field_that_cannot_be_kept_is_refused
    mutant = rewritten(layout._is_frozen, '"frozen", False)', '"", False)')
    must_fail(mutant, lambda: test(tmp_path, edit, "Line.m would be lost"))
