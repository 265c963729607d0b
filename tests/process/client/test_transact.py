"""Transactions that read, and ``if_unchanged``, in the blocking client."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate
from support.services import needs_zookeeper

pytestmark = pytest.mark.process


@pytest.fixture
def client(hosts):
    with quorate.connect_sync(hosts) as blocking:
        blocking.create("/a", b"1", make_parents=True)
        yield blocking


# ---- if_unchanged --------------------------------------------------------------------------------


@needs_zookeeper
def test_zookeeper_refuses_conditions_and_update_uses_versions(clusters, monkeypatch):
    """The connection stays, also for a first call, and ``update`` tries a condition only once."""
    hosts = clusters["zookeeper"].hosts(clusters["zookeeper"].new_root())
    with quorate.connect_sync(hosts) as client:
        stat = client.create("/a", b"1", make_parents=True).stat
        with pytest.raises(quorate.Unsupported, match="ZooKeeper lacks"):
            client.set("/a", b"2", if_unchanged=stat)
    lazy = quorate.connect_sync(hosts, lazy=True, exactly_once=False)
    try:
        with pytest.raises(quorate.Unsupported, match="ZooKeeper lacks"):
            lazy.delete("/a", if_unchanged=stat)
        states, conditions, plain_set = lazy.states(), [], lazy.set
        with pytest.raises(quorate.Unsupported):
            lazy.transact(lambda change: change.get("/a"))
        with pytest.raises(quorate.Unsupported, match=r"snapshot.*ZooKeeper"), lazy.snapshot():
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


# ---- transact ------------------------------------------------------------------------------------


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
