"""``quorate worker --check`` on real nodes."""

import asyncio
import json
import re
import signal
import socket
import subprocess
from dataclasses import dataclass
from enum import Enum

import pytest
from click.testing import CliRunner

import quorate
from process.actors.stage import stage, staged, staged_behaviour
from quorate.cli.actors import check as command
from quorate.cli.main import cli
from quorate.errors import UsageError
from quorate.protocol import actor_records as records
from quorate.protocol.actor_records import Letter, Record, Reminder
from support import ROOT, till
from support.groups import Groups
from support.harness import PATIENCE, environment, quorate_command
from support.ports import HOST, free_ports

pytestmark = pytest.mark.process

EDITED = "process.actors.edited_member:Member"


class Plan(Enum):
    FREE = "free"
    GOLD = "gold"


@dataclass
class Member:
    plan: Plan = Plan.FREE
    visits: int = 0

    async def __aenter__(self):
        stage().note("ran")

    @quorate.command
    async def choose(self, plan: Plan) -> None:
        stage().note("ran")
        self.plan, self.visits = plan, self.visits + 1
        if plan is Plan.GOLD:
            quorate.remind(self.bill, every_ms=3_600_000)

    @quorate.command
    async def bill(self) -> None:
        raise quorate.Refused


@dataclass
class Renamed(Member): ...


@dataclass
class Till(Member): ...


async def check(hosts, name, *options):
    line = [
        "worker",
        name if ":" in name else f"{__name__}:{name}",
        "--check",
        "--servers",
        hosts,
        *options,
    ]
    result = await asyncio.to_thread(CliRunner().invoke, cli, line, catch_exceptions=False)
    return result.exit_code, json.loads(result.stdout) if "--json" in options else result.stdout


async def fill(stage):
    worker, client = await stage.worker(Member), stage.client
    ann, bob = client.actor("ann", Member), client.actor("bob", Member)
    await ann.choose(Plan.GOLD)
    await bob.choose(Plan.FREE)
    await client.send(bob.bill)
    await stage.emptied(Member, "bob", "inbox")
    await worker.close()
    for plan in Plan:
        await client.send(bob.choose, plan)
    for key in ("ann", "bob"):
        await stage.emptied(Member, key, "lock")
    stage.notes.clear()


async def everything(client):
    await client.sync()
    paths = [
        it for it in await client.descendants("/actors") if not re.search("/lock|/workers", it)
    ]
    return {path: await client.get(path) for path in paths}


@staged_behaviour(short="plain-asyncio")
async def test_it_names_what_the_code_cannot_read_and_changes_nothing(stage):
    """A record, a reminder, a waiting message and one that was set aside; no method runs."""
    await fill(stage)
    await stage.move()
    before, bob = await everything(stage.client), await stage.place(Member, "bob")
    code, text = await check(stage.hosts, "Member")
    assert (code, text.splitlines()[1].split()) == (0, ["Member", "2", "1", "2", "1"])
    code, report = await check(stage.hosts, EDITED, "--json")
    assert (code, report["verdict"]) == (1, "unreadable")
    found = {(it["what"], it["name"]): it["reason"] for it in report["problems"]}
    assert "plan" in found.pop(("record", "Member('ann')")).lower()
    assert "gold" in found.pop(("waiting", f"Member-{bob.partition}-i2")).lower()
    assert found == {
        ("reminder", "Member('ann').bill"): "Member has no command 'bill'",
        ("set aside", f"Member-{bob.partition}-f0"): "Member has no command 'bill'",
    }
    assert (await everything(stage.client), stage.notes) == (before, {})


@staged
async def test_a_class_that_the_cluster_does_not_know_is_not_fine(stage):
    """It may be a mistyped chroot, which is not created, or a rename."""
    code, text = await check(stage.hosts, "Member")
    assert (code, await stage.client.exists("/")) == (4, None)
    assert "no class Member" in text and "chroot" in text
    await fill(stage)
    code, text = await check(stage.hosts, "Renamed")
    assert code == 4 and '@quorate.named("Member")' in text
    code, report = await check(stage.hosts, "Member,Renamed", "--json")
    assert (code, [it["is_known"] for it in report["classes"]]) == (4, [True, False])


@staged
async def test_a_worker_that_would_be_refused_is_predicted(stage, monkeypatch):
    """With its own words: for another class under a name in use, and for a plain rename."""
    await fill(stage)
    await (await stage.worker(Till)).close()
    before = await everything(stage.client)
    monkeypatch.delitem(globals(), "Member")
    for cls in (till.Till, Renamed):
        code, report = await check(stage.hosts, f"{cls.__module__}:{cls.__name__}", "--json")
        assert (code, await everything(stage.client)) == (1, before)
        with pytest.raises(quorate.InvalidClass) as refusal:
            await stage.worker(cls)
        assert [it["reason"] for it in report["problems"]] == [str(refusal.value)]


@pytest.mark.parametrize("depth", [3, 5, 6], ids=["class", "folder", "record"])
@staged
async def test_what_it_may_not_read_is_not_fine(stage, depth):
    """With the login it is."""
    await fill(stage)
    path = "/".join((await stage.place(Member, "ann")).path("state").split("/")[:depth])
    await stage.client.set_acl(path, [quorate.AclEntry.digest("ann", "pw")])
    code, report = await check(stage.hosts, "Member", "--json")
    assert (code, report["verdict"]) == (3, "incomplete")
    assert [(it["what"], it["path"]) for it in report["problems"]] == [("unchecked", path)]
    assert (await check(stage.hosts, "Member", "--auth", "ann:pw"))[0] == 0


def test_a_group_that_is_down_is_not_fine(tmp_path):
    """The report says that it is incomplete."""

    async def scenario(groups):
        async with quorate.connect(groups.servers) as client, quorate.worker(client, [Member]):
            assert {await client.group_of(f"/actors/Member/{n}") for n in range(64)} == {1, 2}
        groups[2].nodes[1].kill()
        return await check(f"quorate://{groups[1].servers}?request_timeout_ms=3000", "Member")

    with Groups(tmp_path, 2) as groups:
        groups.start()
        code, text = asyncio.run(asyncio.wait_for(scenario(groups), PATIENCE))
    assert (code, text.splitlines()[-1]) == (3, "the check is incomplete")


@staged
async def test_garbled_data_and_impossible_schedules_are_named(stage):
    """Znodes with foreign names are skipped, as workers skip them."""
    await fill(stage)
    client, ann, bob = stage.client, *[await stage.place(Member, it) for it in ("ann", "bob")]
    reminder = Reminder(1, cron="0 0 * * *", zone="Mars/Olympus")
    await client.set(ann.path("state"), records.encode(Record(reminders={"bill": reminder})))
    await client.set(bob.path("state"), b"garbage")
    await client.create(bob.path("inbox") + "-", b"garbage", sequential=True)
    for folder in ("state", "inbox"):
        await client.create(bob.path(folder).replace("kbob", "foreign"), b"garbage")
    problems = (await check(stage.hosts, "Member", "--json"))[1]["problems"]
    record, reminder, waiting = (it["reason"] for it in sorted(problems, key=lambda it: it["what"]))
    assert "other data" in record and "Mars/Olympus" in reminder and "other data" in waiting


@staged
async def test_the_table_is_bounded_and_json_is_complete(stage):
    """Problems of one reason share a row, and so do those beyond the last row."""
    await fill(stage)
    path = (await stage.place(Member, "ann")).path("inbox") + "-"
    async with stage.client.transaction() as transaction:
        for number in [0] * 99 + list(range(command.REASONS_MAX + 20)):
            data = records.encode(Letter("id", b"gone%d \x80" % number, 1))
            transaction.create(path, data, sequential=True)
    rows = [it for it in (await check(stage.hosts, "Member"))[1].splitlines() if "Member-" in it]
    assert [it.split()[1] for it in rows] == ["100", "20", *["1"] * (command.REASONS_MAX - 1)]
    assert rows[0].count("Member-") == command.NAMES_MAX and rows[1].endswith("other reasons")
    problems = (await check(stage.hosts, "Member", "--json"))[1]["problems"]
    assert len({it["name"] for it in problems}) == command.REASONS_MAX + 119


@staged
async def test_what_a_worker_refuses_at_its_start_is_a_usage_error(stage):
    """So is ``--json`` alone."""
    with pytest.raises(UsageError, match="only one of each name"):
        await check(stage.hosts, f"{__name__}:Member,{EDITED}")
    line = ["worker", f"{__name__}:Member", "--json", "--servers", stage.hosts]
    assert "needs --check" in str(CliRunner().invoke(cli, line).exception)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_an_interrupted_check_does_not_pass(number, request):
    """A worker exits with 0 at these signals, which would let a deployment go on."""
    # A job in the background of a shell ignores SIGINT, and so would its children.
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, before))
    with socket.create_server((HOST, *free_ports(1))) as silent:
        silent.settimeout(PATIENCE)
        line = [f"{ROOT}/tests/support/till.py:Till", "--check"]
        line += ["--servers", f"{HOST}:{silent.getsockname()[1]}"]
        with subprocess.Popen(quorate_command("worker", *line), env=environment()) as process:
            with silent.accept()[0]:
                process.send_signal(number)
            assert process.wait(PATIENCE) in (-number, 128 + number)
