"""What kazoo and a raw session meet when a path moves to another group."""

import random
import threading

import pytest
from kazoo.client import KazooClient

import quorate
from faults.wire_session import SessionOver, WireSession
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import ErrorCode
from support.groups import Groups
from support.harness import PATIENCE, started, wait_until

pytestmark = pytest.mark.process

COUNT = 3


@pytest.fixture(scope="module")
def groups(tmp_path_factory):
    with Groups(tmp_path_factory.mktemp("groups"), COUNT) as running:
        running.start()
        yield running


def test_rc_5_a_retry_gets_the_first_result_although_the_path_has_left(groups):
    """Once its session has expired, it cannot be sent at all."""
    session = WireSession([groups[1].servers], random.Random(0), pytest.fail, timeout_ms=4_000)
    write = wire.once(wire.set_data(b"/leaving", b"once"), 1, 1)
    with quorate.connect_sync(groups.servers) as client:
        client.create("/leaving")
        first, _ = session.ask(write, wire.create(b"/alive", flags=1))
        client.place("/leaving", group=3)
        session.connect()
        again, new = session.ask(write, wire.once(wire.set_data(b"/leaving", b"new"), 2, 1))
        assert (again.error, again.body, new.error) == (0, first.body, ErrorCode.NO_AUTH)
        session.leave()
        wait_until(lambda: not client.exists("/alive"), PATIENCE, "the session expires")
        with pytest.raises(SessionOver):
            session.connect()
        assert (client.get("/leaving").data, client.get("/leaving").version) == (b"once", 1)


def test_a_zookeeper_client_cannot_follow(groups):
    """Its ephemeral znode stops a move unless that is forced, which ends its session."""
    lost = threading.Event()
    with quorate.connect_sync(groups.servers) as ann, started(KazooClient(groups.servers)) as kazoo:
        kazoo.create("/theirs/folder/node", ephemeral=True, makepath=True)
        kazoo.add_listener(lambda state: lost.set() if state == "LOST" else None)
        with pytest.raises(quorate.Refused, match="force"):
            ann.move("/theirs", group=2)
        ann.move("/theirs", group=2, force=True)
        assert lost.wait(PATIENCE)


def test_a_move_fires_the_watches_of_a_zookeeper_client(groups):
    """It would otherwise wait for events that only the other group has."""
    fired = threading.Event()
    with quorate.connect_sync(groups.servers) as ann, started(KazooClient(groups.servers)) as kazoo:
        kazoo.create("/observed/folder", makepath=True)
        kazoo.get_children("/observed/folder", watch=lambda _event: fired.set())
        ann.move("/observed", group=2)
        assert fired.wait(PATIENCE)
