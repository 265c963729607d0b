"""Decoded settings in an outage and in a forked child."""

from __future__ import annotations

import pytest

import quorate
from process.client.test_client_in_programs import run
from support.harness import PATIENCE, wait_until

pytestmark = pytest.mark.process

LONG_MS = PATIENCE * 1000


@pytest.fixture
def client(server):
    with quorate.connect_sync(server.hosts, session_timeout_ms=40_000) as opened:
        yield opened


def test_get_outlasts_an_outage_and_its_session(server, client):
    """Without a known value it raises, because the default might be wrong."""
    client.create("/kept", b"1")
    known, unknown = client.follow("/kept", int), client.follow("/kept", int, default=0)
    assert known.get() == 1
    client.set("/kept", b"2")
    with server.pause():
        assert known.get(timeout_ms=20) == 1
        with pytest.raises(quorate.TimedOut):
            unknown.get(timeout_ms=20)
    assert (known.get(timeout_ms=LONG_MS), unknown.get()) == (2, 2)
    server.expire(client)
    with quorate.connect_sync(server.hosts) as other:
        other.set("/kept", b"3")
    wait_until(lambda: known.get() == 3, PATIENCE, "the value from the next session")


def test_get_follows_changes_in_a_forked_child(server):
    """A setting of a lazy client can stand at module level."""
    program = """
        client = quorate.connect_sync(HOSTS, lazy=True)
        setting, counter = client.follow("/forked", int, default=0), client.counter("/forked")
        print(setting.get(), flush=True)
        if child := os.fork():
            os.waitpid(child, 0)
        for _ in range(2):
            counter.add()
            print(setting.get(timeout_ms=60_000))
    """
    assert run(server, program) == ["0", "1", "2", "3", "4"]
