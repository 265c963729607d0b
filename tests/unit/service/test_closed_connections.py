"""Every connection that ends has a reason, told once and counted."""

import re
from pathlib import Path
from struct import pack

import pytest

from quorate.service import service
from quorate.service.monitoring.counters import REASONS
from support.mutants import catches


def told(cluster, node=1):
    return [
        (bye.connection, bye.reason)
        for bye in cluster.service(node).connections.take_closed_connections()
    ]


def test_who_hangs_up_and_who_closes_are_told_apart(cluster, frames):
    """A lost connection, a closed session, a question on the client port."""
    lost, closed, asked = cluster.connected(), cluster.connected(), cluster.client()
    lost.hang_up()
    closed.ask(frames.close(1))
    asked.send(b"ruok")
    cluster.run()
    assert sorted(told(cluster)) == [
        (lost.number, "hung up"),
        (closed.number, "the client closed its session"),
        (asked.number, "four-letter word"),
    ]
    assert told(cluster) == []
    assert sum(cluster.service().connections.counters.closed.values()) == 3


def test_a_goodbye_names_address_and_session(cluster):
    """Whoever reads the log finds the client."""
    client = cluster.connected()
    client.hang_up()
    [closed] = cluster.service().connections.take_closed_connections()
    assert (closed.address, closed.session_id) == ("10.0.0.1", client.session_id)


@pytest.mark.parametrize(
    ("reason", "sent"),
    [
        ("does not speak the protocol", b"\xff" * 8),
        ("it has seen what this node has not yet", "future"),
        ("its session is over", "unknown"),
    ],
)
def test_a_handshake_that_fails_gives_the_reason(cluster, frames, reason, sent):
    """Nonsense, a client that is ahead of this node, a session that nobody has."""
    cluster.connected().ask(frames.create(1, b"/a"))
    sent = {
        "future": frames.connect(zxid=1 << 40),
        "unknown": frames.connect(session_id=2),
    }.get(sent, sent)
    client = cluster.client()
    client.send(sent)
    cluster.run()
    assert client.closed
    assert told(cluster) == [(client.number, reason)]


def test_each_limit_has_its_own_reason(make_cluster, frames):
    """Too many watches, no handshake in time."""
    cluster = make_cluster(watches_per_connection_max=1, handshake_timeout_ms=1_000)
    greedy, silent = cluster.connected(), cluster.client()
    greedy.send(frames.exists(1, b"/a", watch=True) + frames.exists(2, b"/b", watch=True))
    cluster.run()
    cluster.pass_ms(1_100)
    cluster.run()
    assert told(cluster) == [
        (greedy.number, "too many watches"),
        (silent.number, "no handshake in time"),
    ]


@catches("serves-clients-of-ended-sessions")
def test_a_session_that_moves_or_ends_takes_its_connection_along(make_cluster, frames):
    """The old connection is told why it ends, on the node where it is."""
    cluster = make_cluster(nodes=2)
    client = cluster.connected(node=1)
    moved = cluster.client(node=2)
    moved.connect(session_id=client.session_id, password=client.password)
    assert told(cluster, 1) == [(client.number, "its session moved or expired")]
    assert told(cluster, 2) == []
    moved.send(frames.auth(auth=pack(">i", 1)))
    cluster.run()


def test_without_a_leader_clients_are_let_go_with_that_reason(cluster):
    """A node that is cut off gives that reason when it disconnects its clients."""
    client = cluster.connected(timeout_ms=6_000)
    cluster.service().availability.set_serving(False, cluster.now_ms)
    cluster.pass_ms(2_100)
    cluster.run()
    assert client.closed
    assert told(cluster) == [(client.number, "nobody leads")]


def test_every_reason_is_counted_from_zero():
    """Whatever reason the service gives is on the list, and nothing else is."""
    text = "".join(path.read_text() for path in Path(service.__file__).parent.rglob("*.py"))
    given = re.findall(r"\.(?:close|end)\([^()]*(?:\[\w+\])?, \"([^\"]+)\"[,)]", text)
    assert set(given) == set(REASONS)


@pytest.mark.parametrize(
    ("sent", "details"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "it speaks HTTP, which is for the admin address"),
        (pack(">i", 2**31 - 1), "it opened with a frame of 2147483647 bytes"),
        (pack(">i24xi16x", 44, 17), "the handshake's length does not match its password length"),
    ],
)
def test_who_speaks_something_else_is_told_apart_in_the_log(cluster, sent, details):
    """One reason to count, and details about what came."""
    client = cluster.client()
    client.send(sent)
    cluster.run()
    [closed] = cluster.service().connections.take_closed_connections()
    assert closed.reason == "does not speak the protocol"
    assert closed.details.startswith(details)


def test_no_new_sessions_beyond_the_limit(make_cluster, frames):
    """Who has a session keeps it and may move; a new one is refused until others end."""
    cluster = make_cluster(sessions_max=2)
    first, second = cluster.connected(), cluster.connected()
    third = cluster.client()
    assert third.connect() == b""
    assert third.closed
    assert told(cluster) == [(third.number, "too many sessions")]
    again = cluster.client()
    again.connect(session_id=second.session_id, password=second.password)
    assert again.session_id == second.session_id
    first.ask(frames.close(1))
    assert cluster.connected().session_id
