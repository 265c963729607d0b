"""What one client may rely on: its order, the ready znode, and never going back."""

import pytest

from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, delete, get, set_data
from quorate.service.sessions.handshake import Handshakes
from support.ensemble_stories import (
    SMALL_SNAPSHOTS,
    agree,
    crash_and_restart,
    cut_off,
    digests,
    followers,
    started,
)
from support.tiers import sweep
from support.virtual_client import Client, RoamingClient, sync

CALLS = 1_000
NO_NODE, BAD_VERSION = -101, -103

# ---- ZK-3 --------------------------------------------------------------------------------------


class Counting(RoamingClient):
    """Sends set_data(i, version=i) for i = 0, 1, 2, ... without waiting for answers.

    After a move it asks which version the znode has: what took effect must be the first so many
    of the calls, and everything that was answered before is among them.
    """

    def __init__(self, ensemble, node_id, timeout_ms):
        self.next = 0
        self.answered = 0  # calls answered or known to have happened
        self.calls = {}  # xid -> number
        self.asked = None
        super().__init__(ensemble, node_id, timeout_ms)

    def attach(self, node_id):
        super().attach(node_id)
        self.asked = self.send(get(OpCode.EXISTS, b"/n")) if self.session_id else None

    def replied(self, reply):
        if reply.xid == self.asked:
            self.asked = None
            version = reply.stat().version
            assert self.answered <= version <= self.next, "an answered call is gone"
            self.next = self.answered = version
        elif reply.xid in self.calls:
            assert reply.error == 0, f"call {self.calls[reply.xid]} failed: {reply.error}"
            assert self.calls[reply.xid] == self.answered, "answered out of order"
            assert reply.stat().version == self.answered + 1
            self.answered += 1

    def call_next(self):
        if self.asked is None and self.next < CALLS and not self.connection.closed:
            xid = self.send(set_data(b"/n", b"%d" % self.next, version=self.next))
            self.calls[xid] = self.next
            self.next += 1


@pytest.mark.parametrize("seed", range(6))
def test_zk_3_thousand_pipelined_calls_keep_their_order_over_a_crash_and_a_move(seed: int) -> None:
    """ZK-3: a leader dies, then the client's own node; effects and answers stay in order."""
    ensemble = started(seed, nodes=5)
    mine = followers(ensemble)[seed % 4]
    client = Counting(ensemble, mine, 40_000)
    client.ready()
    client.call(create(b"/n"))
    session = client.session_id
    for _ in range(20_000):
        for _ in range(ensemble.world.draw(4)):
            client.call_next()
        ensemble.world.run(ensemble.world.draw(1_000))
        client.tend()
        if client.next >= 300 and client.moves == 0 and ensemble.hosts[mine].alive:
            crash_and_restart(ensemble, ensemble.leader() or mine, 3_000_000)
            ensemble.world.run(ensemble.world.draw(30_000))
            if ensemble.hosts[mine].alive:
                ensemble.crash(mine)
        if client.answered == CALLS:
            break
    assert client.answered == CALLS
    assert client.moves >= 1
    assert client.session_id == session
    assert client.call(get(OpCode.GET_DATA, b"/n")).data() == b"%d" % (CALLS - 1)


@pytest.mark.parametrize("seed", range(6))
def test_zk_3_reads_among_writes_see_exactly_the_writes_before_them(seed: int) -> None:
    """ZK-3: write, read, write, read ... pipelined through a follower over a leader crash."""
    ensemble = started(seed)
    leader = ensemble.leader()
    client = Client(ensemble, followers(ensemble)[0], timeout_ms=40_000).ready()
    client.call(create(b"/n"))
    reads, order = [], []
    for number in range(300):
        order.append(client.send(set_data(b"/n", b"%d" % number)))
        reads.append(client.send(get(OpCode.GET_DATA, b"/n")))
        order.append(reads[-1])
        if number % 7 == 0:
            order.append(client.send(sync()))
        ensemble.world.run(ensemble.world.draw(300))
        if number == 150:
            ensemble.crash(leader)
    client.wait(order[-1])
    assert [client.replies[xid].data() for xid in reads] == [b"%d" % n for n in range(300)]
    assert [xid for xid in client.order if xid in set(order)] == order


# ---- ZK-4 --------------------------------------------------------------------------------------

KEYS = 8


class Publisher(RoamingClient):
    """Deletes ready, changes all keys to the next generation, creates ready: all pipelined."""

    generation = 0
    due = ()

    def attach(self, node_id):
        self.due = ()  # some of it is lost: begin again with the next generation
        super().attach(node_id)

    def publish(self):
        if self.connection.closed:
            return
        if not self.due:
            self.generation += 1
            value = b"%d" % self.generation
            keys = [set_data(b"/c/%d" % key, value) for key in range(KEYS)]
            self.due = (delete(b"/c/ready"), *keys, create(b"/c/ready", value))
        count = 1 + self.draw(6)
        for request in self.due[:count]:
            self.send(request)
        self.due = self.due[count:]


class Subscriber(RoamingClient):
    """Looks for ready with a watch, and reads all keys behind that, some at a time.

    Attributes:
        whole: how many times it saw ready and then all keys without being told of a change.
        torn: how many times it was told of a change before it saw different generations.
    """

    heeds_events = True
    whole = torn = 0
    round = None

    def attach(self, node_id):
        self.round = None
        super().attach(node_id)

    def look(self):
        if self.connection.closed:
            return
        if self.round is None:
            self.round = (self.send(get(OpCode.GET_DATA, b"/c/ready", watch=True)), [])
            self.told_at = None
            self.values = []
        keys = self.round[1]
        for key in range(len(keys), min(KEYS, len(keys) + self.draw(KEYS + 1))):
            keys.append(self.send(get(OpCode.GET_DATA, b"/c/%d" % key)))

    def notified(self, kind, path):
        assert path == b"/c/ready"
        if self.told_at is None and self.round is not None and self.round[0] in self.replies:
            self.told_at = len(self.values)

    def replied(self, reply):
        if self.round is None or reply.xid not in self.round[1]:
            return
        self.values.append(reply.data())
        if len(self.values) == KEYS:
            ready = self.replies[self.round[0]]
            self.round = None
            if ready.error == 0:
                self.check(ready.data())

    def check(self, generation):
        told_at = self.told_at if self.heeds_events else None
        trusted = self.values if told_at is None else self.values[:told_at]
        assert trusted == [generation] * len(trusted), f"a mix: {generation} and {self.values}"
        if self.values == [generation] * KEYS:
            self.whole += 1
        else:
            self.torn += 1


def ready_znode(seed: int, reader: type[Subscriber] = Subscriber) -> tuple[int, int]:
    """A publisher and a subscriber on each node; a node crashes on the way.

    Returns:
        How many whole and how many torn readings there were.
    """
    ensemble = started(seed)
    publisher = Publisher(ensemble, followers(ensemble)[0], 40_000)
    publisher.ready()
    publisher.call(create(b"/c"))
    for key in range(KEYS):
        publisher.call(create(b"/c/%d" % key, b"0"))
    readers = [reader(ensemble, node, 40_000) for node in ensemble.hosts for _ in range(2)]
    for client in readers:
        client.ready()
    crash_at = 50 + ensemble.world.draw(200)
    for step in range(400):
        ensemble.world.run(ensemble.world.draw(1_500))
        for client in (publisher, *readers):
            client.tend()
        publisher.publish()
        for client in readers:
            client.look()
        if step == crash_at and seed % 2:
            victim = 1 + ensemble.world.draw(3)
            crash_and_restart(ensemble, victim, 400_000)
    return sum(client.whole for client in readers), sum(client.torn for client in readers)


@pytest.mark.long
def test_zk_4_reader_that_saw_ready_sees_no_mix_before_it_is_told(
    pytestconfig: pytest.Config,
) -> None:
    """ZK-4: what is read behind ready, up to the event, is one generation: ready's own."""
    whole = torn = 0
    for seed in sweep(pytestconfig, range(8), lambda: whole > 300 and torn > 100):  # noqa: B023
        one, other = ready_znode(seed)
        whole, torn = whole + one, torn + other
    assert whole > 300
    assert torn > 100, "publishing did fall between the reads, and readers were told first"


class Heedless(Subscriber):
    """Does not look at events."""

    heeds_events = False


def test_zk_4_reader_without_the_event_sees_a_mix() -> None:
    """ZK-4 can fail: whoever ignores the event reads two generations at some time."""
    with pytest.raises(AssertionError, match="a mix"):
        for seed in range(20):
            ready_znode(seed, Heedless)


# ---- ZK-5 --------------------------------------------------------------------------------------


def move_to_a_node_that_is_behind(seed: int) -> int:
    """A client writes through the majority and then goes to a node that missed it.

    Returns:
        How many times that node let the client go before it served it.
    """
    ensemble = started(seed, nodes=3)
    behind = followers(ensemble)[seed % 2]
    client = Client(ensemble, ensemble.leader(), timeout_ms=40_000).ready()
    client.call(create(b"/n", b"0"))
    session = client.session_id
    ensemble.world.run(100_000)
    cut_off(ensemble, behind)
    for number in range(1, 20):
        assert client.call(set_data(b"/n", b"%d" % number)).error == 0
    client.connection.close()
    refusals = 0
    for attempt in range(2_000):
        client.attach(behind)
        read = client.send(get(OpCode.GET_DATA, b"/n"))
        ensemble.world.run(5_000)
        client.poll()
        if client.handshaken:
            assert client.session_id == session
            reply = client.wait(read)
            assert reply.data() == b"19", f"served the past: {reply.data()!r}"
            return refusals
        refusals += client.connection.closed
        client.connection.close()
        if attempt == 10:
            ensemble.network.heal()
    raise AssertionError("never served, although it has caught up")


@pytest.mark.parametrize("seed", range(6))
def test_zk_5_node_behind_its_client_refuses_it_and_serves_it_when_it_has_caught_up(
    seed: int,
) -> None:
    """ZK-5: no client ever sees an older state than it saw before."""
    assert move_to_a_node_that_is_behind(seed) >= 10


def test_zk_5_node_that_does_not_compare_zxids_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """ZK-5 can fail: a node that does not look serves its client the past or nothing."""
    real = Handshakes._connect

    def connect(self, client, request):
        real(self, client, request._replace(last_zxid_seen=0))

    monkeypatch.setattr(Handshakes, "_connect", connect)
    with pytest.raises(AssertionError):
        for seed in range(3):
            assert move_to_a_node_that_is_behind(seed) >= 10


# ---- ZK-9 --------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(5))
def test_zk_9_pipelined_conditions_are_decided_against_the_state_they_are_ordered_in(
    seed: int,
) -> None:
    """ZK-9: of those who expect the same version exactly one wins, also while it is under way."""
    ensemble = started(seed)
    clients = [Client(ensemble, node, timeout_ms=40_000).ready() for node in ensemble.hosts]
    clients[0].call(create(b"/n", b"0"))
    ensemble.world.run(10_000)
    won: dict[int, int] = {}
    xids: list[list[int]] = [[] for _ in clients]
    for version in range(60):
        for number, client in enumerate(clients):
            request = set_data(b"/n", b"%d-%d" % (version, number), version=version)
            xids[number].append(client.send(request))
        ensemble.world.run(ensemble.world.draw(500))
    for number, client in enumerate(clients):
        client.wait(xids[number][-1])
        for version, xid in enumerate(xids[number]):
            reply = client.replies[xid]
            assert reply.error in (0, BAD_VERSION)
            if reply.error == 0:
                assert won.setdefault(version, number) == number, "two won the same version"
                assert reply.stat().version == version + 1
    assert sorted(won) == list(range(len(won)))
    reader = clients[0]
    reader.call(sync(b"/n"))
    reply = reader.call(get(OpCode.GET_DATA, b"/n"))
    last = len(won) - 1
    assert reply.data() == b"%d-%d" % (last, won[last])


@pytest.mark.parametrize("seed", range(5))
def test_zk_9_replaying_the_log_over_a_snapshot_changes_nothing(seed: int) -> None:
    """ZK-9, ZB-8: nodes that restart from snapshot and log hold what they held."""
    ensemble = started(seed, settings=SMALL_SNAPSHOTS)
    client = Client(ensemble, ensemble.leader()).ready()
    for number in range(5):
        client.call(create(b"/n%d" % number, b"0"))
    for number in range(300):
        path = b"/n%d" % ensemble.world.draw(5)
        client.send(set_data(path, b"%d" % number, version=ensemble.world.draw(number + 1) - 1))
        if number % 30 == 0:
            client.call(create(b"/s", b"", flags=2))
        ensemble.world.run(ensemble.world.draw(700))
    client.call(sync())
    agree(ensemble)
    (before,) = digests(ensemble)
    zxid = {host.core.service.tree.zxid for host in ensemble.hosts.values()}
    for _ in range(3):
        for node in ensemble.hosts:
            ensemble.crash(node)
            ensemble.restart(node)
        for host in ensemble.hosts.values():
            assert host.core.replica.applied_index > 0, "it starts from a snapshot"
        agree(ensemble)
        after = {host.core.service.tree.digest() for host in ensemble.hosts.values()}
        assert len(after) == 1
        assert {host.core.service.tree.zxid for host in ensemble.hosts.values()} == zxid
    assert digests(ensemble) == {before}
