"""More writes than the log takes: who waits, for how long, and how much is on its way."""

import pytest

from quorate.service.limits.fair_queue import PIPELINE_CROWDS_MAX, PIPELINE_REQUESTS_MAX
from quorate.service.settings import ServiceSettings

CROWD_BYTES = ServiceSettings().overload_bytes
PIPELINE_BYTES_MAX = CROWD_BYTES * PIPELINE_CROWDS_MAX
GREEDY = 24
CHUNKS, WRITES = 12, 100
BATCH = PIPELINE_REQUESTS_MAX // 2 + 2 * WRITES  # turns are not cut


@pytest.fixture
def crowd(make_cluster, frames):
    """A node with greedy clients, who have sent 28,800 small writes, and one that asks little."""
    cluster = make_cluster()
    meek = cluster.connected()
    meek.ask(frames.create(0, b"/a"))
    greedy = [cluster.connected() for _ in range(GREEDY)]
    for chunk in range(CHUNKS):
        for client in greedy:
            client.send(writes(frames, chunk * WRITES, WRITES))
        cluster.gather()
    return cluster, meek, greedy


def writes(frames, first, count, data=b"x" * 100):
    return b"".join(frames.set(xid, b"/a", data) for xid in range(first, first + count))


def applied(cluster):
    """How many writes the log has done."""
    return cluster.service().tree.znodes[b"/a"].version


def work(cluster, done):
    """Commit batch by batch, as a busy log does, until something is so."""
    while not done():
        assert cluster.log, "it will never be so"
        cluster.commit(1)
        cluster.flush()
        cluster.gather()


def test_who_asks_little_waits_for_no_more_than_is_on_its_way(crowd, frames):
    """One write behind 28,800 of others is answered after a quarter of them, not after all."""
    cluster, meek, _greedy = crowd
    before = applied(cluster)
    meek.send(frames.set(1, b"/a", b"mine"))
    cluster.gather()
    work(cluster, lambda: bool(meek.received))
    assert [reply.xid for reply in meek.replies()] == [1]
    assert applied(cluster) - before <= 3 * BATCH, "two on their way, and its own"


def test_a_new_session_is_opened_in_the_crowd(crowd, frames):
    """A handshake goes through the log, too, and passes the crowd."""
    cluster, _meek, _greedy = crowd
    before = applied(cluster)
    newcomer = cluster.client()
    newcomer.send(frames.connect())
    cluster.gather()
    work(cluster, lambda: bool(newcomer.received))
    assert applied(cluster) - before <= 3 * BATCH, "two on their way, and its own"


def test_everything_is_answered_in_order_and_all_come_forward_alike(crowd, frames):
    """A crowd loses nothing; half-way through, no greedy client is far ahead of another."""
    cluster, _meek, greedy = crowd
    answers = {client.number: [] for client in greedy}

    def take(count):
        for client in greedy:
            answers[client.number] += [reply.xid for reply in client.replies()]
        return sum(map(len, answers.values())) >= count

    everything = GREEDY * CHUNKS * WRITES
    work(cluster, lambda: take(everything // 2))
    shares = [len(found) for found in answers.values()]
    assert max(shares) - min(shares) <= 2 * WRITES
    work(cluster, lambda: take(everything))
    assert all(found == list(range(CHUNKS * WRITES)) for found in answers.values())
    assert not cluster.service().wants_turn


def test_what_is_on_its_way_is_bounded_and_the_rest_does_not_keep_the_node_busy(crowd):
    """While nothing is committed the log is given no more, and no turn is asked for."""
    cluster, _meek, _greedy = crowd
    assert sum(len(payload) for _, payload in cluster.log) < 2 * CROWD_BYTES
    assert not cluster.service().wants_turn
    cluster.commit(len(cluster.log))
    assert cluster.service().wants_turn


def test_large_values_fill_the_way(make_cluster, frames):
    """Requests are few, so their bytes may be many: a disk has enough to write at once."""
    cluster = make_cluster()
    clients = [cluster.connected() for _ in range(12)]
    clients[0].ask(frames.create(0, b"/a"))
    for client in clients:
        client.send(writes(frames, 1, 8, b"x" * 100_000))
    cluster.gather()
    most = 0
    while cluster.log:
        most = max(most, sum(len(payload) for _, payload in cluster.log))
        cluster.commit(1)
        cluster.flush()
        cluster.gather()
    assert PIPELINE_BYTES_MAX // 2 < most < PIPELINE_BYTES_MAX + 1_000_000
    assert all(len(client.replies()) == 8 for client in clients[1:])


@pytest.mark.long
def test_an_identity_keeps_its_place_among_writes(crowd, frames):
    """``auth`` between writes of a greedy client is answered between them."""
    cluster, _meek, greedy = crowd
    client = greedy[0]
    client.send(frames.auth())
    client.send(writes(frames, CHUNKS * WRITES, 1))
    cluster.gather()
    work(cluster, lambda: len(client.received) > 88 * CHUNKS * WRITES)
    cluster.run()
    xids = [reply.xid for reply in client.replies()]
    assert xids == [*range(CHUNKS * WRITES), -4, CHUNKS * WRITES]


def test_a_client_that_hangs_up_leaves_the_rest_to_the_others(crowd):
    """What it had asked for is applied without answers, and the queue empties."""
    cluster, _meek, greedy = crowd
    for client in greedy[1:]:
        client.hang_up()
    work(cluster, lambda: applied(cluster) >= GREEDY * CHUNKS * WRITES)
    cluster.run()
    assert len(greedy[0].replies()) == CHUNKS * WRITES
    assert cluster.service().statistics().outstanding_bytes == 0
