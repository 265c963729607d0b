"""Transactions that read, ``if_unchanged``, and the calls for groups, on a single cluster."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import quorate
from support.harness import SteadyCluster
from support.services import Ensemble, needs_zookeeper

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with SteadyCluster(tmp_path_factory.mktemp("transact"), 1) as cluster:
        cluster.start()
        yield cluster.servers


@pytest.fixture
def hosts(servers, request):
    return f"{servers}/{request.node.name}"


@pytest.fixture
def client(hosts):
    with quorate.connect_sync(hosts) as blocking:
        blocking.create("/a", b"1", make_parents=True)
        yield blocking


def recreate(client, path, data=b"1"):
    client.delete(path, recursive=True)
    return client.create(path, data)


# ---- if_unchanged --------------------------------------------------------------------------------


@pytest.mark.short
def test_a_recreated_znode_does_not_satisfy_a_condition(client):
    """It has the same version and data, and yet no write with ``if_unchanged`` touches it."""
    old = client.get("/a")
    new = recreate(client, "/a")
    client.create("/a/child")
    with pytest.raises(quorate.BadVersion, match=r"^set /a: it was changed") as refused:
        client.set("/a", b"2", if_unchanged=old)
    assert refused.value.part is None
    with pytest.raises(quorate.BadVersion, match=r"^delete /a: "):
        client.delete("/a", if_unchanged=old.stat, recursive=True)
    assert client.children("/a") == ["child"]
    stat = client.set("/a", b"2", if_unchanged=new.stat)
    with pytest.raises(quorate.NotEmpty, match=r"^delete /a: "):
        client.delete("/a", if_unchanged=stat)
    client.delete("/a", if_unchanged=stat, recursive=True)
    with pytest.raises(quorate.NoNode):
        client.set("/a", b"3", if_unchanged=stat)
    client.delete("/a", if_unchanged=stat, missing_ok=True)


def test_a_recursive_delete_spares_the_children_of_a_later_znode(client, monkeypatch):
    """The znode is replaced after the first attempt has found it unchanged."""
    old, descendants = client.get("/a"), client.descendants
    client.create("/a/child")

    def listed_late(path, **options):
        monkeypatch.undo()
        recreate(client, "/a")
        client.create("/a/child")
        return descendants(path, **options)

    monkeypatch.setattr(client, "descendants", listed_late)
    with pytest.raises(quorate.BadVersion):
        client.delete("/a", if_unchanged=old, recursive=True)
    assert client.children("/a") == ["child"]


@pytest.mark.parametrize("name", ["set", "delete", "check"])
def test_a_failed_condition_has_the_number_of_its_part(client, name):
    """The guard, the reads and other conditions are not counted."""
    old, other = client.get("/a"), client.create("/b")
    recreate(client, "/a")
    with client.lock("/lock") as hold:
        change = client.transaction(under=hold)
        change.get("/b")
        change.set("/b", b"2", if_unchanged=other.stat)
        getattr(change, name)("/a", *[b"2"] * (name == "set"), if_unchanged=old)
        with pytest.raises(quorate.BadVersion, match=f"^part 1, {name} /a: ") as refused:
            change.commit()
    assert refused.value.part == 1
    assert client.get("/b").data == b""


def test_update_does_not_overwrite_a_recreated_znode(client):
    """Its function is called again with the new data."""

    def change(old):
        if old == b"1":
            recreate(client, "/a", b"new")
        return old + b"!"

    assert client.update("/a", change).data == b"new!"


@pytest.fixture(params=["level 1", pytest.param("zookeeper", marks=needs_zookeeper)])
def older(request, tmp_path):
    if request.param == "zookeeper":
        with Ensemble("zookeeper", tmp_path, 1) as ensemble:
            yield ensemble.hosts
    else:
        with SteadyCluster(tmp_path, 1, ["--feature-level-max", "1"]) as cluster:
            cluster.start()
            yield cluster.servers


def test_an_older_service_refuses_conditions_and_update_uses_versions(older, monkeypatch):
    """The connection stays, also for a first call, and ``update`` tries a condition only once."""
    with quorate.connect_sync(older) as client:
        stat = client.create("/a", b"1").stat
        with pytest.raises(quorate.Unsupported, match="feature level 2"):
            client.set("/a", b"2", if_unchanged=stat)
    lazy = quorate.connect_sync(older, lazy=True, exactly_once=False)
    try:
        with pytest.raises(quorate.Unsupported, match="feature level 2"):
            lazy.delete("/a", if_unchanged=stat)
        states, conditions, plain_set = lazy.states(), [], lazy.set
        with pytest.raises(quorate.Unsupported):
            lazy.transact(lambda change: change.get("/a"))
        with pytest.raises(quorate.Unsupported, match=r"snapshot.*level 2"), lazy.snapshot():
            pass

        def noted_set(*arguments, **options):
            conditions.append("if_unchanged" in options)
            return plain_set(*arguments, **options)

        monkeypatch.setattr(lazy, "set", noted_set)
        assert [lazy.counter("/a").add() for _ in range(3)] == [2, 3, 4]
        assert conditions == [True, False, False, False]
    finally:
        lazy.close()
    assert list(states) == [quorate.State.CONNECTED, quorate.State.CLOSED]


def test_a_condition_that_waits_for_the_session_is_refused_by_an_older_service(older):
    """The calls behind it go on."""

    async def calls():
        async with quorate.connect(older, wait=False) as client:
            stat = quorate.Stat(*[0] * len(quorate.Stat._fields))
            made = client.set("/", b"", if_unchanged=stat), client.exists("/missing")
            return await asyncio.gather(*made, return_exceptions=True)

    refusal, later = asyncio.run(calls())
    assert (type(refusal), later) == (quorate.Unsupported, None)


def test_a_condition_keeps_its_place_among_calls_that_wait_for_the_session(client, hosts):
    """Later calls do not overtake it."""
    seen = client.get("/a")

    async def calls():
        async with quorate.connect(hosts, wait=False) as own:
            made = own.set("/a", b"2", if_unchanged=seen), own.get("/a"), own.set("/a", b"3")
            return await asyncio.gather(*made)

    assert asyncio.run(calls())[1].data == b"2"


def test_update_takes_data_that_fits_only_without_the_condition(hosts, client):
    """It fits a plain ``set``, so programs may rely on it."""
    data = bytes(client.request_bytes_max - len(hosts.partition("/")[2]) - 50)
    assert client.update("/a", lambda _: data).version == 1


# ---- transact ------------------------------------------------------------------------------------


@pytest.mark.short
def test_transfers_of_both_clients_keep_the_sum(client, hosts):
    """Tasks and threads move money between the same accounts, and no transfer is lost."""
    client.create("/b", b"0")

    async def pay(change):
        a, b = await asyncio.gather(change.get("/a"), change.get("/b"))
        change.set("/a", b"%d" % (int(a.data) - 1))
        change.set("/b", b"%d" % (int(b.data) + 1))
        return int(b.data)

    def pay_blocking(change):
        change.set("/a", b"%d" % (int(change.get("/a").data) - 1))
        change.set("/b", b"%d" % ((before := int(change.get("/b").data)) + 1))
        return before

    async def tasks():
        async with quorate.connect(hosts, wait=False) as own:
            return await asyncio.gather(*(own.transact(pay) for _ in range(10)))

    with ThreadPoolExecutor(4) as pool:
        threads = pool.map(client.transact, [pay_blocking] * 10)
        assert sorted([*asyncio.run(tasks()), *threads]) == list(range(20))
    assert (client.get("/a").data, client.get("/b").data) == (b"-19", b"20")


def caught(read, path):
    with suppress(quorate.NoNode):
        return read(path)


RACES = {
    "data": (lambda t: t.get("/a").data, lambda c: c.set("/a", b"2"), b"2"),
    "recreated": (lambda t: t.get("/a").data, lambda c: recreate(c, "/a", b"2"), b"2"),
    "deleted": (lambda t: t.exists("/a"), lambda c: c.delete("/a"), None),
    "absent": (lambda t: bool(t.exists("/b")), lambda c: c.create("/b"), True),
    "caught": (lambda t: bool(caught(t.get, "/b")), lambda c: c.create("/b"), True),
    "unlisted": (lambda t: caught(t.children, "/b"), lambda c: c.create("/b"), []),
    "phantom": (lambda t: t.children("/a"), lambda c: c.create("/a/x"), ["x"]),
}


@pytest.mark.parametrize("race", RACES)
def test_a_function_that_only_reads_runs_again_after_a_change(client, race):
    """Within a run the read repeats; in a block the change raises Conflict."""
    (read, write, expected), runs = RACES[race], []
    block = client.transaction()
    read(block)
    block.create("/never")

    def function(change):
        runs.append(read(change))
        if len(runs) == 1:
            write(client)
        assert read(change) == runs[-1]
        return runs[-1]

    assert client.transact(function) == expected
    assert len(runs) == 2
    with pytest.raises(quorate.Conflict, match="has changed since"):
        block.commit()
    assert client.exists("/never") is None


def test_reads_see_own_writes_as_the_commit_leaves_them(client):
    """Conditions made from such reads hold, too."""

    def function(change):
        change.set("/a", b"two")
        made = change.create("/a/x", b"x", ephemeral=True)
        seen = change.get("/a")
        change.set("/a", seen.data + b"!", version=seen.version, if_unchanged=seen)
        return made, change.get("/a"), change.children("/a"), change.get("/a/x").data

    made, seen, names, data = client.transact(function)
    znode = client.get("/a")
    assert (seen.data, names, data) == (znode.data, ["x"], b"x")
    assert seen.stat[4:10] == znode.stat[4:10]
    assert made.value.stat == client.exists("/a/x")


def test_an_exception_counts_only_if_the_reads_are_true(client):
    """A function that saw a state which never existed runs again; then its exception is raised."""
    client.create("/b", b"1")
    runs = []

    def function(change):
        a = change.get("/a").data
        if not runs:
            with client.transaction() as both:
                both.set("/a", b"2")
                both.set("/b", b"2")
        change.create("/never")
        runs.append((a, change.get("/b").data))
        raise KeyError(runs[-1])

    with pytest.raises(KeyError, match="b'2', b'2'"):
        client.transact(function)
    assert runs == [(b"1", b"2"), (b"2", b"2")]
    assert client.exists("/never") is None


@pytest.mark.parametrize("error", [KeyboardInterrupt, quorate.ConnectionLost])
def test_an_interruption_or_an_unknown_outcome_ends_it(client, error):
    """The function does not run again, although its read is stale."""
    runs = []

    def function(change):
        runs.append(change.get("/a"))
        client.set("/a", b"2")
        raise error

    with pytest.raises(error):
        client.transact(function)
    assert len(runs) == 1


def test_endless_conflicts_end_in_words(client, hosts):
    """Without ``timeout_ms``, the limit is ``request_timeout_ms``."""

    def function(change):
        change.get("/a")
        client.set("/a", b"2")

    with pytest.raises(quorate.Conflict, match=r"within timeout_ms; run \d+: /a has changed"):
        client.transact(function, timeout_ms=1_000)
    with (
        quorate.connect_sync(hosts, request_timeout_ms=2_000) as hasty,
        pytest.raises(quorate.Conflict, match="within request_timeout_ms"),
    ):
        hasty.transact(function)


def test_a_lost_hold_is_no_conflict(client):
    """The next holder's changes do not make the function run again."""
    hold, runs = client.lock("/lock").acquire(), []

    def function(change):
        runs.append(change.get("/a"))
        client.delete(hold.path)
        client.set("/a", b"next")
        change.set("/a", b"late")

    with pytest.raises(quorate.HoldLostBefore):
        client.transact(function, under=hold)
    assert (len(runs), client.get("/a").data) == (1, b"next")


def test_misuse_is_refused_in_words(client, hosts):
    """Nothing of such a function is committed."""

    async def coroutine(change):
        change.create("/never")

    def generator(change):
        yield change.create("/never")

    def commits(change):
        with change:
            change.create("/never")

    def reads_too_much(change):
        change.create("/never")
        for number in range(100):
            change.exists(f"/{number:x>50000}")

    async def plain_in_asyncio():
        async with quorate.connect(hosts) as own:
            await own.transact(lambda change: change.create("/never"))

    for function, words in {
        coroutine: "must be a plain function",
        generator: "without `yield`",
        None: "takes a function",
        commits: "do not commit",
        reads_too_much: "reads too much",
    }.items():
        with pytest.raises(quorate.UsageError, match=words):
            client.transact(function)
    with pytest.raises(quorate.UsageError, match="must be an `async def`"):
        asyncio.run(plain_in_asyncio())
    kept = client.transact(lambda change: change)
    for use in (kept.get, kept.create):
        with pytest.raises(quorate.UsageError, match="is over"):
            use("/never")
    assert client.exists("/never") is None


# ---- a program that was written for groups -------------------------------------------------------


def test_a_single_cluster_is_the_only_group(client, servers):
    """``spread`` and ``place`` only create the path, so a program for groups runs on it."""
    client.spread("/shop/accounts")
    client.place("/shop/orders", group=3)
    assert client.children("/shop") == ["accounts", "orders"]
    assert client.group_of("/shop/accounts/ann") == 1
    assert client.groups() == ({1: servers}, {}, {}, 0, 0)
