"""After an edit, a value keeps its meaning or is refused by name, whatever its role."""

from __future__ import annotations

from pathlib import Path

import pytest

import quorate
from quorate.objects.interface import raised
from quorate.objects.raising import is_refusal
from support.edited_values import ROLES, Code, Deployments, assert_refused, edited, project


@pytest.fixture
def site(tmp_path: Path) -> Deployments:
    return Deployments(tmp_path)


PARTS = """
class Act(Enum):
    CHARGE = auto(); REFUND = auto()
    def __repr__(self): return self.name
class May(Flag):
    CHARGE = auto(); REFUND = auto()
    def __repr__(self): return self.name
class Move(NamedTuple):
    source: str; target: str
    def __repr__(self): return f"{self.source}>{self.target}"
@dataclass
class Note:
    text: str = ""
@dataclass
class Line:
    cents: int = 0
    note: Note | None = None
@dataclass
class Step:
    act: Act
    share: float = 0.0
"""
REORDER = (
    *("CHARGE = auto(); REFUND = auto()", "REFUND = auto(); CHARGE = auto()"),
    *("source: str; target: str", "target: str; source: str"),
)
CALLS = ("argument", "result")


@pytest.mark.parametrize(
    ("hint", "text", "expected", "roles"),
    [
        ("Act", "Act.REFUND", "REFUND", ROLES),
        ("May", "May.REFUND", "REFUND", ROLES),
        ("dict[Act, Move]", "{Act.REFUND: Move('a', 'b')}", "{REFUND: a>b}", ROLES),
        ("Literal[Act.CHARGE, Act.REFUND]", "Act.REFUND", "REFUND", ROLES),
        ("Any", "{Move('a', 'b'): {Act.REFUND}}", "{a>b: {REFUND}}", ROLES),
        ("Act", "2", "REFUND", CALLS),
        ("list[Move]", "(('a', 'b'),)", "[a>b]", CALLS),
        ("Step", "Step(Act.REFUND, 1)", "Step(act=REFUND, share=1.0)", CALLS),
        ("Step", "{'act': Act.REFUND}", "Step(act=REFUND, share=0.0)", CALLS),
        ("Step", "type('Mine', (Step,), {})(Act.REFUND)", "Step(act=REFUND, share=0.0)", CALLS),
    ],
)
def test_order_means_nothing(
    site: Deployments, hint: str, text: str, expected: str, roles: tuple[str, ...]
) -> None:
    """Also if the annotation converts the value."""
    old = project(hint, PARTS)
    assert site.carry(old, edited(old, *REORDER), text, roles=roles) == {expected}


@pytest.mark.parametrize(
    ("hint", "text", "edit", "word"),
    [
        ("Act", "Act.REFUND", ("REFUND", "CLOSE"), "Act.REFUND"),
        ("May", "May(3)", ("REFUND", "CLOSE"), "May.REFUND"),
        ("Move", "Move('a', 'b')", ("source", "origin"), "Move"),
        ("list[Line]", "[Line(5)]", ("cents", "price"), "cents"),
        ("Step", "Step(Act.REFUND, 0.5)", ("share", "part"), "share"),
        (
            "Line",
            "Line(5, Note())",
            ("cents: int = 0", "", '= ""', '= ""; cents: int = 0'),
            "cents",
        ),
    ],
)
def test_a_renamed_or_moved_part_is_refused(
    site: Deployments, hint: str, text: str, edit: tuple[str, ...], word: str
) -> None:
    """It never becomes a default, or the member that has its number."""
    old = project(hint, PARTS)
    assert_refused(site.carry(old, edited(old, *edit), text), word)


def test_a_dropped_member_that_cannot_be_left_out_is_named(site: Deployments) -> None:
    """It is the whole value, or all that tells two flags apart."""
    for hint, text, name in [("Act", "Act(2)", "Act"), ("set[May]", "{May(1), May(3)}", "May")]:
        old, head = project(hint, PARTS), f"class {name}"
        new = edited(old, "; REFUND = auto()", "", head, f'@quorate.drops("REFUND")\n{head}')
        assert_refused(site.carry(old, new, text, roles=CALLS), f"{name}.REFUND")


def test_an_alias_renames_a_member(site: Deployments) -> None:
    """As the refusal advises."""
    old = project("Act", PARTS)
    refusals = site.carry(old, edited(old, "REFUND", "CREDIT"), "Act.REFUND", roles=ROLES[:2])
    assert_refused(refusals, "as an alias", "resets each field")
    new = edited(old, "REFUND = auto()", "CREDIT = auto(); REFUND = CREDIT")
    assert site.carry(old, new, "Act.REFUND") == {"CREDIT"}


def test_an_unreadable_result_does_not_say_that_nothing_happened(site: Deployments) -> None:
    """The command has run, although its caller lacks the member."""
    with site.running(old := project("Act", PARTS)) as code:
        answer = code.write("result", code.value("Act.REFUND"))
    with (
        site.running(edited(old, "REFUND", "CLOSE")) as code,
        pytest.raises(quorate.OutcomeUnknown, match="has run"),
    ):
        code.read("result", answer)


def test_a_field_that_an_argument_lacks_is_stored_with_its_default(site: Deployments) -> None:
    """Otherwise it would follow a later change of that default."""
    new = project("Step", PARTS)
    old = edited(new, "share: float = 0.0", "")
    assert site.carry(old, new, "Step(Act.REFUND)", "vars(it)['share']") == {"0.0"}


def test_a_member_does_not_enter_another_enum_by_its_number(site: Deployments) -> None:
    """When an annotation changes."""
    text = PARTS + "class Other(Enum):\n    A = 1; B = 2"
    outcomes = site.carry(project("Act", text), project("Other", text), "Act(2)", roles=ROLES[:4])
    assert_refused(outcomes, "Act.REFUND")
    assert site.carry(project("Act", text), project("int", text), "Act(2)", roles=ROLES[:4]) == {
        "2"
    }


@pytest.mark.parametrize(("name", "text"), [("Act", "Act(2)"), ("Step", "Step(Act(2))")])
def test_a_renamed_class_needs_the_name_that_the_refusal_advises(
    site: Deployments, name: str, text: str
) -> None:
    """With it, old and new code understand each other. In a call the annotation suffices."""
    old = project(name, PARTS)
    new = edited(old, name, "New")
    advice = f'@quorate.named("{name}")'
    assert_refused(site.carry(old, new, text, roles=("actor", "object", "error")), advice)
    assert site.carry(old, new, text, "type(it).__name__", CALLS) == {"'New'"}
    named = edited(new, "class New", f"{advice}\nclass New")
    shown, new_text = "type(it).__name__", text.replace(name, "New")
    assert site.carry(old, named, text, shown) == {"'New'"}
    assert site.carry(new, named, new_text, shown) == {"'New'"}
    assert site.carry(named, old, new_text, shown) == {repr(name)}


EVENT = """
@dataclass
class Created: # {0}
    cents: int = 0
    def __repr__(self): return "{0}"
class State(Flag): # {0}
    OPEN = 1
    def __repr__(self): return "{0}"
class Bounced(quorate.Refused): ... # {0}
class Broken(Exception): ...
def first(): return Created(1)
"""
MODULES = {"payments": EVENT.format("in"), "refunds": EVENT.format("out"), "bills": EVENT}
BOTH = project("Any", "import payments, refunds", **MODULES)
ONE = edited(BOTH, "import payments, refunds", "import refunds")
SHARED = [
    ("refunds.Created()", "it"),
    ("refunds.State.OPEN", "it"),
    ("refunds.State(0)", "it"),
    ("defaultdict(refunds.Created)", "it[0]"),
    ("defaultdict(refunds.first)", "it[0]"),
]


@pytest.mark.sampled
@pytest.mark.parametrize(("text", "shown"), SHARED)
def test_classes_of_one_name_are_told_apart(site: Deployments, text: str, shown: str) -> None:
    """When the name becomes shared or unique, and when the order of the files changes."""
    swapped, moved = edited(BOTH, "payments", "sales"), edited(ONE, "refunds", "credit")
    for old, new in [(ONE, BOTH), (BOTH, ONE), (BOTH, swapped), (ONE, moved)]:
        assert site.carry(old, new, text, shown) == {"out"}
    for edit in [("refunds", "credit"), (", refunds", ""), (", refunds", ", bills")]:
        assert_refused(site.carry(BOTH, edited(BOTH, *edit), text, shown), 'named("refunds:')


def test_a_class_with_a_shared_name_moves_by_declaration_or_annotation(site: Deployments) -> None:
    """Either shows which one is meant."""
    head = "class Created: # out"
    new = edited(BOTH, "refunds", "credit", head, f'@quorate.named("refunds:Created")\n{head}')
    assert site.carry(BOTH, new, "refunds.Created()") == {"out"}
    assert site.carry(new, BOTH, "credit.Created()") == {"out"}
    old = project("refunds.State", "import payments, refunds", **MODULES)
    new = edited(old, "refunds", "credit")
    assert site.carry(old, new, "refunds.State.OPEN", roles=ROLES[:4]) == {"out"}


def test_a_class_with_a_declared_name_does_not_take_a_new_namesake(site: Deployments) -> None:
    """Although it also understands the name that it has in its source."""
    head = "class Created: # out"
    old, new = (edited(it, head, f'@quorate.named("Refund")\n{head}') for it in (ONE, BOTH))
    assert_refused(site.carry(new, old, "payments.Created()"), "payments:Created")


def test_versions_of_a_class_may_be_reordered_in_a_union(site: Deployments) -> None:
    """They share their name and their module."""
    text = "@dataclass\nclass Paid:\n    n: int\n@dataclass\nclass PaidV2:\n    n: int\n"
    old, new = (project(f"list[{hint}]", text) for hint in ("Paid | PaidV2", "PaidV2 | Paid"))
    assert site.carry(old, new, "[Paid(1), PaidV2(2)]") == {"[Paid(n=1), PaidV2(n=2)]"}


def test_an_upgrade_keeps_classes_and_members(site: Deployments) -> None:
    """Although its versions number them differently, and have been renamed."""
    text = "import payments, refunds\nclass Act(Enum):\n    A = 1; B = 2\n"
    old = project("list[payments.Created | refunds.Created | Act]", text, **MODULES)
    text = (
        text.replace("Act", "ActV1") + '@quorate.named("Act")\nclass Do(Enum):\n    B = 1; C = 2\n'
    )
    text += "@dataclass\nclass BoxV1:\n"
    text += "    it: list[payments.Created | refunds.Created | ActV1] | None = None"
    new = project("list[refunds.Created | payments.Created | Do]", text, **MODULES)
    new = edited(new, "class Box:", "@quorate.upgrades(BoxV1)\nclass Box:")
    kept = site.carry(old, new, "[refunds.Created(), Act.B]", roles=("actor",))
    assert kept == {"[out, <Do.B: 1>]"}
    assert_refused(site.carry(old, new, "[Act.A]", roles=("actor",)), "Act.A")


@pytest.mark.parametrize("name", ["Item", "ItemV1", "OldItem"])
def test_an_earlier_version_may_keep_its_classes_elsewhere(site: Deployments, name: str) -> None:
    """Although the present class has the stored name and module."""
    old = project("Item", item := "@dataclass\nclass Item:\n    euros: int\n")
    text = f"import past\n@dataclass\nclass Before:\n    it: past.{name} | None = None\n"
    text += "    note: Any = 0\n"
    new = project("Item", text + item.replace("euros", "cents"), past=item.replace("Item", name))
    upgrade = "    @classmethod\n    def upgrade(cls, old): return cls(Item(100 * old.it.euros))"
    new = edited(new, "class Box:", f"@quorate.upgrades(Before)\nclass Box:\n{upgrade}")
    assert site.carry(old, new, "Item(2)", roles=("actor",)) == {"Item(cents=200)"}


def test_a_kept_field_is_not_renamed_or_moved_in_silence(site: Deployments) -> None:
    """Also if code that lacks it has run in between."""
    without = project("Note", PARTS)
    old = edited(without, "    async def", "    tip: int = 0\n    async def")
    with site.running(old) as code:
        states = [code.kind.state_of(code.value("Box(Note(), 5)"), {})]
    with site.running(without) as code:
        states.append(code.kind.fit(states[0]))
    for new in (edited(old, "tip", "gift"), edited(without, '= ""', '= ""; tip: int = 0')):
        with site.running(new) as code:
            assert_refused({code.outcome("actor", it) for it in states}, "the field tip")


def caught(code: Code, answer: bytes) -> Exception:
    with pytest.raises(Exception, match="no") as found:
        code.method.read(answer)
    return found.value


@pytest.mark.parametrize(
    ("old", "edit", "expected"),
    [
        (BOTH, ("import payments,", "from payments import Bounced; import"), "refunds.Bounced"),
        (BOTH, (", refunds", ""), "quorate.Refused"),
        (BOTH, ("refunds", "credit"), "quorate.Refused"),
        (ONE, ("refunds", "credit"), "credit.Bounced"),
        (ONE, ("Bounced", "Denied"), "quorate.Refused"),
        (ONE, ("class Bounced", '@quorate.named("Bounced")\nclass Denied'), "refunds.Denied"),
    ],
)
def test_an_exception_is_its_own_class_or_a_stand_in(
    site: Deployments, old: dict[str, str], edit: tuple[str, ...], expected: str
) -> None:
    """Never another module's class of that name."""
    with site.running(old) as code:
        answer = raised(code.value("refunds.Bounced('no')"), True, code.method)
    with site.running(edited(old, *edit)) as code:
        code.value("__import__('bills')")  # has a class of that name too
        assert type(caught(code, answer)) is code.value(expected)


@pytest.mark.parametrize("name", ["Bounced", "Broken"])
def test_a_stand_in_is_passed_on_as_what_it_stands_for(site: Deployments, name: str) -> None:
    """It is a refusal only if that was one."""
    with site.running(BOTH) as code:
        answer = raised(code.value(f"refunds.{name}('no')"), True, code.method)
    with site.running(project("int", "")) as code:
        for _ in range(2):
            error = caught(code, answer)
            assert (type(error), is_refusal(error)) == (quorate.Refused, name == "Bounced")
            answer = raised(error, True, code.method)
    with site.running(BOTH) as code:
        error = caught(code, answer)
        assert type(error) is code.value(f"refunds.{name}")
        assert vars(error) == vars(type(error)("no"))
