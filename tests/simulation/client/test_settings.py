"""Settings are written with validation, and invalid data is never taken for the default."""

import asyncio
from dataclasses import dataclass, field, replace
from datetime import date

import pydantic
import pytest

import quorate
from quorate.client import typed_json
from quorate.client.decoding import Decoding, Reading
from quorate.client.typed_json import TypedJson
from support.mutants import catches, rewritten
from support.virtual_time import in_virtual_time


@dataclass(frozen=True)
class Access:
    banned: tuple[str, ...] = ()
    tries: int = 3


class Plan(pydantic.BaseModel):
    seats: int = pydantic.Field(1, gt=0, alias="seatCount")
    until: date | None = None
    key: pydantic.SecretStr | None = None


@dataclass
class Plans:
    by_name: dict[str, Plan] = field(default_factory=dict)


@catches(rewritten(Reading.served, "self.error is not None", "False"))
@in_virtual_time()
async def test_invalid_data_raises_without_an_earlier_valid_value(client):
    """Having served the default for a missing znode changes nothing."""
    early, late = (client.follow("/a", Access, default=Access()) for _ in range(2))
    assert await early.get() == await early.next() == Access()
    await client.create("/a", b'{"banned": ["a",]}')
    for call in (early.get, early.get, early.next, late.get, late.next):
        with pytest.raises(quorate.UnfitData, match=r"/a: version 0 is invalid.*trailing comma"):
            await call()
    with pytest.raises(quorate.TimedOut):
        await late.next(timeout_ms=1_000)
    await client.delete("/a")
    assert await early.next() == await late.get() == Access()


@in_virtual_time()
async def test_an_outage_does_not_turn_invalid_data_into_the_default(cluster, client):
    """The error stands, as a valid value would."""
    await client.create("/a", b"")
    setting = client.follow("/a", Access, default=Access())
    with pytest.raises(quorate.UnfitData):
        await setting.get()
    await client.set("/a", b"{")
    with cluster.cut(client):
        for _ in range(3):
            with pytest.raises(quorate.UnfitData):
                await setting.get()
            await asyncio.sleep(10)


@catches(rewritten(Decoding.after, "reading.error", "None"))
@in_virtual_time()
async def test_the_error_shows_while_the_last_valid_value_is_served(client):
    """It goes when the same valid data comes back."""
    setting = client.follow("/apps/a", Access)
    for _ in range(2):
        await setting.set(Access(("eve",)))
        assert (await setting.get(), setting.error) == (Access(("eve",)), None)
        await client.set("/apps/a", b'{"baned": []}')
        assert await setting.get() == Access(("eve",))
        assert "unknown key 'baned'" in str(setting.error)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Access, Access(tries="3")),
        (Access, Access(banned="eve")),
        (Access, None),
        (float | None, float("nan")),
        (Plan, Plan.model_construct(seats=0)),
        (Plan, Plan(key="hidden")),
    ],
)
@in_virtual_time()
async def test_a_value_that_readers_would_not_get_is_not_written(client, kind, value):
    """Neither by ``set`` nor by ``update``."""
    setting = client.follow("/a", kind)
    for write in (lambda: setting.set(value), lambda: setting.update(lambda _: value)):
        with pytest.raises(quorate.UnfitData, match="nothing was written"):
            await write()
    assert not await client.exists("/a")


@catches(rewritten(Decoding.changed, "deepcopy(self.missing.value)", "self.missing.value"))
@in_virtual_time()
async def test_concurrent_updates_all_count(ann, bob):
    """The first begins from a copy of the default, which the function may modify."""

    def adding(name):
        def change(plans):
            plans.by_name[name] = Plan(seatCount=2, until=date(2030, 1, 1))
            return plans

        return change

    default = Plans()
    settings = [client.follow("/a", Plans, default=default) for client in (ann, bob)] * 3
    written = await asyncio.gather(*(it.update(adding(str(n))) for n, it in enumerate(settings)))
    await ann.sync()
    assert await settings[0].get() in written
    assert (len((await settings[0].get()).by_name), default) == (6, Plans())


@pytest.mark.parametrize("data", [b"{", b'{"banned": [], "tries": 1, "added_later": 2}'])
@catches(rewritten(Decoding.changed, "json.decode(data, is_whole=True)", "self.missing.value"))
@in_virtual_time()
async def test_an_update_does_not_write_over_data_that_it_cannot_read(client, data):
    """A newer release's field would go back to its default."""
    await client.create("/a", data)
    with pytest.raises(quorate.UnfitData, match="cannot be updated"):
        await client.follow("/a", Access, default=Access()).update(lambda it: replace(it, tries=2))
    assert (await client.get("/a")).data == data


@catches(rewritten(typed_json._validate, "strict=True", "strict=False"))
@in_virtual_time()
async def test_a_pydantic_model_is_validated_strictly(client):
    """Its constraints and aliases apply, and no text becomes a number."""
    await client.follow("/a", Plan).set(Plan(seatCount=5))
    assert await client.follow("/a", Plan).get() == Plan(seatCount=5)
    for data in (b'{"seatCount": 0}', b'{"seatCount": "5"}', b'{"seats": 5}'):
        await client.set("/a", data)
        with pytest.raises(quorate.UnfitData, match="seatCount"):
            await client.follow("/a", Plan).get()
    with pytest.raises(quorate.UsageError, match="give follow a type"):
        await client.follow("/a", decode=Plan.model_validate_json).set(Plan())


class Derived(pydantic.BaseModel):
    host: str
    timeout: int = 5
    url: str = ""

    @pydantic.model_validator(mode="after")
    def derive(self):
        self.url = self.url or f"pg://{self.host}"
        return self


@catches(
    rewritten(
        typed_json._may_rename_keys, 'any(it.info.mode != "after" for it in validators)', "True"
    )
)
@in_virtual_time()
async def test_a_field_that_a_validator_fills_in_hides_no_misspelt_key(client):
    """The model has set as many fields as the data has keys."""
    await client.create("/db", b'{"host": "a", "timeuot": 60}')
    with pytest.raises(quorate.UnfitData, match="timeuot"):
        await client.follow("/db", Derived).get()


class Dated(pydantic.BaseModel):
    day: date = date(2030, 1, 1)
    tags: set[str] = {"a"}
    count: int = 1

    @pydantic.model_validator(mode="before")
    @classmethod
    def accept_old_keys(cls, data):
        return data


@in_virtual_time()
async def test_a_model_with_an_early_validator_reads_its_own_json(client):
    """Text is still no number."""
    await client.follow("/good", Dated).set(Dated())
    assert await client.follow("/good", Dated).get() == Dated()
    await client.create("/bad", b'{"day": "2030-01-01", "tags": [], "count": "4"}')
    with pytest.raises(quorate.UnfitData):
        await client.follow("/bad", Dated).get()


@catches(rewritten(TypedJson.encode, "self.decode(data)", "value"))
def test_a_writer_decodes_its_own_data():
    """The encoder alone takes a value of any type."""
    with pytest.raises(ValueError, match="tries"):
        TypedJson(Access).encode(Access(tries="3"))
