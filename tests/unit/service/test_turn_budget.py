"""No burst of requests makes a turn long: what exceeds its budget waits, fairly and in order."""

from struct import pack

import pytest

from quorate.protocol.jute import Reader, encode_buffer, encode_strings
from quorate.protocol.zookeeper import OpCode
from quorate.service import connections
from quorate.service.client import Client
from quorate.service.limits.turn_budget import TurnBudget
from quorate.service.sessions.ends import SessionEnds
from quorate.tree import listing_cache, reads
from quorate.tree.limits.work import REQUEST_WORK
from quorate.tree.store.table import Packing
from support.mutants import catches

REQUESTS = 32
NAMES = [b"%0500d" % n for n in range(80)]
"""Their listing takes a whole turn."""


def forgets_who_waits(patches):
    patches.put(TurnBudget, "wait", lambda self, *_: None)


def finds_nothing_costly(patches):
    patches.put(TurnBudget, "is_costly", lambda *_: False)


def write_passes_a_costly_read(patches):
    patches.put(Client, "has_too_much_to_read", lambda _: False)


def ends_all_at_once(patches):
    patches.put(SessionEnds, "admits", lambda *_: True)


@pytest.fixture
def crowd(make_cluster, frames):
    def make(**settings):
        cluster = make_cluster(turn_work_max=REQUESTS * REQUEST_WORK, **settings)
        clients = [cluster.connected() for _ in range(8)]
        paths = [b"/p", *[b"/p/" + name for name in NAMES]]
        clients[0].ask(b"".join(frames.create(1, path) for path in paths))
        return cluster, clients

    return make


def turns(cluster, clients):
    """For each turn that the node asks for, the replies as (client, xid)."""
    found = []
    while not found or cluster.service().wants_turn:
        cluster.run(1)
        found.append([(n, it.xid) for n, one in enumerate(clients) for it in one.replies()])
    return found


@pytest.mark.parametrize("ahead", ["nothing", "write", "sync", "barrier"])
@catches(forgets_who_waits)
def test_large_listings_take_turns(crowd, frames, ahead):
    """Whatever released them, a turn answers one, and nobody gets a third before all have one."""
    cluster, clients = crowd(fresh_reads=ahead == "barrier")
    first = {"write": frames.set(0, b"/p", b""), "sync": frames.sync(0)}.get(ahead, b"")
    for client in clients:
        for request in [first, *[frames.children(xid, b"/p") for xid in (1, 2, 3)]]:
            client.send(request)
    listed = [[it for it in turn if it[1]] for turn in turns(cluster, clients)]
    assert max(map(len, listed)) == 1
    order = [it for turn in listed for it in turn]
    assert all([xid for who, xid in order if who == n] == [1, 2, 3] for n in range(8))
    assert order.index((7, 1)) < order.index((0, 3))


@catches(finds_nothing_costly)
def test_a_cheap_request_does_not_wait_for_the_costly_ones_of_others(crowd, frames):
    """It is answered in the turn of its arrival."""
    cluster, (bystander, *others) = crowd()
    for client in others:
        client.send(frames.children(1, b"/p"))
    cluster.run(1)
    bystander.send(frames.ping() + frames.get(1, b"/p"))
    assert turns(cluster, [bystander])[0] == [(0, -2), (0, 1)]


@catches(write_passes_a_costly_read)
def test_a_write_does_not_force_the_listing_ahead_of_it_into_its_turn(crowd, frames):
    """It enters the log after that listing is answered."""
    cluster, clients = crowd()
    for client in clients:
        client.send(frames.children(1, b"/p"))
        client.send(frames.set(2, b"/p", b""))
    xids = [[xid for _, xid in turn] for turn in turns(cluster, clients)]
    assert max(turn.count(1) for turn in xids) == 1
    assert sum(turn.count(2) for turn in xids) == len(clients)


@pytest.mark.parametrize("reads", [0, 1])
def test_a_write_behind_a_failed_login_is_dropped_in_a_spent_turn(make_cluster, frames, reads):
    """Also if the login's answer waits behind a read that was put off."""
    cluster = make_cluster()
    client = cluster.connected()
    cluster.service().tree.state.work.left = 0
    client.send(frames.get(1, b"/") * reads + frames.auth(b"nonesuch") + frames.create(2, b"/w"))
    cluster.run(20)
    assert client.closed
    assert b"/w" not in cluster.service().tree.znodes


def test_a_flood_of_small_requests_is_even_parsed_in_turns(crowd, frames):
    """Its senders are paused meanwhile, and a short chunk does not overtake a long one."""
    cluster, clients = crowd()
    flood = b"".join(frames.get(xid, b"/p") for xid in range(100))
    for client in clients:
        client.send(flood[:-5])
        client.send(flood[-5:])
    assert sum(bool(it.pending) for it in cluster.service().connections.clients.values()) == 1
    cluster.run(1)
    assert clients[-1].paused
    found = turns(cluster, clients)
    assert max(map(len, found[1:])) <= REQUESTS
    assert [xid for turn in found for who, xid in turn if who == 7] == list(range(100))
    assert not any(client.paused for client in clients)


def test_watches_come_and_go_in_turns(crowd, frames):
    """In a storm of reconnects, neither restoring nor dropping them happens all at once."""
    cluster, clients = crowd()
    watches = cluster.service().watches
    for client in clients:
        client.send(frames.set_watches(0, exists=[b"/w%d" % n for n in range(50)]))
    assert max(map(len, turns(cluster, clients))) == 1
    for client in clients:
        client.hang_up()
    assert len(watches) == 8 * 50 - REQUESTS
    cluster.pass_ms(100)
    assert not len(watches)


def test_an_event_for_many_connections_leaves_in_turns(crowd, frames, monkeypatch):
    """It still precedes the replies that show the change, and the end of the connection."""
    cluster, clients = crowd()
    for client in clients[1:]:
        client.ask(frames.get(1, b"/p", watch=True))
    monkeypatch.setattr(connections, "WRITES_MAX", 2)
    clients[0].send(frames.set(2, b"/p", b""))
    clients[6].send(frames.close(2))
    cluster.run(1)
    assert [n for n, client in enumerate(clients) if client.replies()] == [0, 1, 6]
    clients[7].send(frames.get(2, b"/p"))
    found = [turn for turn in turns(cluster, clients) if turn]
    assert found == [[(2, -1), (3, -1)], [(4, -1), (5, -1)], [(7, -1), (7, 2)]]


@pytest.mark.parametrize("closes", [True, False])
@catches(ends_all_at_once)
def test_sessions_with_many_ephemerals_end_one_after_the_other(crowd, frames, closes):
    """That holds whether they are closed or expire."""
    cluster, clients = crowd()
    for client in clients:
        client.ask(frames.create(1, b"/e", flags=3) * REQUESTS)
    cluster.service().set_leading(True, cluster.now_ms)
    for client in clients if closes else ():
        client.send(frames.close(2))
    cluster.run(1)
    counts = set()
    for _ in range(130):
        counts.add(len(cluster.service().tree.sessions))
        cluster.pass_ms(100)
    assert counts >= set(range(8))


def test_the_parts_of_large_transactions_count_as_requests(cluster, frames):
    """So a batch has few of them, although they take few bytes."""
    part = pack(">i?i", OpCode.DELETE, False, -1) + frames.delete(0, b"/a-name-of-a-task")[12:]
    multi = frames.request(1, OpCode.MULTI, part * 1_000 + pack(">i?i", -1, True, -1))
    clients = [cluster.connected() for _ in range(12)]
    for client in clients:
        client.send(multi)
    assert max(map(len, turns(cluster, clients))) <= 3


def test_a_listing_is_encoded_once_for_each_change(crowd, frames, monkeypatch):
    """The memory returns soon after."""
    cluster, clients = crowd()
    made = []
    monkeypatch.setattr(reads, "encode_names", lambda it: made.append(it) or encode_strings(it))
    for names in (NAMES, [*NAMES[1:], b"new"]):
        for client in clients:
            assert Reader(client.ask(frames.children(1, b"/p"))[0].body).strings() == names
        clients[0].ask(frames.delete(1, b"/p/" + NAMES[0]) + frames.create(2, b"/p/new"))
    assert len(made) == 2
    cluster.pass_ms(listing_cache.KEEP_MS + 200)
    assert not cluster.service().tree.state.replies.listings.size_bytes


def test_many_names_are_encoded_like_few():
    """Blocks of one length and of several give the same bytes."""
    names = [b"%d" % n for n in range(1_500)]
    assert listing_cache.encode_names(names) == encode_strings(names)


def test_descendants_in_pages_are_counted_without_a_walk(crowd, frames):
    """A sibling whose name begins alike does not count."""
    cluster, (client, *_) = crowd(packing=Packing(paged_from=0, page_slots=4))
    client.ask(b"".join(frames.create(1, it) for it in (b"/pp", b"/pp/a", b"/p/%s/a" % NAMES[0])))
    assert len(cluster.service().tree.state.znodes.loose) < len(NAMES)
    (reply,) = client.ask(frames.request(1, OpCode.GET_ALL_CHILDREN_NUMBER, encode_buffer(b"/p")))
    assert reply.body == pack(">i", len(NAMES) + 1)


def test_a_contender_gets_its_verdict_with_its_create(crowd, frames):
    """Even while others wait: after the next create, the node would not know its znode."""
    cluster, clients = crowd()
    for client in clients[2:]:
        client.send(frames.children(1, b"/p"))
    for client, name in zip(clients, (b"a__lock__", b"b__lock__"), strict=False):
        create = frames.create(1, b"/" + name, flags=3)
        for at in range(0, len(create), 20):  # a long chunk would wait unparsed
            client.send(create[at : at + 20])
        client.send(frames.request(2, OpCode.MAY_HOLD, encode_buffer(b"/") + encode_buffer(name)))
    cluster.run(1)
    assert all(b"__lock__" in client.replies()[1].body for client in clients[:2])
