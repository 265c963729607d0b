"""``quorate actors`` on a real node."""

import asyncio
import json
from datetime import timedelta
from decimal import Decimal

import pytest
from click.testing import CliRunner

import quorate
from quorate.cli.main import cli
from quorate.client import CREATOR_ACL
from quorate.errors import QuorateError, UsageError
from quorate.lab.mutants.mutant import Patches
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor, partition_of
from quorate.protocol.actor_records import Letter, Record, Reminder, State
from support.till import Till

pytestmark = [pytest.mark.process, pytest.mark.anyio]

ANN = Actor("Till", partition_of("ann", 64), "ann")


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture
def run(quorate_server):
    async def run(*arguments):
        line = ["actors", *arguments, "--servers", quorate_server.hosts]
        result = await asyncio.to_thread(CliRunner().invoke, cli, line, catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return json.loads(result.stdout) if "--json" in arguments else result.stdout

    return run


@pytest.mark.parametrize(
    "groups", [pytest.param(n, marks=pytest.mark.quorate_server(groups=n)) for n in (1, 2)]
)
async def test_a_refused_message_is_listed_retried_and_dropped(quorate_actors, run, groups):
    """A retry runs it once, and its name is gone afterwards."""
    assert "no class" in await run("list")
    async with quorate_actors([Till], workers=2) as actors:
        till = actors.client.actor("ann", Till)
        await till.plan(3_600_000)
        for amount in (5, 500):
            await actors.client.send(till.take, amount)
        await actors.settle()
        assert (await run("list")).split()[-8:] == ["Till", "2", "64/64", *"10020"]
        first, second = (await run("failed", "Till", "--json"))["failed"]
        assert (first["key"], first["method"], first["arguments"]) == ("ann", "take", {"amount": 5})
        assert "Empty(5)" in first["reason"]

        await till.add(7)
        assert await run("retry", first["name"], first["name"]) == f"retried: {first['name']}\n"
        await actors.settle()
        with pytest.raises(QuorateError, match="nothing is called"):
            await run("drop", second["name"], first["name"])
        shown = await run("show", "Till", "ann", "--json")
        assert (shown["state"], shown["messages"]) == ({"cash": 2, "tags": ["planned"]}, [second])
        assert "every 3,600,000 ms" in await run("show", "Till", "ann")
        await run("drop", second["name"])
        assert "nothing is set aside" in await run("failed")


@pytest.mark.short
async def test_dropping_a_stuck_message_frees_those_behind_it(quorate_actors, run):
    """Its key, arguments and reason cannot act on the terminal."""
    async with quorate_actors([Till]) as actors:
        till = actors.client.actor("\x1b[2J\n\u202e", Till)
        await actors.client.send(till.jam, "\x9b\u202e", Decimal("1.5"))
        await actors.client.send(till.add, 1)
        with pytest.raises(AssertionError):
            await actors.settle()
        (stuck,) = (await run("failed", "--json"))["failed"]
        assert (stuck["state"], stuck["arguments"]["why"]) == ("stuck", "\x9b\u202e")
        table = await run("failed")
        assert [line.isprintable() for line in table.split("\n")] == [True] * 3
        with pytest.raises(UsageError, match="by itself"):
            await run("retry", stuck["name"])
        await run("drop", stuck["name"])
        await actors.settle()
        assert await till.get() == 1


async def test_an_actor_is_called_listed_shown_and_deleted(quorate_actors, run):
    """The command and a program share idempotency keys, and hostile text stays text."""
    odd = "b\x1b[2J\n"
    async with quorate_actors([Till]) as actors:
        assert await actors.client.actor("ann", Till, idempotency_key="k").add(5) == 5
        for words in (["5"], ["amount=5"]):
            assert (
                await run("call", "Till", "ann", "add", *words, "--idempotency-key", "k") == "5\n"
            )
        assert (await run("call", "Till", odd, "add", "-2", "--json"))["result"] == -2
        assert await run("call", "Till", "ann", "plan_adding", odd, "7") == ""
        assert await run("call", "Till", "ann", "get") == "5\n"
        for error, text, words in [
            (quorate.Refused, r"raised Empty\(6\)", ["take", "6"]),
            (quorate.CallFailed, "no command 'ad'", ["ad"]),
            (quorate.CallFailed, "do not fit", ["add", "five"]),
            (quorate.CallFailed, "`str`.*JSON's quotes", ["jam", "10115"]),
            (UsageError, "sent as 19.9. For a Decimal", ["add", "19.90"]),
            (UsageError, "sent as 1.1234567890123457", ["add", '{"a": [1.123456789012345678]}']),
            (UsageError, "sent as inf", ["add", "amount=1e99999999999999999999"]),
            (UsageError, "already used", ["add", "6", "--idempotency-key", "k"]),
            (UsageError, "no option", ["jam", "--idempotency_key", "k"]),
            (UsageError, "not the name", [".delete"]),
        ]:
            with pytest.raises(error, match=text):
                await run("call", "Till", "ann", *words)

        for word in ("19.9", "-5.0", "1e3", "1.10.2", '"19.90"'):
            with pytest.raises(quorate.Refused, match="OSError"):
                await run("call", "Till", "ann", "jam", "why", word)
        assert (await run("list", "--json"))["classes"][0]["idempotency_keys"] == 1

        assert await run("keys", "Till") == "ann\nb\\x1b[2J\\n\n"
        assert (await run("keys", "Till", "--prefix", "b", "--json"))["keys"] == [odd]
        first = await run("keys", "Till", "--limit", "1", "--json")
        assert (first["keys"], first["more"]) == (["ann"], 1)

        await actors.client.send(actors.client.actor("ann", Till, delay_ms=7_200_000).add, 1)
        shown = await run("show", "Till", "ann", "--json")
        reminder, (message,) = shown["reminders"][odd], shown["messages"]
        assert (reminder["method"], reminder["arguments"]) == ("add", {"amount": 7})
        assert (message["state"], message["due_ms"] - message["date_ms"]) == ("delayed", 7_200_000)
        assert all(map(str.isprintable, (await run("show", "Till", "ann")).split("\n")))

        assert "1 waiting" in await run("delete", "Till", "ann")
        with pytest.raises(QuorateError, match="no saved state"):
            await run("delete", "Till", "ann")
        assert (await run("keys", "Till", "--json"))["keys"] == [odd]
        await run("drop", message["name"])
        await actors.advance(timedelta(hours=3))
        assert await actors.client.actor("ann", Till, idempotency_key="k").add(5) == 5
        assert await actors.client.actor("ann", Till).get() == 0
    await run("delete", "Till", odd)
    assert await run("keys", "Till") == "ann\n"
    with pytest.raises(quorate.TimedOutBefore, match="start one"):
        await run("call", "Till", "ann", "get", "--timeout", "50ms")


async def test_the_fixture_runs_delayed_messages_and_ends_idempotency_keys(quorate_actors):
    """Each at its date."""
    async with quorate_actors([Till]) as actors:
        keyed = actors.client.actor("ann", Till, idempotency_key="k")
        await actors.client.send(actors.client.actor("ann", Till, delay_ms=7_200_000).add, 10)
        for hours, result, cash in ((1, 1, 1), (22, 1, 11), (2, 1, 11), (0, 12, 12)):
            assert await keyed.add(1) == result
            await actors.advance(timedelta(hours=hours))
            assert await keyed.get() == cash


async def test_a_retried_reminder_is_set_again_with_the_acl_of_the_actors(quorate_server, run):
    """The commands need the login too."""
    async with quorate.connect(quorate_server.hosts, auth=("ann", "pw")) as client:
        async with quorate.worker(client, [Till], acl=CREATOR_ACL):
            pass
        letter = Letter("id", b"count \x80", 1, "it ended workers", Reminder(1))
        await client.create(ANN.path("failed") + "-", records.encode(letter), sequential=True)
        with pytest.raises(quorate.NoAuth):
            await run("list")
        assert "(reminder)" in await run("failed", "--auth", "ann:pw")
        await run("retry", "--all", "--auth", "ann:pw")
        path = ANN.path("inbox") + "-0000000000"
        assert (await client.get_acl(path)).entries == (await client.get_acl("/actors")).entries
        assert records.decode((await client.get(path)).data, Letter).reason == ""
        async with quorate.worker(client, [Till]):
            while await client.actor("ann", Till).get() != 100:
                await client.sync()


async def test_foreign_and_garbled_znodes_break_no_listing(quorate_actors, quorate_server, run):
    """Nor do missing folders. What is garbled can be dropped, but not retried."""
    async with quorate_actors([Till]):
        pass
    async with quorate.connect(quorate_server.hosts) as client:
        odd = Letter("", b"\xff \xc1\xc1", 1 << 62, "?")
        state = State(b"\xc1", 0, 1, {"old": b"\x81\xa3old\x07", "bad": b""})
        for path, data in {
            "/actors/Other": b"text",
            "/actors/Till/workers/stranger": b"",
            "/actors/Till/0/failed/stranger": b"",
            "/actors/Till/0/alarms/5-stranger": b"",
            ANN.alarm(5): b"",
            ANN.path("state"): records.encode(Record(state, reminders={"x": Reminder(-1 << 62)})),
            ANN.path("failed") + "-0000000007": b"\xff",
            ANN.path("failed") + "-0000000008": records.encode(odd),
        }.items():
            await client.create(path, data)
        await client.delete("/actors/Till/1/inbox")
        (till,) = (await run("list", "--json"))["classes"]
        assert (till["workers"], len(till["unheld"]), till["late"]) == ({}, 64, 1)
        assert (await run("failed")).count("set aside") == 2
        assert "old (kept)" in await run("show", "Till", "ann")
        await client.set(ANN.path("state"), b"text")
        assert "record: it cannot be read" in await run("show", "Till", "ann")
        assert "defaults" in await run("show", "Till", "")
        garbled, other = (f"Till-{ANN.partition}-f{number}" for number in (7, 8))
        for arguments in (["retry", garbled], ["retry"], ["drop", "../x"]):
            with pytest.raises(UsageError):
                await run(*arguments)
        with pytest.raises(QuorateError, match="there is: Till"):
            await run("show", "Other", "a")
        assert await run("retry", "--all", "--json") == {"retried": [other], "garbled": [garbled]}
        await run("drop", garbled)
        unkeyed = records.encode(Letter("0123456789abcdef-7", b"add \x80", 1, "it ends workers"))
        await client.create(ANN.path("failed") + "-0000000009", unkeyed)
        with pytest.raises(UsageError, match="may have made it again"):
            await run("retry", call := f"Till-{ANN.partition}-f9")
        assert await run("retry", "--all", "--json") == {"retried": [], "calls": [call]}
        await run("drop", call)
        await client.create(ANN.path("failed") + "-0000000009", unkeyed)
        with Patches() as patches:  # the mutant, which makes that call a second time
            patches.put(records, "is_plain_call", lambda _: False)
            assert await run("retry", "--all", "--json") == {"retried": [call]}
