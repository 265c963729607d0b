"""A new cluster opens its first session at the feature level that it is going to have."""

from dataclasses import replace

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.extensions import OWN_CLIENT
from quorate.protocol.handshake import encode_connect
from quorate.replication.log_state import LEVEL_MAX
from quorate.service.server import ServerSettings
from quorate.service.settings import ServiceSettings
from support.server_trio import WALL_MS, Trio

WAITING = ServerSettings(first_level_wait_ms=3_000)


def connect(trio, count):
    """Begin handshakes as quorate's client does."""
    return trio.connect(count, encode_connect(0, 30_000, 0, OWN_CLIENT))


def run_until_session(trio, awake):
    """How long it takes until there is a session, while only these nodes tick; None: 5 s."""
    leader = trio.servers[trio.leader()]
    begin_ms = leader.replica.timekeeper.clock.now_ms
    for now_ms in range(begin_ms + 10, begin_ms + 5_000, 10):
        if leader.service.tree.sessions:
            return now_ms - begin_ms
        for node in awake(now_ms - begin_ms):
            trio.servers[node].tick(now_ms, WALL_MS + now_ms)
        trio.settle()
    return None


@pytest.mark.parametrize("late_ms", [0, 1_000])
def test_the_first_session_waits_for_the_level_and_no_longer(late_ms):
    """A member that answers late delays sessions by about that long, on every node."""
    trio = Trio(settings=WAITING)
    connect(trio, 3)
    waited_ms = run_until_session(trio, lambda at_ms: (1, 2, 3) if at_ms > late_ms else (1, 2))
    assert late_ms < waited_ms < late_ms + 200
    assert trio.servers[1].service.tree.state.level == LEVEL_MAX


def test_a_silent_member_delays_sessions_only_for_a_while():
    """The majority serves at level 0, and opens nothing for a client that has left."""
    trio = Trio(settings=WAITING)
    (server, connection), (_, other) = connect(trio, 1) + connect(trio, 1)
    server.client_closed(connection)
    assert list(server.service.connections.held_handshakes) == [other]
    assert 3_000 <= run_until_session(trio, lambda _: (1, 2)) < 3_100
    assert (server.replica.log_state.level, len(server.service.tree.sessions)) == (0, 1)


def test_a_node_that_offers_no_level_does_not_wait():
    """With ``feature_level_max`` 0 there is nothing to wait for."""
    trio = Trio(settings=replace(WAITING, replica=replace(WAITING.replica, level_offered=0)))
    connect(trio, 1)
    assert run_until_session(trio, lambda _: (1, 2, 3)) < 50


def test_a_zookeeper_client_does_not_wait():
    """It needs no level, and what it sends behind its handshake is checked on arrival."""
    trio = Trio(settings=WAITING)
    ((server, _),) = trio.connect(1)
    assert (server.replica.log_state.level, len(server.service.tree.sessions)) == (0, 1)


def test_writes_behind_a_handshake_that_waits_never_happen():
    """They would pass the cap on data. quorate's client sends none."""
    trio = Trio(settings=WAITING)
    (server, connection), _ = connect(trio, 1) + connect(trio, 1)
    trio.ask((server, connection), wire.create(b"/early", b""))
    run_until_session(trio, lambda _: (1, 2, 3))
    assert connection not in server.service.connections.clients
    assert b"/early" not in server.service.tree.znodes


def test_clients_that_wait_count_as_sessions():
    """They are opened in one turn, which must not pass ``sessions_max``."""
    trio = Trio(settings=replace(WAITING, service=ServiceSettings(sessions_max=5)))
    for _ in range(20):
        ((server, _),) = connect(trio, 1)
    run_until_session(trio, lambda _: (1, 2, 3))
    assert len(server.service.tree.sessions) == 5
