"""Values of replicated objects keep their meaning when a cluster switches to edited code."""

import asyncio

import pytest

from quorate.objects.classes import register
from quorate.objects.kept.importing import import_class
from quorate.objects.own_files import OwnFile
from support.edited_values import HEAD, edited
from support.shop import Stock
from support.virtual_time import in_virtual_time, until

APP = """
import payments, refunds
class Act(Enum):
    CHARGE = auto(); REFUND = auto()
class Stop(BaseModel):
    at: datetime
    url: pydantic.HttpUrl
@dataclass
class Book:
    rows: list = field(default_factory=list)
    def fill(self):
        self.rows += [payments.Created(), refunds.Created(), "x" * 600]
    def plan(self):
        self.rows.append(Stop(at="2027-01-04T10:00:00Z", url="https://example.org"))
    def read(self) -> list:
        return [self.rows[0].sign, self.rows[1].sign, list(self.rows[-1].model_dump())]
    def echo(self, act: Act) -> tuple[str, Act]:
        return act.name, Act.REFUND
"""
FILES = {
    "app": APP,
    "payments": "class Created:\n    sign = 1",
    "refunds": "class Created: # out\n    sign = -1",
}

KINDS = {}
with_runner = in_virtual_time(objects=(register(Stock),), find_class=lambda _, it: KINDS.get(it))


def offer(cluster, files, name="Book"):
    """As if the node had been started with this code; each text is imported as a kept copy."""
    own = [OwnFile(k, f"/{k}.py", (HEAD + it).encode(), False) for k, it in files.items()]
    kind = register(import_class(name, own, is_program=False))
    cluster.tree().host.classes[kind.name.encode()] = KINDS[kind.fingerprint] = kind
    return kind


async def switch(cluster, files, name="Book"):
    kind, active = offer(cluster, files, name), cluster.tree().state.classes
    await until(lambda: any(it.kind is kind for it in active.values()))
    return kind.cls


@pytest.mark.long
@with_runner
async def test_stored_classes_follow_their_names_and_models_their_fields(cluster, ann):
    """An edit that leaves a doubt is held back, until it follows the advice."""
    book = ann.object("/book", await switch(cluster, FILES))
    await book.fill()
    await book.plan()
    await switch(cluster, files := edited(FILES, "    at: d", "    floor: int = 0\n    at: d"))
    assert await book.read() == (expected := [1, -1, ["floor", "at", "url"]])
    offer(cluster, files := edited(files, "refunds", "credit"))
    advice, head = '@quorate.named("refunds:Created")', "class Created: # out"
    await until(lambda: advice in cluster.tree().host.waiting_for[b"Book"])
    assert await book.read() == expected
    files = edited(
        files, head, f"{advice}\n{head}", "class Book", '@quorate.named("Book")\nclass Log'
    )
    log = ann.object("/book", await switch(cluster, files, "Log"))
    assert await asyncio.gather(book.read(), log.read()) == [expected] * 2


@with_runner
async def test_an_old_caller_and_new_code_agree_on_members(cluster, ann):
    """A new member shifts the values of the others, and calls still mean the same names."""
    cls = await switch(cluster, FILES)
    await switch(cluster, edited(FILES, "CHARGE =", "RESERVE = auto(); CHARGE ="))
    act = cls.echo.__annotations__["act"]
    assert await ann.object("/book", cls).echo(act.CHARGE) == ("CHARGE", act.REFUND)
