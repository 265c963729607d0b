"""An actor's state: what is saved, and what two texts of its class make of each other's."""

import asyncio
import enum
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal

import pydantic
import pytest
from msgspec import msgpack

import quorate
from quorate.actors.classes import ActorClass
from quorate.objects.interface import raised
from quorate.objects.values import Unfit


class Base:
    async def touch(self) -> None: ...


class Tier(enum.Enum):
    LOW = 1
    HIGH = 2


@dataclass
class Line:
    item: str = ""


@dataclass
class Coupon:
    code: str
    until: datetime


@dataclass
class Old(Base):
    lines: list[Line] = field(default_factory=list)
    total: int = 0


@dataclass
class New(Base):
    coupons: dict[str, Coupon] = field(default_factory=dict)
    lines: list[Line] = field(default_factory=list)
    total: int = 0
    tier: Tier = Tier.LOW
    seen: set[Decimal] = field(default_factory=set)


def saved(it, kept=None):
    return ActorClass(type(it)).state_of(it, kept or {})


def through(cls, state, change=lambda it: None):
    """Load a state with this class, change it, and save it: the object and the new state."""
    kind = ActorClass(cls)
    fitted = kind.fit(state)
    assert not isinstance(fitted, str), fitted
    it = kind.layout.load(fitted.base)[0]
    change(it)
    return it, kind.state_of(it, fitted.kept)


def rich():
    coupon = Coupon("A", datetime(2030, 1, 1, tzinfo=UTC))
    return New({"a": coupon}, [Line("pear")], 3, Tier.HIGH, {Decimal("1.10")})


def test_old_code_keeps_the_fields_of_new_code():
    """Also those with classes that it does not know, and through several of its saves."""
    _, state = through(Old, saved(rich()), lambda it: it.lines.append(Line("fig")))
    _, state = through(Old, state, lambda it: setattr(it, "total", 4))
    it, state = through(New, state)
    expected = rich()
    expected.lines.append(Line("fig"))
    expected.total = 4
    assert it == expected
    assert state.kept == {}


def test_a_third_text_takes_only_the_kept_fields_that_it_has():
    """The others stay kept, and what it changes is not overwritten by an older value."""

    @dataclass
    class Middle(Base):
        total: int = 0
        tier: Tier = Tier.LOW

    _, state = through(Old, saved(rich()))
    it, state = through(Middle, state, lambda it: setattr(it, "tier", Tier.LOW))
    assert sorted(state.kept) == ["coupons", "lines", "seen"]
    it, _ = through(New, state)
    assert (it.tier, it.lines, it.coupons) == (Tier.LOW, rich().lines, rich().coupons)


def test_a_dropped_field_is_not_kept():
    """Whether it is in the state, or was kept before."""

    @quorate.drops("coupons", "lines")
    @dataclass
    class Less(Base):
        total: int = 0

    for state in (saved(rich()), through(Old, saved(rich()))[1]):
        assert sorted(through(Less, state)[1].kept) == ["seen", "tier"]


def test_a_renamed_field_is_not_reset():
    """The class has a new field and lacks a stored one, and does not say that it drops that."""

    @dataclass
    class Renamed(Base):
        lines: list[Line] = field(default_factory=list)
        cents: int = 0

    @quorate.drops("total")
    @dataclass
    class Replaced(Renamed): ...

    assert "has the field total but not cents" in ActorClass(Renamed).fit(saved(Old(total=5)))
    assert through(Replaced, saved(Old(total=5)))[0].cents == 0


def test_a_field_is_kept_from_a_state_that_shares_values():
    """What is shared within the kept field, or among the others, is still shared afterwards."""
    it = rich()
    it.lines *= 2
    it.coupons["b"] = it.coupons["a"]
    back, _ = through(New, through(Old, saved(it))[1])
    assert back == it
    assert back.lines[0] is back.lines[1]
    assert back.coupons["a"] is back.coupons["b"]


@quorate.upgrades(Old)
@dataclass
class OldV2(Base):
    cents: int = 0
    lines: list[Line] = field(default_factory=list)

    @classmethod
    def upgrade(cls, old):
        return cls(100 * old.total, old.lines)


def test_an_upgrade_runs_once_and_older_code_refuses_its_result():
    """Fields that neither version knows stay kept."""
    it, state = through(OldV2, saved(rich()))
    assert (it.cents, state.version, sorted(state.kept)) == (300, 2, ["coupons", "seen", "tier"])
    assert through(OldV2, state)[0].cents == 300
    assert "has version 2" in ActorClass(Old).fit(state)


def test_an_upgrade_that_would_overwrite_a_kept_field_is_refused():
    """Its previous version does not have the field, so ``upgrade`` never saw the value."""

    @quorate.upgrades(Old)
    @dataclass
    class OldV2(Old):
        tier: Tier = Tier.LOW

    assert "has the field tier" in ActorClass(OldV2).fit(saved(rich()))


def test_an_upgrade_that_raises_says_so():
    """The stored state is not touched."""

    @quorate.version(2)
    @dataclass
    class Broken(Old):
        @classmethod
        def upgrade(cls, old):
            raise KeyError("total")

    assert "KeyError" in ActorClass(Broken).fit(saved(Old(total=1)))


@pytest.mark.parametrize("slots", [False, True])
def test_names_with_an_underscore_are_not_saved(slots):
    """Their annotations may be anything."""

    @dataclass(slots=slots)
    class Cached(Base):
        total: int = 0
        _task: asyncio.Task[None] | None = None
        _pool: "Undefined | None" = None  # noqa: F821
        _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    assert saved(Cached(1)) == saved(Cached(1, object())) != saved(Cached(2))


def test_what_would_not_come_back_is_refused():
    """A wrong type, an undeclared attribute, and a reference to the actor itself."""

    @dataclass
    class Loose(Base):
        total: int = 0
        other: object = None

    wrong, undeclared, circular = Loose("7"), Loose(), Loose()
    undeclared.totl, circular.other = 1, [circular]
    for it, reason in [(wrong, "total"), (undeclared, "not a field"), (circular, "actor itself")]:
        with pytest.raises(Unfit, match=reason):
            saved(it)


def test_a_class_that_cannot_be_an_actor_is_refused_with_the_remedy():
    """When the worker is made, not at the first call."""

    class Plain(Base):
        total: int = 0

    @dataclass
    class Needy(Base):
        total: int

    @dataclass
    class Blocking:
        def touch(self) -> None: ...

    @dataclass
    class Unversioned(Base):
        @classmethod
        def upgrade(cls, old): ...

    @dataclass
    class Sharing(Base):
        items = []  # noqa: RUF012

    for cls, remedy in [
        (Sharing, "no annotation"),
        (Plain, "put @dataclass"),
        (Needy, "every field a default"),
        (Blocking, "async def"),
        (Unversioned, "@quorate.upgrades"),
    ]:
        with pytest.raises(quorate.InvalidClass, match=remedy):
            ActorClass(cls)


@dataclass
class Parcel:
    grams: int = 7


@dataclass
class Depot:
    parcel: Parcel | None = None
    bonus: int = field(init=False, default=5)
    tier: Tier = field(init=False, default=Tier.LOW)
    unset: str = field(init=False, default=None)

    async def store(self, parcel: Parcel) -> None: ...


def test_a_default_that_only_the_class_holds_is_stored(monkeypatch):
    """That of a field without ``init``, or which an older caller has not sent."""
    kind = ActorClass(Depot)
    arguments = kind.methods[b"store"].take(msgpack.encode({"parcel": {}}))
    assert vars(arguments["parcel"]) == {"grams": 7}
    state = kind.state_of(Depot(**arguments), {})
    monkeypatch.setattr(Depot, "bonus", 50)
    monkeypatch.setattr(Depot, "tier", Tier.HIGH)
    loaded = ActorClass(Depot).layout.load(state.base)[0]
    assert (loaded.bonus, loaded.tier) == (5, Tier.LOW)


def test_an_error_of_pydantic_keeps_its_text():
    """It has no arguments, and cannot be built again."""
    with pytest.raises(pydantic.ValidationError) as caught:
        pydantic.TypeAdapter(int).validate_python("seven")
    method = ActorClass(Depot).methods[b"store"]
    with pytest.raises(quorate.Refused, match=r"ValidationError.*seven"):
        method.read(raised(caught.value, True, method))
