"""Replicated objects on real nodes, through the blocking client and the shell."""

import json
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

import quorate
from quorate.objects import blocking
from quorate.objects.shipped import Semaphore
from support import plain_counter, shop
from support.harness import PATIENCE, Cluster, Node, SteadyCluster, run_quorate, wait_until
from support.shop import Awkward, Stock, StockV2

pytestmark = pytest.mark.process

V1, V2 = (["--objects", f"{shop.__file__}:{name}"] for name in ("Stock", "StockV2"))
ALL = [
    "--objects",
    (
        f"{shop.__file__}:Stock,Awkward,{plain_counter.__file__}:Counter,TenCounter,Tables,"
        "quorate.objects.blocking:Lock,RLock,BoundedSemaphore,Condition,Barrier,"
        "quorate.objects.shipped:Semaphore"
    ),
]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with SteadyCluster(tmp_path_factory.mktemp("objects"), 3, ALL, election_seconds=3) as cluster:
        yield cluster


@pytest.fixture
def cluster(nodes: Cluster) -> Cluster:
    nodes.start(60)
    return nodes


@pytest.fixture
def client(cluster: Cluster) -> Iterator[quorate.SyncClient]:
    with quorate.connect_sync(cluster.servers, session_timeout_ms=30_000) as client:
        yield client


def status(node: Node) -> dict:
    return wait_until(node.status, PATIENCE, "the node answers")


def wait_parked(client: quorate.SyncClient, path: str, count: int) -> None:
    wait_until(
        lambda: len(client.children(path)) == count, PATIENCE, f"{count} calls wait at {path}"
    )


@contextmanager
def frozen(*nodes: Node) -> Iterator[None]:
    for node in nodes:
        node.send(signal.SIGSTOP)
    try:
        yield
    finally:
        for node in nodes:
            node.send(signal.SIGCONT)


@contextmanager
def counting(servers: str, path: str) -> Iterator[list[int]]:
    """Call a command throughout the block; every call must happen once, in order."""
    done, seen = threading.Event(), []

    def count() -> None:
        while not done.wait(0.05):
            seen.append(stock.put("apple"))

    with (
        quorate.connect_sync(servers, session_timeout_ms=30_000) as client,
        ThreadPoolExecutor(1) as pool,
    ):
        stock = client.object(path, Stock)
        seen.append(stock.put("apple"))
        work = pool.submit(count)
        try:
            yield seen
        finally:
            done.set()
        work.result()
        assert [*seen, stock.put("apple")] == list(range(1, len(seen) + 2))


def test_or_3_blocked_callers_are_released_after_their_node_and_leader_died(
    cluster: Cluster, client: quorate.SyncClient
) -> None:
    """Lock, RLock, Semaphore, BoundedSemaphore, Condition and Barrier."""
    classes = [blocking.Lock, blocking.RLock, blocking.BoundedSemaphore, blocking.Condition]
    classes += [blocking.Barrier, Semaphore]
    handles = lambda client: [client.object(f"/{cls.__name__}", cls) for cls in classes]
    lock, rlock, bounded, condition, barrier, semaphore = handles(client)
    for each in (lock, rlock, rlock):
        each.acquire("first")
    bounded.acquire()
    condition.acquire("second")
    condition.sleep("second")
    permit = semaphore.acquire(600_000)
    arguments = [("acquire", "second"), ("acquire", "second"), ("acquire",), ("wait", "second")]
    arguments += [("wait", barrier.arrive(2)), ("acquire", 600_000)]
    leader = cluster.leader()
    with (
        ThreadPoolExecutor(6) as pool,
        quorate.connect_sync(leader.server, session_timeout_ms=60_000) as waiter,
    ):
        pairs = zip(handles(waiter), arguments, strict=True)
        waits = [pool.submit(getattr(each, name), *args) for each, (name, *args) in pairs]
        for cls in classes:
            wait_parked(client, f"/{cls.__name__}", 1)
        leader.kill()
        rlock.release("first")
        lock.release("first")  # while its waiter is away
        cluster.start(60)
        waits[0].result(30)
        assert not any(each.done() for each in waits[1:])
        rlock.release("first")
        bounded.release()
        condition.acquire("first")
        condition.notify("first")
        condition.release("first")
        barrier.arrive(2)
        semaphore.release(permit)
        for each in waits:
            each.result(30)
    for each in (lock, rlock, condition):
        each.release("second")
    bounded.release()
    with pytest.raises(blocking.NotAcquired):
        bounded.release()


def test_or_8_any_replica_answers_local_queries_without_the_log(cluster: Cluster) -> None:
    """Even while the other two are frozen."""
    for node in cluster.nodes.values():
        with quorate.connect_sync(node.server, session_timeout_ms=30_000) as client:
            total = client.object("/local", Stock).put("apple")
            with frozen(*(other for other in cluster.nodes.values() if other is not node)):
                assert client.object("/local", Stock, reads="local").total() == total


def test_or_10_or_2_crash_comeback_isolation_and_timeout(cluster: Cluster) -> None:
    """A majority goes on, retries through other nodes happen once, and a minority times out."""
    with counting(cluster.servers, "/faults") as seen:
        for node in cluster.nodes.values():
            node.kill()
            goal = len(seen) + 5
            wait_until(lambda goal=goal: len(seen) > goal, PATIENCE, "calls go on")
            cluster.start(60)
    alone, others = cluster.leader(), cluster.followers()
    elsewhere = [node.server for node in others]
    with quorate.connect_sync(alone.server, session_timeout_ms=30_000) as client:
        impatient = client.object("/faults", Stock, timeout_ms=300)
        with frozen(*others):
            for call in (impatient.total, lambda: impatient.put("pear", 0)):
                with pytest.raises(quorate.TimedOut):
                    call()
        with frozen(alone), quorate.connect_sync(elsewhere, request_timeout_ms=60_000) as majority:
            total = majority.object("/faults", Stock).put("apple")
        assert client.object("/faults", Stock).total() == total == len(seen) + 2


def test_rf_8_text_commands_and_transactions_through_a_follower(cluster: Cluster) -> None:
    """The follower forwards them, and the shell needs no class."""
    server = cluster.followers()[0].server
    shell = lambda *arguments: run_quorate("shell", "--servers", server, *arguments, seconds=60)
    assert shell("call", "/tables", "Tables.new", "table=t").returncode == 0
    assert shell("call", "/tables", "put", "t", "k", "-1").returncode == 0
    refused = shell("call", "/tables", "put_all", '[["t", "a", 1], ["missing", "b", 2]]')
    assert (refused.returncode, "KeyError('missing')" in refused.stderr) == (1, True)
    assert json.loads(shell("get", "/tables").stdout) == {"tables": {"t": {"k": -1}}}
    assert shell("call", "/absent", "Stock.total").stdout == "0\n"


def test_or_5_or_7_rf_8_the_log_is_compacted_and_every_node_replaced(tmp_path: Path) -> None:
    """The new nodes get the object from snapshots, while numbered calls go on."""
    with SteadyCluster(tmp_path, 3, [*V1, "--snapshot-every", "4MiB"]) as cluster:
        cluster.start(60)
        old = list(cluster.nodes.values())
        with quorate.connect_sync(cluster.servers) as client:
            stock, total = client.object("/early", Stock), 0
            while any(status(node)["first_index"] <= 10 for node in old):
                total = [stock.put("x" * 500_000) for _ in range(10)][-1]
        new = [cluster.newcomer(number) for number in (4, 5, 6)]
        with counting(cluster.servers, "/stock"):
            for leaving, joining in zip(old, new, strict=True):
                joining.start()
                cluster.wait_member(joining, seconds=60)
                assert cluster.quorate("remove", str(leaving.node_id)).returncode == 0
                leaving.wait(60)
        assert all(status(node)["snapshots_installed"] for node in new)
        with quorate.connect_sync(new[0].server) as client:
            assert client.object("/early", Stock).total() == total > 0


def test_a_rolling_upgrade_switches_at_the_end(tmp_path: Path) -> None:
    """Old clients go on calling, and a parked call is served by the new version.

    One node that goes back to the old version goes on running the new one.
    """
    with SteadyCluster(tmp_path, 3, V1) as cluster, ThreadPoolExecutor(1) as pool:
        cluster.start(60)
        with (
            quorate.connect_sync(cluster.servers, session_timeout_ms=30_000) as client,
            counting(cluster.servers, "/busy"),
        ):
            stock = client.object("/stock", StockV2)
            stock.put("gift", 0)
            stock.put("apple", 7)
            gift = pool.submit(stock.take, "gift")
            for node in cluster.nodes.values():
                with pytest.raises(quorate.CallFailed, match="only these methods"):
                    stock.total_before()
                node.terminate(60)
                node.options = V2
                cluster.start(60)
            assert (gift.result(60), stock.total_before()) == (0, 7)
            node.terminate(60)
            node.options = V1
            cluster.start(60)
        with quorate.connect_sync(node.server) as client:
            assert client.object("/stock", StockV2).total_before() == 7


def test_a_bug_is_logged_and_an_endless_loop_fails(cluster: Cluster) -> None:
    """Neither changes the object or stops a node."""
    node = cluster.leader()
    with quorate.connect_sync(node.server, session_timeout_ms=30_000) as client:
        awkward = client.object("/bugs", Awkward)
        number = awkward.draw()[0]
        with pytest.raises(ZeroDivisionError):
            awkward.divide(0)
        with pytest.raises(quorate.CallFailed, match="steps"):
            awkward.spin()
        assert (awkward.meddle(), awkward.tag(set())) == (number, set())
    node.wait_logged("self.number /= by")
