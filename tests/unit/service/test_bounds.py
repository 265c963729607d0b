"""What strangers may cost (faults: bad input, floods, slow readers, half-open connections)."""

from struct import pack

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.errors import SettingsError
from quorate.protocol.four_letter import ServerInfo
from quorate.service.settings import ServiceSettings


@pytest.mark.parametrize(
    "garbage",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        pack(">i", -1),
        pack(">i", 0),
        pack(">i", 2**31 - 1),
        pack(">i", 44) + bytes(24) + pack(">i", -7) + bytes(16),
    ],
)
def test_a_garbage_handshake_ends_only_its_connection(cluster, frames, garbage):
    """No answer, a closed connection, and the neighbours notice nothing."""
    other = cluster.connected()
    client = cluster.client()
    client.send(garbage)
    cluster.run()
    assert client.closed
    assert client.received == b""
    assert [r.error for r in other.ask(frames.create(1, b"/a"))] == [0]


@pytest.mark.parametrize("length", [-1, 0, 7, 0xFFFFF + 1, 2**31 - 1])
def test_a_bad_length_ends_the_connection_before_anything_is_kept(cluster, frames, length):
    """Frames before the bad one are still taken; its own bytes never are."""
    client = cluster.connected()
    client.send(frames.create(1, b"/a") + pack(">i", length) + b"x" * 100)
    cluster.run()
    assert client.closed
    assert b"/a" in cluster.service().tree.znodes


def test_check_outside_a_multi_ends_the_connection(cluster, frames):
    """As ZooKeeper 3.8 does."""
    client = cluster.connected()
    client.ask(frames.on_watches(1, 13, b"/", 0))
    assert client.closed


def test_a_half_open_connection_is_closed(make_cluster, frames):
    """Without a handshake the connection ends in time; with one it stays."""
    cluster = make_cluster(handshake_timeout_ms=1_000)
    slow, good = cluster.client(), cluster.connected(timeout_ms=10_000)
    slow.send(frames.connect()[:20])
    cluster.pass_ms(900)
    assert not slow.closed
    cluster.pass_ms(200)
    assert slow.closed
    assert not good.closed


def test_refused_connections_are_counted_for_mntr(cluster):
    """The listener reports them; ``mntr`` shows it as ``connection_rejected``."""
    cluster.service().connections.counters.refused += 1
    assert cluster.service().statistics().connections_refused == 1


def test_a_flood_of_writes_is_paused_and_resumed(make_cluster, frames):
    """Reading stops at the bound of outstanding bytes and goes on when they are applied."""
    cluster = make_cluster(connection_outstanding_bytes_max=2_000, frame_bytes_max=1_000)
    client = cluster.connected()
    client.ask(frames.create(0, b"/a"))
    for xid in range(1, 6):
        client.send(frames.set(xid, b"/a", b"x" * 500))
    cluster.flush()
    assert client.paused
    cluster.run()
    assert not client.paused
    assert [r.xid for r in client.replies()] == [1, 2, 3, 4, 5]


def test_everybody_is_paused_when_the_whole_service_has_too_much(make_cluster, frames):
    """The bound over all connections pauses those who go on sending."""
    cluster = make_cluster(outstanding_bytes_max=1_000)
    clients = [cluster.connected() for _ in range(4)]
    for client in clients:
        client.send(frames.set(1, b"/zookeeper", b"x" * 400))
    cluster.flush()
    assert [client.paused for client in clients] == [False, False, True, True]
    cluster.run()
    assert not any(client.paused for client in clients)


def test_reads_of_much_data_do_not_fill_the_memory(make_cluster, frames):
    """Output of one turn stays near its bound; everything is answered in the end."""
    cluster = make_cluster(output_bytes_max=10_000)
    client = cluster.connected()
    client.ask(frames.create(0, b"/big", b"x" * 4_000))
    client.send(b"".join(frames.get(xid, b"/big") for xid in range(1, 101)))
    largest = 0
    answers = []
    cluster.flush()
    while client.received:
        largest = max(largest, len(client.received))
        answers += client.replies()
        assert cluster.service().wants_turn or len(answers) == 100
        cluster.flush()
    assert [reply.xid for reply in answers] == list(range(1, 101))
    assert all(len(reply.data) == 4_000 for reply in answers)
    assert largest < 20_000
    assert not cluster.service().wants_turn


def test_a_client_that_does_not_read_is_not_served_more(make_cluster, frames):
    """While the driver reports congestion, reads wait and reading is paused."""
    cluster = make_cluster()
    client = cluster.connected()
    service = cluster.service()
    service.connections.set_congested(client.number, True)
    cluster.flush()
    assert client.paused
    client.send(frames.get(1, b"/zookeeper"))
    cluster.run()
    assert client.replies() == []
    service.connections.set_congested(client.number, False)
    cluster.flush()
    assert not client.paused
    assert [r.xid for r in client.replies()] == [1]


def test_a_connection_that_dies_leaves_nothing_behind(cluster, frames):
    """Writes under way are applied without replies; no table knows the client any more."""
    client = cluster.connected()
    client.send(frames.create(1, b"/a") + frames.sync(2) + frames.get(3, b"/a"))
    cluster.gather()
    client.hang_up()
    cluster.run()
    service = cluster.service()
    assert b"/a" in service.tree.znodes
    assert client.received == b""
    assert not (
        service._clients
        or service.barriers.syncs
        or service.connections.admission._connections
        or service.connections._paused
    )
    assert service.statistics().outstanding_bytes == 0


FRAME_LIKE = st.builds(
    lambda length, xid, opcode, body: pack(">iii", length, xid, opcode) + body,
    st.integers(-3, 60) | st.sampled_from([2**31 - 1, -(2**31), 0xFFFFF]),
    st.integers(-10, 10),
    st.integers(-12, 25) | st.integers(99, 108),
    st.binary(max_size=60),
)


@pytest.mark.long
@settings(max_examples=150, deadline=None)
@given(
    chunks=st.lists(st.binary(max_size=80) | FRAME_LIKE, max_size=12),
    opening=st.sampled_from(["none", "handshake", "cut"]),
)
def test_random_bytes_disturb_nobody_else(make_cluster, frames, chunks, opening):
    """Whatever one connection sends, nothing raises, memory is bounded, others are served."""
    cluster = make_cluster()
    other = cluster.connected()
    other.ask(frames.get(1, b"/zookeeper", watch=True))
    client = cluster.client()
    if opening != "none":
        handshake = frames.connect()
        client.send(handshake if opening == "handshake" else handshake[:-3])
        cluster.run()
    for chunk in chunks:
        client.send(chunk)
        cluster.run(1)
    service = cluster.service()
    state = service._clients.get(client.number)
    if state is not None:
        assert len(state.bytes_in._held) < 4 + 0xFFFFF
    assert [(r.xid, r.error) for r in other.ask(frames.create(2, b"/ok"))] == [(2, 0)]
    assert not other.closed
    client.hang_up()
    assert len(service.watches) == 1


@settings(max_examples=100, deadline=None)
@given(
    opcode=st.sampled_from([*range(1, 10), 11, 12, *range(14, 23), *range(100, 108), -11, 500]),
    body=st.binary(max_size=60),
)
def test_any_opcode_with_any_body_is_answered_or_closed(make_cluster, frames, opcode, body):
    """No request is lost: a reply with its xid, or the end of the connection."""
    cluster = make_cluster()
    client = cluster.connected()
    replies = [r for r in client.ask(frames.request(7, opcode, body)) if r.xid != -1]
    assert client.closed or [reply.xid for reply in replies] in ([7], [-2], [-4])


def test_impossible_settings_are_refused_with_a_reason():
    """Settings that contradict each other name what to change."""
    with pytest.raises(SettingsError, match="session timeouts"):
        ServiceSettings(session_timeout_min_ms=5, session_timeout_max_ms=4)
    with pytest.raises(SettingsError, match="frame_bytes_max"):
        ServiceSettings(connection_outstanding_bytes_max=10)
    with pytest.raises(SettingsError, match="super_digest"):
        ServiceSettings(super_digest="boss")


def test_four_letter_words_are_answered_and_hung_up(cluster, frames):
    """A word in one chunk or byte by byte, with or without a line end."""
    cluster.service().words.view.info = lambda: ServerInfo(mode="follower", node_id=1)
    cluster.connected()
    for chunks in ([b"ruok"], [b"r", b"u", b"o", b"k"], [b"ruok\n"]):
        client = cluster.client()
        for chunk in chunks:
            client.send(chunk)
        cluster.flush()
        assert (client.received, client.closed) == (b"imok", True)
    client = cluster.client()
    client.send(b"stat")
    cluster.flush()
    assert b"Mode: follower\n" in client.received
    assert b"\n /10.0.0.1:0[1](queued=0,recved=0,sent=1)\n" in client.received


def test_a_request_that_never_ends_is_given_up_with_its_session(cluster, frames):
    """Slowloris: bytes come now and then, the request does not end; a quick one may take long."""
    slow, good = cluster.connected(timeout_ms=5_000), cluster.connected(timeout_ms=5_000)
    slow.send(pack(">iii", 100_000, 1, 5))
    for _ in range(11):
        slow.send(b"x")
        good.ask(frames.ping())
        cluster.pass_ms(500)
    assert slow.closed
    assert not good.closed
    assert [bye.reason for bye in cluster.service().connections.take_closed_connections()] == [
        "its request does not end"
    ]


def test_parts_of_requests_are_bounded_for_all_clients_together(make_cluster, frames):
    """Who holds the oldest part is let go first, so that nobody else waits for them."""
    cluster = make_cluster(outstanding_bytes_max=100_000)
    hoarders = [cluster.connected() for _ in range(30)]
    for client in hoarders:
        client.send(pack(">iii", 1_000_000, 1, 5) + bytes(9_000))
    cluster.pass_ms(10, step_ms=10)
    held = cluster.service().connections.admission.unfinished.size_bytes
    assert 90_000 < held <= 100_000
    assert [client.closed for client in hoarders] == [True] * 19 + [False] * 11
    for client in hoarders[19:]:
        client.hang_up()
    assert (
        cluster.service().connections.admission.unfinished.size_bytes,
        cluster.service().connections.admission.unfinished.since_ms,
    ) == (
        0,
        {},
    )


def test_many_clients_share_what_may_be_outstanding(make_cluster, frames):
    """While nothing is committed a thousand clients hold not much more than the bound for all."""
    cluster = make_cluster(outstanding_bytes_max=4 << 20)
    crowd = [cluster.connected() for _ in range(200)]
    for client in crowd:
        client.send(frames.sync(1))
    for xid in range(2, 52):
        for client in crowd:
            if not client.paused:
                client.send(frames.set(xid, b"/zookeeper", b"x" * 4_000))
        cluster.flush()
    assert all(client.paused for client in crowd)
    service = cluster.service()
    assert sum(c.outstanding_bytes for c in service._clients.values()) < 6 << 20
    cluster.run(60)
    assert not any(client.paused for client in crowd)
    assert all(client.replies()[-1].error == 0 for client in crowd)


def test_many_small_requests_behind_a_sync_are_bounded_by_their_number(make_cluster, frames):
    """Each costs more than its bytes; reading stops at the bound and goes on after the sync."""
    cluster = make_cluster(connection_requests_max=100)
    client = cluster.connected()
    client.send(frames.sync(1) + b"".join(frames.get(xid, b"/") for xid in range(2, 402)))
    cluster.flush()
    assert client.paused
    cluster.run(10)
    assert not client.paused
    assert [reply.xid for reply in client.replies()] == list(range(1, 402))


def test_a_reply_that_is_too_long_is_refused(make_cluster, frames):
    """A list of children that the client could not take is an error, and others are answered."""
    cluster = make_cluster(reply_bytes_max=2_000, output_bytes_max=2_000)
    client = cluster.connected()
    for number in range(120):
        client.send(frames.create(number, b"/%020d" % number))
    client.ask(b"")
    replies = client.ask(frames.children(200, b"/") + frames.exists(201, b"/"))
    assert [(reply.xid, reply.error) for reply in replies] == [(200, -5), (201, 0)]


def test_watches_are_bounded_for_all_clients_together(make_cluster, frames):
    """Whoever asks for one too many is let go; what others watch stays."""
    cluster = make_cluster(watches_max=3)
    first, second = cluster.connected(), cluster.connected()
    first.ask(frames.exists(1, b"/a", watch=True) + frames.exists(2, b"/b", watch=True))
    second.ask(frames.exists(1, b"/a", watch=True) + frames.exists(2, b"/b", watch=True))
    assert (first.closed, second.closed) == (False, True)
    assert len(cluster.service().watches) == 2


def test_long_paths_are_refused_before_they_enter_the_log(make_cluster, frames):
    """Alone, in a multi and in a command to be done exactly once; long data is no long path."""
    cluster = make_cluster(path_bytes_max=100)
    client = cluster.connected()
    path, fine = b"/" + b"x" * 100, b"/" + b"y" * 99
    create = frames.create(1, path)[12:]
    part = pack(">i?i", 1, False, -1) + create
    end = pack(">i?i", -1, True, -1)
    requests = [
        frames.create(1, path),
        frames.request(2, 14, part + end),
        frames.request(3, 0x71750001, pack(">qqi", 1, 1, 1) + create),
        frames.create(4, fine),
        frames.create(5, b"/z", b"d" * 5_000),
        frames.set(6, b"/z", b"d" * 5_000),
    ]
    client.send(b"".join(requests))
    cluster.gather()
    assert not any(path in payload for _, payload in cluster.log)
    cluster.run()
    assert [(reply.xid, reply.error) for reply in client.replies()] == [
        *((1, -8), (2, -8), (3, -8)),
        *((4, 0), (5, 0), (6, 0)),
    ]
