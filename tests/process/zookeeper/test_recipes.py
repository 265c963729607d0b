"""ZK-8: the recipes of the ZooKeeper paper and of its documentation, as client code alone.

Each runs on several clients of a real cluster, each client on a node of its own. What kazoo has, is
kazoo's; the rest is a few lines here, as an application would write them.
"""

import queue
import threading
from collections.abc import Callable, Iterator

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError
from kazoo.recipe.lock import Lock

from support.harness import PATIENCE, Cluster, wait_until

pytestmark = [pytest.mark.process, pytest.mark.short]


@pytest.fixture(scope="module")
def clients(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[KazooClient]]:
    """Two clients on each node of a cluster."""
    with Cluster(tmp_path_factory.mktemp("recipes")) as cluster:
        cluster.start()
        found = [
            KazooClient(node.server, timeout=30)
            for node in cluster.nodes.values()
            for _ in range(2)
        ]
        for kazoo in found:
            kazoo.start(timeout=PATIENCE)
        yield found
        for kazoo in found:
            kazoo.stop()
            kazoo.close()


def together(*works: Callable[[], None]) -> list[threading.Thread]:
    """Run each in a thread."""
    threads = [threading.Thread(target=work, daemon=True) for work in works]
    for thread in threads:
        thread.start()
    return threads


def ends(threads: list[threading.Thread]) -> None:
    """Wait for all of them."""
    for thread in threads:
        thread.join(PATIENCE)
        assert not thread.is_alive()


def test_zk_8_configuration(clients: list[KazooClient]) -> None:
    """Whoever reads with a watch is told of a change, and reads the new."""
    owner, *readers = clients
    owner.create("/settings", b"1")
    seen: queue.Queue[tuple[int, bytes]] = queue.Queue()

    def read(number: int) -> None:
        seen.put((number, readers[number].get("/settings", watch=lambda _: read(number))[0]))

    for number, reader in enumerate(readers):
        reader.sync("/")  # its node may not have applied the creation yet
        read(number)
    everybody = range(len(readers))
    assert {seen.get(timeout=PATIENCE) for _ in readers} == {(n, b"1") for n in everybody}
    owner.set("/settings", b"2")
    assert {seen.get(timeout=PATIENCE) for _ in readers} == {(n, b"2") for n in everybody}


def test_zk_8_rendezvous(clients: list[KazooClient]) -> None:
    """Workers that start before their master wait for the znode in which it says where it is."""
    master, *workers = clients
    found: queue.Queue[bytes] = queue.Queue()

    def look(worker: KazooClient) -> None:
        if worker.exists("/master", watch=lambda _: look(worker)):
            found.put(worker.get("/master")[0])

    for worker in workers:
        look(worker)
    assert found.empty()
    master.create("/master", b"10.0.0.1:80", ephemeral=True)
    assert [found.get(timeout=PATIENCE) for _ in workers] == [b"10.0.0.1:80"] * len(workers)


def test_zk_8_group_membership(clients: list[KazooClient]) -> None:
    """Members are ephemerals: who leaves or dies is gone, and the others are told."""
    watcher, *members = clients
    watcher.ensure_path("/group")
    seen: list[list[str]] = []
    watcher.ChildrenWatch("/group", lambda names: seen.append(sorted(names)))
    for number, member in enumerate(members):
        member.create(f"/group/m{number}", ephemeral=True)
    everybody = [f"m{number}" for number in range(len(members))]
    wait_until(lambda: seen[-1] == everybody, PATIENCE, "all are seen")
    members[0].restart()  # its session ends and another one begins
    wait_until(lambda: seen[-1] == everybody[1:], PATIENCE, "who left is gone")
    assert seen[0] == []


def test_zk_8_lock_wakes_one_waiter_and_no_herd(clients: list[KazooClient]) -> None:
    """Each release wakes exactly the next in line."""
    woken: list[int] = []
    holders: queue.Queue[Lock] = queue.Queue()

    waiting: set[threading.Event] = set()

    class Waking(threading.Event):
        def wait(self, timeout: float | None = None) -> bool:
            waiting.add(self)  # kazoo has set its watch by now
            return super().wait(timeout)

    class Counting(Lock):
        def _watch_predecessor(self, event: object) -> None:
            woken.append(clients.index(self.client))
            super()._watch_predecessor(event)

    def contend(kazoo: KazooClient) -> None:
        lock = Counting(kazoo, "/lock")
        lock.wake_event = Waking()
        assert lock.acquire(timeout=PATIENCE)
        holders.put(lock)

    threads = together(*(lambda kazoo=kazoo: contend(kazoo) for kazoo in clients))
    wait_until(lambda: len(waiting) == len(clients) - 1, PATIENCE, "all but the holder wait")
    for number in range(len(clients)):
        lock = holders.get(timeout=PATIENCE)
        assert holders.empty()  # nobody else came in
        assert len(woken) == number
        lock.release()
    ends(threads)
    assert len(woken) == len(clients) - 1


def test_zk_8_read_write_lock(clients: list[KazooClient]) -> None:
    """Readers come in together, a writer alone."""
    readers = [kazoo.ReadLock("/shared") for kazoo in clients[:3]]
    for reader in readers:
        assert reader.acquire(timeout=PATIENCE)
    writer = clients[3].WriteLock("/shared")
    assert not writer.acquire(blocking=False)
    for reader in readers:
        reader.release()
    assert writer.acquire(timeout=PATIENCE)
    assert not clients[0].ReadLock("/shared").acquire(blocking=False)
    writer.release()


def test_zk_8_double_barrier(clients: list[KazooClient]) -> None:
    """Nobody works before all are there, and nobody goes before all are done."""
    late, *early = (kazoo.DoubleBarrier("/barrier", len(clients)) for kazoo in clients)
    # The highest name: all others but the lowest remove theirs and wait.
    late.node_name, late.create_path = "z", "/barrier/z"
    clients[0].ensure_path("/barrier")

    def passes_only_with_the_last(step: str, znodes: int) -> None:
        threads = together(*(getattr(barrier, step) for barrier in early))
        wait_until(lambda: len(clients[0].get_children("/barrier")) == znodes, PATIENCE, step)
        for kazoo in clients:
            kazoo.sync("/")  # whoever could pass has had the answers that let it
        assert all(thread.is_alive() for thread in threads)
        ends([*together(getattr(late, step)), *threads])

    passes_only_with_the_last("enter", len(early))
    assert all(barrier.participating for barrier in (late, *early))
    passes_only_with_the_last("leave", 2)


def test_zk_8_queue_gives_each_item_to_one(clients: list[KazooClient]) -> None:
    """Producers and consumers on different nodes: everything arrives, once."""
    items = [b"item-%d" % number for number in range(30)]
    taken: list[bytes] = []

    def consume(kazoo: KazooClient) -> None:
        own = kazoo.Queue("/queue")
        while len(taken) < len(items):
            item = own.get()
            if item is not None:
                taken.append(item)

    threads = together(*(lambda kazoo=kazoo: consume(kazoo) for kazoo in clients[1:4]))
    for item in items:
        clients[0].Queue("/queue").put(item)
    ends(threads)
    assert sorted(taken) == sorted(items)


def test_zk_8_election_follows_a_leader_that_dies(clients: list[KazooClient]) -> None:
    """The next candidate leads when the session of the first is over, and not before."""
    led: queue.Queue[int] = queue.Queue()
    leave = [threading.Event() for _ in range(3)]

    def run(number: int) -> None:
        def lead() -> None:
            led.put(number)
            leave[number].wait(PATIENCE)

        try:
            clients[number].Election("/election", str(number)).run(lead)
        except NoNodeError:
            return  # its own znode went with its session

    clients[3].ensure_path("/election")
    threads = together(*(lambda n=n: run(n) for n in range(3)))
    first = led.get(timeout=PATIENCE)
    wait_until(lambda: len(clients[3].get_children("/election")) == 3, PATIENCE, "all stand")
    assert led.empty()
    clients[first].restart()
    assert led.get(timeout=PATIENCE) != first
    for event in leave:
        event.set()
    ends(threads)
