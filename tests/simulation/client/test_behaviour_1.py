"""A class that is stored with behaviour 1 never changes its answers in silence."""

import asyncio

import msgspec
import pytest

import quorate
from simulation.client.test_edited_values import switch, with_runner
from support.virtual_time import until

STEP = r"@quorate\.behaviour\(2\)"
TILL = """
import attrs, decimal, typing
class Base:
    def __post_init__(self): pass
@dataclass
class Line:
    def __post_init__(self): pass
@attrs.define
class Price:
    cents: int = attrs.field(default=0, validator=attrs.validators.ge(0))
class Row(typing.NamedTuple):
    line: Line
@quorate.behaviour(2)
@dataclass
class Till:
    cents: int = 0
    # more
    @quorate.command
    def add(self, cents: int) -> int:
        self.cents += cents
        return self.cents
    @quorate.command
    def take(self, cents: int) -> None:
        if cents > self.cents:
            raise quorate.NotYet
    @quorate.query
    def total(self) -> int:
        return self.cents
"""
CHECKS = {
    "Till.__post_init__": ("# more", "def __post_init__(self): pass"),
    "Till.__post_init__ ": ("class Till:", "class Till(Base):"),
    "Line.__post_init__": ("# more", "rows: dict[str, list[Row]] | None = None"),
    "validator of Price.cents": ("# more", "price: Price | None = None"),
}


def declaring(number: int | None, text: str = TILL) -> dict[str, str]:
    line = "" if number is None else f"@quorate.behaviour({number})\n"
    return {"app": text.replace("@quorate.behaviour(2)\n", line)}


def warnings(cluster) -> list[str]:
    reports = cluster.tree().host.reports
    return [fields["advice"] for event, fields in reports if event == "class_behaviour"]


@pytest.mark.sampled
@pytest.mark.parametrize("check", CHECKS)
@with_runner
async def test_a_class_that_checked_its_state_is_read_only_until_it_declares_2(cluster, ann, check):
    """Commands, parked calls and set fail with the step, also after an edit without a number."""
    text = TILL.replace(*CHECKS[check])
    till = ann.object("/till", await switch(cluster, declaring(2, text), "Till"))
    await till.add(5)
    parked = asyncio.create_task(till.take(9))
    await asyncio.sleep(0.1)
    for number in (1, None):
        await switch(cluster, declaring(number, text), "Till")
        with pytest.raises(quorate.CallFailed, match=f"{check.strip()} would not .*{STEP}"):
            await till.add(1)
        with pytest.raises(quorate.UnfitData):
            await ann.set("/till", msgspec.msgpack.encode({"cents": 7}))
        assert await till.total() == 5
        assert msgspec.msgpack.decode((await ann.get("/till")).data)["cents"] == 5
    with pytest.raises(quorate.CallFailed, match=STEP):
        await parked
    await switch(cluster, declaring(2, text), "Till")
    assert await till.add(1) == 6


@with_runner
async def test_a_class_whose_module_sets_a_context_also_refuses_queries(cluster, ann):
    """They would compute other digits."""
    text = TILL + "if False: decimal.getcontext().prec = 5"
    till = ann.object("/till", await switch(cluster, declaring(1, text), "Till"))
    for method, arguments in ((till.add, [1]), (till.total, [])):
        with pytest.raises(quorate.CallFailed, match=f"app uses getcontext.*{STEP}"):
            await method(*arguments)
    assert await ann.exists("/till") is None


@with_runner
async def test_another_class_runs_and_is_named_once(cluster, ann):
    """Its file may have checks that its state does not use."""
    till = ann.object("/till", await switch(cluster, declaring(1), "Till"))
    assert await till.add(1) == 1
    await until(lambda: warnings(cluster))
    await asyncio.sleep(3)
    (advice,) = warnings(cluster)
    assert advice.startswith("Till has behaviour 1")
    assert "@quorate.behaviour(2)" in advice
    assert cluster.tree().state.classes[b"Till"].behaviour == 1


DOCUMENT = """
import enum
class Phase(enum.StrEnum):
    NEW = "new"
    PAID = "paid"
@quorate.behaviour(2)
@dataclass
class Till:
    lines: list[str] = field(default_factory=list)
    saved: list[list[str]] = field(default_factory=list)
    phase: Phase = Phase.NEW
    @quorate.command
    def write(self, line: str) -> int:
        self.lines.append(line)
        return len(self.lines) + len(self.saved)
    @quorate.command
    def share(self) -> None:
        self.saved.append(self.lines)
    @quorate.command
    def mistype(self) -> None:
        self.phase = "paid"
"""


@pytest.mark.sampled
@pytest.mark.parametrize("size", [1, 2_000])
@pytest.mark.parametrize("command", ["share", "mistype"])
@with_runner
async def test_a_command_fails_if_behaviour_1_would_have_altered_its_state(
    cluster, ann, command, size
):
    """That made a copy of the list and a member of the text, so later answers would differ."""
    till = ann.object("/till", await switch(cluster, declaring(1, DOCUMENT), "Till"))
    assert [await till.write("x" * size) for _ in range(2)] == [1, 2]
    with pytest.raises(quorate.CallFailed, match=f"{STEP}.*nothing changed"):
        await getattr(till, command)()
    assert await till.write("x") == 3
    await switch(cluster, declaring(2, DOCUMENT), "Till")
    await getattr(till, command)()
