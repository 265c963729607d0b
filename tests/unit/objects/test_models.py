"""pydantic's models are values like dataclasses."""

from pathlib import Path

import pytest

import quorate
from quorate.objects import codec
from quorate.objects.values import Unfit
from support.edited_values import ROLES, Deployments, assert_refused, edited, project

pytestmark = pytest.mark.sampled

MODELS = """
T = TypeVar("T")
class Stop(BaseModel):
    street: str = Field("", alias="Street")
    at: datetime | None = None
    _visits: int = 0
    # more
class Open(BaseModel, extra="allow"):
    n: int = 0
    # more
class Key(BaseModel, frozen=True):
    n: int
class Page(BaseModel, Generic[T]):
    items: list[T]
class Stops(pydantic.RootModel[list[Stop]]): ...
class Link(BaseModel):
    urls: list[pydantic.HttpUrl]
    status: http.HTTPStatus = http.HTTPStatus.OK
    next: Optional["Later"] = None
class Later(BaseModel):
    word: Any = None
class Cents(BaseModel):
    n: Annotated[int, pydantic.AfterValidator(lambda n: 100 * n)]
@pydantic.dataclasses.dataclass
class Parcel:
    grams: int = Field(default=1, gt=0)
    # more
def visited(stop):
    stop._visits += 1
    return stop
"""
MORE = "tags: list[str] = Field(default_factory=list); floor: int = 3"


@pytest.mark.parametrize(
    ("hint", "text"),
    [
        ("Stop", "visited(Stop(Street='Elm', at='2027-01-04T10:00:00+05:30'))"),
        ("datetime", "Stop(at='2027-01-04T10:00:00Z').at"),
        ("Open", "Open(color='red')"),
        ("dict[Key, set[Key]]", "{Key(n=1): {Key(n=2), Key(n=3)}}"),
        ("Page[Stop]", "Page[Stop](items=[{'Street': 'Elm'}])"),
        ("Page[int]", "Page(items=[1])"),
        ("Stops", "Stops([Stop()])"),
        ("Link", "Link(urls=['https://example.org/a'] * 9, next={})"),
        ("Cents", "Cents(n=2)"),
        ("Parcel", "Parcel(5)"),
    ],
)
def test_a_model_arrives_as_this_code_would_have_made_it(
    tmp_path: Path, hint: str, text: str
) -> None:
    """With the same code, and after fields were added. No validator runs twice."""
    site, old = Deployments(tmp_path), project(hint, MODELS)
    given = "getattr({}, 'model_fields_set', None)".format
    shown = f"(it, {given('it')}) == ({text}, {given(text)}) or it"
    for new in (old, edited(old, "# more", MORE)):
        assert site.carry(old, new, text, shown) == {"True"}


@pytest.mark.parametrize(
    ("hint", "text", "edit", "word"),
    [
        ("Stop", "Stop(Street='Elm')", ("street", "address"), "street"),
        ("Open", "Open(n=1)", ("n: int = 0", "m: int = 0"), "Open.n"),
        ("Stop", "Stop()", ("at: datetime", "floor: int; at: datetime"), "floor"),
    ],
)
def test_a_renamed_or_required_field_is_refused(
    tmp_path: Path, hint: str, text: str, edit: tuple[str, ...], word: str
) -> None:
    """By its name."""
    old = project(hint, MODELS)
    assert_refused(Deployments(tmp_path).carry(old, edited(old, *edit), text), word)


def test_a_dataclass_becomes_a_model_and_back(tmp_path: Path) -> None:
    """Fields keep their values, and ``drops`` gives one up."""
    site, old = Deployments(tmp_path), project("A", "@dataclass\nclass A:\n    n: int; m: int")
    new = project("A", "class A(BaseModel):\n    n: int; m: int")
    less = project("A", "@quorate.drops('m')\nclass A(BaseModel):\n    n: int")
    for one, other in ((old, new), (new, old), (old, less), (new, less)):
        expected = "A(n=1)" if other is less else "A(n=1, m=2)"
        assert site.carry(one, other, "A(n=1, m=2)") == {expected}


def test_a_secret_is_refused_and_json_is_validated(tmp_path: Path) -> None:
    """The shell has no classes."""
    with Deployments(tmp_path).running(project("Stop | Later", MODELS)) as code:
        for role in ROLES[:4]:
            with pytest.raises((Unfit, quorate.UsageError), match=r"word .* as clear text"):
                code.write(role, code.value("Later(word=pydantic.SecretStr('x'))"))
        for given, made in [
            ({"street": "Elm"}, "Stop(Street='Elm')"),
            ({"word": None}, "Later(word=None)"),
        ]:
            assert code.read("argument", codec.encode([given])) == code.value(made)
        assert_refused({code.outcome("argument", codec.encode([{"at": "soon"}]))}, "not valid")
