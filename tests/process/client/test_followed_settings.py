"""Decoded settings on a real node: as an iterator, and through ``get``."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import pytest

import quorate
from process.client.test_client_in_programs import run
from support.harness import PATIENCE, wait_until
from support.local_cluster import logged_server

pytestmark = pytest.mark.process

LONG_MS = PATIENCE * 1000


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with logged_server(tmp_path_factory.mktemp("server")) as node:
        yield node


@pytest.fixture
def client(server):
    with quorate.connect_sync(server.hosts, session_timeout_ms=40_000) as opened:
        yield opened


def test_the_iterator_skips_a_bad_value(server, caplog):
    """It goes on with the next good one, and with the default when the znode is deleted."""

    async def story():
        async with asyncio.timeout(PATIENCE), quorate.connect(server.hosts) as client:
            await client.create("/iterated", b"1\n")
            values = client.follow("/iterated", int, default=0)
            assert await anext(values) == 1
            waiting = asyncio.create_task(values.next())
            await client.set("/iterated", b"many")
            while "/iterated: version 1 is invalid" not in caplog.text:
                await asyncio.sleep(0.01)
            await client.set("/iterated", b"2")
            assert await waiting == 2
            await client.delete("/iterated")
            assert await anext(values) == 0

    asyncio.run(story())


def test_get_reads_only_after_a_change_and_sees_the_callers_writes(client):
    """Also when many threads share the setting."""
    setting = client.follow("/got", decode=int, default=0)

    def add(_):
        written = client.counter("/got").add()
        assert setting.get(timeout_ms=LONG_MS) >= written

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add, range(40)))
    client.set("/got", b"7")
    assert setting.get(timeout_ms=LONG_MS) == 7
    client.set("/got", b"many")
    assert setting.get(timeout_ms=LONG_MS) == 7
    with patch.object(client, "get", side_effect=AssertionError):
        assert setting.get() == 7
    client.close()
    with pytest.raises(quorate.ClientClosed):
        setting.get()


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
