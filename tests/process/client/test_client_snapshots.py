"""``client.snapshot()`` on real nodes: a single cluster, and groups."""

import asyncio
import random
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate
from support import shop
from support.groups import Groups
from support.harness import PATIENCE, SteadyCluster, run_quorate, wait_until
from support.shop import Stock

pytestmark = pytest.mark.process

OBJECTS = ["--objects", f"{shop.__file__}:Stock"]
ACCOUNTS = [f"/bank/{number}" for number in range(12)]


@pytest.fixture(scope="module")
def groups(tmp_path_factory):
    with Groups(tmp_path_factory.mktemp("groups"), 3, options=OBJECTS) as started:
        started.start()
        yield started


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with SteadyCluster(tmp_path_factory.mktemp("cluster"), 1, OBJECTS) as started:
        started.start()
        yield started


@pytest.fixture(params=["cluster", "groups"])
def hosts(request):
    """With a chroot, below which /bank is spread and filled."""
    hosts = f"{request.getfixturevalue(request.param).servers}/{request.node.originalname}"
    with quorate.connect_sync(hosts) as client:
        client.spread("/bank")
        for path in ACCOUNTS:
            client.create(path, b"100")
    return hosts


def total(znodes):
    return sum(int(znode.data) for znode in znodes.values())


@pytest.mark.short
def test_every_read_answers_as_it_would_have_at_the_cut(hosts):
    """Later sets, creates, deletes, ACLs and a new shard change no answer."""

    def everything(reader):
        reads = (reader.get, reader.children, reader.children_data, reader.descendants)
        reads += (reader.count, reader.get_acl, reader.exists)
        answers = [read(path) for read in reads for path in ("/", "/bank", "/bank/1", "/late")]
        return [*answers, reader.exists("/bank/new")]

    with quorate.connect_sync(hosts) as client:
        client.create("/late", b"early")
        before = everything(client)
        with client.snapshot() as then:
            client.set("/bank/2", b"0")
            client.delete("/bank/1")
            client.create("/bank/new/below", make_parents=True)
            client.set_acl("/bank", quorate.READ_ACL)
            client.place("/late", group=2)
            client.set("/late", b"late")
            assert everything(then) == before
            with pytest.raises(quorate.NoNode, match="get /bank/new"):
                then.get("/bank/new")


def test_an_object_answers_queries_as_of_the_cut_and_takes_no_command(hosts):
    """Its later commands are not seen."""
    with quorate.connect_sync(hosts) as client:
        stock = client.object("/bank/stock", Stock)
        stock.put("apple", 3)
        with client.snapshot() as then:
            stock.put("apple", 4)
            assert (then.object("/bank/stock", Stock).total(), stock.total()) == (3, 7)
            with pytest.raises(quorate.UsageError, match="runs no command"):
                then.object("/bank/stock", Stock).put("pear", 1)


def test_a_snapshot_is_read_only_in_its_block(hosts):
    """Before and after it, and with bad arguments, the error says what to do."""
    with quorate.connect_sync(hosts) as client:
        then = client.snapshot()
        with pytest.raises(quorate.UsageError, match="only inside `with client"):
            then.get("/bank")
        with then:
            then.get("/bank")
        with pytest.raises(quorate.UsageError, match="only inside"):
            then.children_data("/bank")
        with pytest.raises(quorate.UsageError, match="used before"), then:
            pass
        with pytest.raises(quorate.UsageError, match="max_age_ms"):
            client.snapshot(max_age_ms=-1)


def test_sp_7_audits_of_many_tasks_and_clients_keep_the_sum_during_transfers(hosts):
    """Each also sees the write that its own task has just made."""

    async def transfer(change):
        for path, step in zip(random.sample(ACCOUNTS, 2), (-7, 7), strict=True):
            change.set(path, b"%d" % (int((await change.get(path)).data) + step))

    async def keep_transferring(client, is_over):
        while not is_over.is_set():
            await client.transact(transfer)

    async def audit(client, name):
        seen = []
        for _ in range(2):
            own = await client.create(f"/own-{name}-", sequential=True)
            async with client.snapshot() as then:
                assert await then.exists(own)
                znodes = await then.children_data("/bank")
            assert total(znodes) == 100 * len(ACCOUNTS)
            seen.append(sum(znode.version for znode in znodes.values()))
        return seen

    async def main():
        async with (
            quorate.connect(hosts, wait=False) as one,
            quorate.connect(hosts) as two,
            asyncio.TaskGroup() as tasks,
        ):
            is_over = asyncio.Event()
            tasks.create_task(keep_transferring(two, is_over))
            seen = await asyncio.gather(*(audit((one, two)[n % 2], n) for n in range(40)))
            is_over.set()
        return seen

    seen = asyncio.run(main())
    assert all(first <= second for first, second in seen)
    assert max(map(max, seen)) > 0


def test_threads_take_snapshots_and_share_one(hosts):
    """Both at once, on one client."""
    with quorate.connect_sync(hosts) as client, client.snapshot() as shared:

        def audit(_number):
            with client.snapshot() as own:
                return total(own.children_data("/bank")), total(shared.children_data("/bank"))

        client.set("/bank/0", b"101")
        with ThreadPoolExecutor(8) as pool:
            assert set(pool.map(audit, range(16))) == {(1_201, 1_200)}


def test_max_age_accepts_an_older_cut_also_of_another_client(groups):
    """Without it the same client gets a new one."""
    with (
        quorate.connect_sync(groups.servers) as one,
        quorate.connect_sync(groups[3].servers) as two,
    ):
        one.create("/aged", b"0")

        def is_shared():
            with one.snapshot() as first:
                old = first.get("/aged")
            one.set("/aged", b"")
            with quorate.connect_sync(groups.servers) as new, new.snapshot(max_age_ms=5_000) as it:
                return it.get("/aged") == old

        wait_until(is_shared, PATIENCE, "a new client shares the last cut")
        with two.snapshot() as fresh:
            assert fresh.get("/aged") == one.get("/aged")


def test_a_timeout_names_the_group_that_does_not_answer(groups):
    """Snapshots work again when it is back."""
    (node,) = groups[3].nodes.values()
    with quorate.connect_sync(groups.servers) as client:
        with client.snapshot():
            pass
        node.send(signal.SIGSTOP)
        try:
            with (
                pytest.raises(quorate.TimedOutBefore, match=r"snapshot: .*group 3"),
                client.snapshot(timeout_ms=3_000),
            ):
                pass
        finally:
            node.send(signal.SIGCONT)
        with client.snapshot() as then:
            assert then.exists("/")


def test_a_snapshot_needs_no_permission_to_write_and_passes_no_acl(tmp_path):
    """An anonymous client takes one of a tree that it may not change."""
    with Groups(tmp_path, 2) as groups:
        groups.start()
        with quorate.connect_sync(groups.servers) as owner:
            owner.authenticate("digest", "ann:secret")
            owner.create("/secret", acl=quorate.CREATOR_ACL)
            owner.set_acl("/", quorate.READ_ACL)
        with quorate.connect_sync(groups.servers) as client, client.snapshot() as then:
            assert "secret" in then.children("/")
            with pytest.raises(quorate.NoAuth):
                then.get("/secret")


def test_snapshots_cover_a_group_that_joins_and_go_on_when_it_has_left(tmp_path):
    """One that is older than the group still reads the paths where they were."""
    with Groups(tmp_path) as groups:
        groups.start()
        secret = ["--groups-secret-file", str(groups.secret_file)]
        flags = ["--group", "3", "--groups", f"{groups[1].servers};{groups[2].servers}", *secret]

        def operate(*words):
            done = run_quorate("groups", *words, *secret, "--servers", groups.servers)
            assert done.returncode == 0, done.stderr

        with (
            SteadyCluster(tmp_path / "third", 1, flags) as third,
            quorate.connect_sync(groups.servers) as client,
        ):
            third.start()
            client.create("/far", b"1")
            with client.snapshot() as before, ThreadPoolExecutor(1) as pool:
                adding = pool.submit(operate, "add", third.servers)
                wait_until(lambda: before.get("/far") and adding.done(), PATIENCE, "it is added")
                adding.result()
                client.place("/far", group=3)
                client.set("/far", b"2")
                with client.snapshot() as after:
                    assert (before.get("/far").data, after.get("/far").data) == (b"1", b"2")
                    operate("remove", "3")
                    third.kill_all()
                    with pytest.raises(quorate.SnapshotLost):
                        after.get("/far", timeout_ms=5_000)
            with client.snapshot() as last:
                assert last.get("/far").data == b"2"
