"""``snapshot rewind`` and ``log find``, on the directories of simulated nodes."""

import asyncio
import shutil
import time
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from functools import partial
from types import SimpleNamespace

import pytest

from quorate import OPEN_ACL
from quorate.cli.importing.subtree import read_subtree
from quorate.cli.snapshot import files
from quorate.client.errors import QuorateError
from quorate.consensus.settings import EngineSettings
from quorate.errors import UsageError
from quorate.lab.simulation.model import host
from quorate.objects.classes import register
from quorate.service.monitoring.change_search import (
    LARGEST,
    NEWEST,
    PAUSE_MS,
    Findings,
    evident_mistake,
)
from quorate.storage.backup import read_backup
from support.rewinds import ARCHIVING, answer, invoke
from support.shop import Stock
from support.virtual_time import in_virtual_time


async def copy_of(node, directory, *, after_seconds=2.5):
    """Write a running node's files; by default once the log shows that all is committed."""
    await asyncio.sleep(after_seconds)
    disk = node.disk.clone()
    for name in disk.paths():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(disk.open(name).read(0, 1 << 30))
    return directory


def changes(data, path, *options):
    found = answer("log", "find", data, path, *options)["changes"]
    return [(it["change"], it["count"], it["path"], int(it["session"] or "0", 16)) for it in found]


def contents(directory):
    return {each: each.read_bytes() for each in directory.rglob("*") if each.is_file()}


@pytest.fixture(scope="module")
def accident(tmp_path_factory):
    """A recursive delete that only the archive still has, and a backup from before it."""
    made = SimpleNamespace(root=tmp_path_factory.mktemp("accident"))

    @in_virtual_time(nodes=3, replica={"snapshot_bytes_min": 8_000, "snapshot_factor": 0.1})
    async def story(cluster, ann, bob):
        await ann.create("/config")
        made.early = cluster.leader().replica.applied_index
        await bob.authenticate("digest", "bob:secret")
        for number in range(40):
            await ann.create(f"/config/{number}/leaf", bytes(500), make_parents=True)
        await asyncio.sleep(3)
        made.then, made.bob = (cluster.tree().zxid, len(cluster.tree().znodes)), bob.session.id
        await bob.delete("/config", recursive=True)
        for _ in range(40):
            await ann.set("/", bytes(1_000))
        await ann.set("/", b"after the last snapshot")
        await copy_of(cluster.leader(), made.root / "data", after_seconds=0)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(host, "SMALL_STORAGE", ARCHIVING)
        forgetful = partial(EngineSettings, log_keep_entries=5)
        patch.setattr("support.virtual_time.EngineSettings", forgetful)
        story()
    data = made.root / "data"
    invoke("snapshot", "rewind", "--log", data, "--until", made.early, "--to", made.root / "old")
    made.delete = answer("log", "find", data, "/config")["changes"][-1]
    return made


@pytest.fixture
def site(accident, tmp_path, monkeypatch):
    """The working directory has copies of ``data`` and of the backup ``old``."""
    shutil.copytree(accident.root, tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def rewind(until, backup="old", *, log="data", to="new"):
    return answer("snapshot", "rewind", *backup.split(), "--log", log, "--until", until, "--to", to)


def rewrite(site, **fields):
    """Make ``other``, the backup with another head."""
    with (site / "old").open("rb") as stream:
        head, chunks = read_backup(stream, "old")
        meta = replace(head.meta, epoch=fields.pop("epoch", head.meta.epoch))
        files.create(site / "other", replace(head, meta=meta, **fields), chunks)


@pytest.mark.parametrize("options", [(), ("--backup", "old")])
def test_the_printed_command_gives_the_tree_before_a_recursive_delete(accident, site, options):
    """The delete is one row, with its user and no password; the inputs stay as they were."""
    before = contents(site)
    assert changes("data", "/config", *options)[-1] == ("deleted", 81, "/config", accident.bob)
    assert "digest:bob" in accident.delete["identities"]
    invoke(*invoke("log", "find", "data", "/config", *options).stdout.splitlines()[-1].split()[1:])
    status = answer("snapshot", "status", "before.q")
    assert (status["zxid"], status["znodes"], status["freshness"]) == (*accident.then, "fresh")
    assert (site / "before.q").stat().st_mode & 0o777 == 0o600
    (site / "before.q").unlink()
    assert contents(site) == before


def test_a_date_is_local_unless_it_has_a_zone(accident, site):
    """The rewind stops before the first entry with a later date."""
    date = datetime.fromisoformat(accident.delete["first_at"]) - timedelta(milliseconds=1)
    east = date.astimezone(timezone(timedelta(hours=5)))
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("TZ", "EAST-5")
            time.tzset()
            named = f"{date.replace(tzinfo=None)} UTC"
            for number, until in enumerate([date, east, east.replace(tzinfo=None), named]):
                assert rewind(until, to=site / str(number))["index"] == accident.delete["until"]
    finally:
        time.tzset()
    assert rewind(accident.delete["first_at"])["index"] > accident.delete["until"]


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"until": 1}, "use an older backup"),
        ({"until": "1999-01-01"}, "use an older backup"),
        ({"until": "1999-01-01", "backup": ""}, "the cluster began after 199"),
        ({"until": "1960-01-01", "backup": ""}, "neither the index"),
        ({"until": "2999-01-01"}, r"nothing after entry (\d+) of .* --until \1 "),
        ({"until": 10**9}, "nothing after entry"),
        ({"until": 0}, "neither the index"),
        ({"until": "yesterday"}, "neither the index"),
        ({"to": "old"}, "old exists"),
        ({"to": "data/archive/new"}, "only read"),
        ({"log": "data/archive"}, "no data directory"),
        ({"backup": "data/identity.q"}, "not a quorate backup"),
    ],
)
def test_bad_input_is_refused_and_nothing_is_written(accident, site, given, message):
    """Each error says what is wrong."""
    before = contents(site)
    with pytest.raises(UsageError, match=message):
        rewind(**{"until": accident.delete["until"], **given})
    assert contents(site) == before


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"cluster_id": "ab" * 16}, "other is of cluster abab"),
        ({"epoch": 77}, "different histories"),
        ({"freshness": "stale"}, "never committed"),
    ],
)
def test_a_log_that_does_not_continue_the_backup_is_refused(accident, site, fields, message):
    """Cluster id and epoch must agree."""
    rewrite(site, **fields)
    with pytest.raises(UsageError, match=message):
        rewind(accident.delete["until"], "other")


@pytest.mark.parametrize(
    ("offset", "cause"),
    [(None, "is missing"), (20, "has a damaged header"), (900, "is damaged at")],
)
def test_a_gap_is_named_with_its_file(accident, site, offset, cause):
    """A rewind across it is refused; a search reports it, and goes on at the next snapshot."""
    file = site / "data" / "archive" / f"wal-{3:016}.q"
    data = bytearray(file.read_bytes())
    file.unlink()
    if offset:
        data[offset] ^= 1
        file.write_bytes(data)
    with pytest.raises(UsageError, match=rf"lacks the entries \d+ to \d+ .*{file.name} {cause}"):
        rewind(accident.delete["until"])
    assert not list(site.glob("*new*"))
    done = invoke("log", "find", "data", "/", "--backup", "old")
    assert (done.exit_code, file.name in done.stderr, " changed " in done.stdout) == (1, True, True)
    assert "--until N " in done.stdout
    assert file.name in invoke("log", "find", "data", "/").stderr


@pytest.mark.usefixtures("site")
def test_a_tail_that_may_be_uncommitted_is_stale():
    """Nothing in the log confirms its newest entry."""
    last = answer("log", "inspect", "data")["log"]["last_index"]
    assert rewind(last, "")["freshness"] == "stale"


def test_a_machine_s_directory_stands_for_its_only_node(accident, site):
    """If it has several, the error lists them."""
    shutil.copytree("data", "machine/group-1-node-4")
    assert rewind(accident.early, log="machine")["index"] == accident.early
    (site / "machine" / "group-2-node-5").mkdir()
    with pytest.raises(UsageError, match="group-1-node-4, machine/group-2-node-5"):
        changes("machine", "/")


def test_a_clock_from_before_the_rewind_cannot_restore(site):
    """Its fences could be below those that the cluster gave after the rewound point."""
    rewrite(site, rewound_at="2999-01-01T00:00:00+00:00")
    with pytest.raises(UsageError, match="Correct the clock"):
        invoke("snapshot", "restore", "other", "--data", "d", "--id", 1, "--cluster", "1=a:1")
    assert not (site / "d").exists()


@in_virtual_time(objects=(register(Stock),), reap_interval_ms=500)
async def test_a_search_lists_what_took_effect_and_nothing_else(cluster, ann, bob, tmp_path):
    """Refusals, a failed multi and a repeated write leave no row; expiry and reaping do."""
    a, b = ann.session.id, bob.session.id
    await ann.create("/a")
    await ann.create("/ab")
    with cluster.deafen(ann):
        repeated = asyncio.ensure_future(ann.create("/a/n-", sequential=True))
        await asyncio.sleep(0.2)
        cluster.disconnect(ann)
    child = str(await repeated)
    with pytest.raises(QuorateError):
        await bob.delete("/a")
    for second in ("/missing", "/ab"):
        with suppress(QuorateError):
            async with bob.transaction() as transaction:
                transaction.delete(child)
                transaction.delete(second)
    await ann.set_acl("/a", OPEN_ACL)
    await bob.create("/a/e", ephemeral=True)
    await bob.create("/a/ttl", ttl_ms=100)
    stock = ann.object("/stock", Stock)
    await stock.put("apple")
    await bob.object("/stock", Stock).put("apple")
    with suppress(Exception):
        await stock.take("pear")
    with cluster.cut(bob):
        data = await copy_of(cluster.leader(), tmp_path, after_seconds=40)
    classes = ("--objects", "support.shop:Stock")
    assert changes(data, "/a", *classes) == [
        ("created", 1, "/a", a),
        ("created", 1, child, a),
        ("deleted", 1, child, b),
        ("acl", 1, "/a", a),
        ("created", 2, "/a", b),
        ("reaped", 1, "/a/ttl", 0),
        ("expired", 1, "/a/e", b),
    ]
    assert changes(data, "/stock", *classes)[-1] == ("changed", 1, "/stock", b)


@in_virtual_time(groups=2)
async def test_each_group_shows_its_part_of_a_transaction(cluster, client, tmp_path):
    """A move is one row, and no delete."""
    await client.authenticate("digest", "ann:secret")
    for group in (1, 2):
        await client.place(f"/{group}", group=group)
        await client.create(f"/{group}/x")
        await client.create(f"/{group}/stays")
    async with client.transaction() as transaction:
        transaction.delete("/1/x")
        transaction.delete("/2/x")
    await client.move("/2", group=1)
    for group in (1, 2):
        data = await copy_of(cluster.leader(group), tmp_path / str(group))
        found = answer("log", "find", data, f"/{group}")["changes"]
        (delete,) = [each for each in found if each["change"] == "deleted"]
        assert (delete["path"], delete["count"]) == (f"/{group}/x", 1)
        assert "digest:ann" in delete["identities"]
    assert found[-1]["change"] == "moved"


@pytest.mark.parametrize("is_spread", [False, True])
@in_virtual_time(groups=2)
async def test_a_delete_begins_before_the_move_that_it_causes(cluster, client, tmp_path, is_spread):
    """So the rewound backup knows that another group had a part, although the delete stalls."""
    await client.create("/shop")
    await (client.spread("/shop/orders") if is_spread else client.place("/shop/orders", group=2))
    for number in range(20):
        await client.create(f"/shop/orders/{number}")
        if b"/shop/orders/%d" % number in cluster.tree(1).znodes:
            await client.delete(f"/shop/orders/{number}")
    await asyncio.sleep(3)
    deleting = asyncio.create_task(client.delete("/shop", recursive=True))
    while cluster.tree(1).state.group.shards.groups_within(b"/shop") != [1]:
        await asyncio.sleep(0.0002)
    with cluster.deafen(client):
        await asyncio.sleep(2.5)
    await deleting
    data = await copy_of(cluster.leader(1), tmp_path / "data")
    rows = answer("log", "find", data, "/shop")["changes"]
    rewind(
        [it for it in rows if it["change"] == "deleted"][-1]["until"],
        "",
        log=data,
        to=data / "../q",
    )
    assert read_subtree(tmp_path / "q", "/shop", lambda _: None).lacks == [2]
    assert "another group" in invoke("log", "find", data, "/shop/orders/1").stderr


@in_virtual_time(groups=2)
async def test_an_earlier_move_is_no_part_of_a_delete(cluster, client, tmp_path):
    """A rewind to before it would lack the writes that have followed."""
    await client.place("/shop", group=2)
    await client.create("/shop/a")
    await client.move("/shop", group=1)
    await client.create("/shop/b")
    await client.delete("/shop", recursive=True)
    data = await copy_of(cluster.leader(1), tmp_path / "data")
    until = answer("log", "find", data, "/shop")["changes"][-1]["until"]
    rewind(until, "", log=data, to=tmp_path / "q")
    items = read_subtree(tmp_path / "q", "/shop", lambda _: None).items
    assert items.keys() >= {"/shop/a", "/shop/b"}


@in_virtual_time()
async def test_the_advice_names_an_entry_only_if_one_row_can_be_meant(cluster, client, tmp_path):
    """Released locks are no deletes, and neither an old delete nor routine work is guessed at."""
    for path in ("/locks/db", "/set/db", "/set/old", "/queue/db", "/new/db"):
        await client.create(path, make_parents=True)
    await client.delete("/set/old")
    await client.set("/set/db", b"bad")
    for _ in range(5):
        await client.delete(await client.create("/queue/job"))
        async with client.lock("/locks/lock"):
            await client.set("/locks/db", b"good")
    await client.sync("/")
    zxid = cluster.tree().zxid
    for path in ("/locks", "/queue"):
        await client.delete(path, recursive=True)
    data = await copy_of(cluster.leader(), tmp_path / "data")
    before = answer("log", "find", data, "/locks")["changes"][-1]["until"]
    assert rewind(before, "", log=data, to=tmp_path / "new")["zxid"] == zxid
    assert changes(data, "/locks")[-2][:2] == ("released", 5)
    for path, until in (("/locks/", before), ("/set", "N"), ("/queue", "N")):
        assert f"--until {until} --to" in invoke("log", "find", data, path).stdout
    assert "rewind" not in invoke("log", "find", data, "/new").stdout


def test_a_delete_that_has_stalled_is_not_taken_for_its_last_row():
    """A rewind to that row would bring back only the znodes that were deleted last."""
    findings = Findings(b"/r")
    for index, path in enumerate((b"/r/a", b"/r"), 1):
        findings.add("deleted", path, 7, ())
        findings.end_entry(index, 2 * PAUSE_MS * index)
    rows = findings.finish()
    assert (len(rows), evident_mistake(rows)) == (2, None)


def test_routine_deletes_do_not_hide_a_large_one():
    """The rows are bounded, and the largest stay beside the newest."""
    findings = Findings(b"/")
    for index in range(1, 500):
        for number in range(100 if index == 7 else 1):
            findings.add("deleted", b"/%d" % number, index, ())
        findings.end_entry(index, 1_000 * index)
    kept = [each.first_index for each in findings.finish()]
    assert (len(kept), kept[0], kept[-1]) == (NEWEST + LARGEST, 7, 499)
