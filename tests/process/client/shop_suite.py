"""An application with clients at module level, and its tests; ``test_reopening.py`` runs them."""

import asyncio
import atexit
import gc
import os
import subprocess
import sys
import threading
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace
from unittest import mock

import pytest
from fastapi import FastAPI
from fastapi.testclient import TestClient

import quorate
from quorate.merging import Count
from quorate.testing import QuorateServer


@dataclass
class Cart:
    items: int = 0

    @quorate.command
    async def add(self) -> int:
        self.items += 1
        return self.items


@dataclass
class Usage:
    calls: Count = field(default_factory=Count)


PRODUCTION, ran = dict(os.environ), threading.Event()
client, blocking = quorate.connect(), quorate.connect_sync(auth=quorate.Sasl("shop", "secret"))
lock, cart = client.lock("/lock"), client.actor("ann", Cart)
orders, worker = client.counter("/orders"), quorate.worker(client, [Cart])
job = client.job("/job", lambda _: ran.set(), every_ms=50)
limit, cache = blocking.follow("/limit", int), blocking.cache("/limit")
usage = blocking.merging("/usage", Usage)


@asynccontextmanager
async def lifespan(_):
    async with client, job, worker:
        yield


app, plain_app, plain = FastAPI(lifespan=lifespan), FastAPI(), quorate.connect()


@app.post("/")
async def order():
    async with lock:
        return await cart.add(), await orders.add()


@pytest.fixture
def web():
    with TestClient(app) as opened:
        yield opened


@pytest.fixture(scope="module")
def lasting():
    with TestClient(plain_app) as opened:
        opened.portal.call(plain.open)
        yield opened.portal
        opened.portal.call(plain.close)
    with pytest.raises(quorate.UsageError, match="request quorate_server"):
        blocking.delete("/", recursive=True)


@pytest.mark.parametrize("number", [1, 2])
def test_each_test_has_its_node_whatever_the_order_of_fixtures(
    web, lasting, quorate_server, number
):
    """Both clients, their recipes and a client that stays open begin anew in each test."""
    blocking.create("/limit", b"%d" % number, acl=[*quorate.CREATOR_ACL, *quorate.OPEN_ACL])
    assert limit.get() == int(cache.get().data) == number
    assert lasting.call(plain.get, "/limit").data == b"%d" % number
    assert web.post("/").json() == [1, 1]
    usage.state.calls.add(1)
    assert usage.seal().calls.so_far() == 1
    with quorate.connect_sync(quorate_server.hosts) as explicit:
        assert explicit.exists("/shop/orders")


def test_a_second_test_client_runs_the_lifespan_again(quorate_server):
    """The job and the worker run again; one that is opened meanwhile, or not at all, is refused."""
    for number in (1, 2):
        ran.clear()
        with TestClient(app) as web:
            with pytest.raises(quorate.UsageError, match="one TestClient at a"), TestClient(app):
                pass
            gc.collect()
            assert web.post("/").json() == [number, number]
            assert ran.wait(30)
        with pytest.raises(quorate.ClientClosed, match="with TestClient"):
            TestClient(app).post("/")


def test_the_blocking_client_reaches_the_fixtures_workers_and_children_follow(quorate_actors):
    """All use the chroot of the variable."""

    async def story():
        async with quorate_actors([Cart]):
            assert await asyncio.to_thread(blocking.actor("bob", Cart).add) == 1

    asyncio.run(story())
    assert "QUORATE_AUTH" not in os.environ
    program = "import quorate; quorate.connect_sync().create('/child')"
    subprocess.run([sys.executable, "-c", program], check=True)
    assert blocking.exists("/child")


@pytest.fixture
def too_early():
    with pytest.raises(quorate.UsageError, match="request quorate_server"):
        quorate.connect_sync().get("/")


@pytest.mark.quorate_server(tick="1s")
def test_a_node_with_settings_waits_for_other_fixtures(monkeypatch, too_early, quorate_server):
    """Those are refused meanwhile, and a variable that the test sets counts for new clients."""
    with QuorateServer() as other:
        monkeypatch.setenv("QUORATE_SERVERS", other.hosts)
        with quorate.connect_sync() as own:
            assert own.server == other.hosts
    assert blocking.exists("/")
    monkeypatch.setenv("QUORATE_SERVERS", "")
    with pytest.raises(quorate.UsageError, match="is empty"):
        quorate.connect_sync()


def test_a_cleared_environment_is_no_choice_of_the_default_cluster(quorate_server):
    """The client is only asked where it would connect."""
    with mock.patch.dict(os.environ, clear=True):
        engine = quorate.connect_sync()._engine
    assert [it.port for it in engine.target(engine._settings, None)[0].endpoints] == [
        quorate_server.port
    ]


def has_real_variable():
    return os.environ["QUORATE_SERVERS"] == PRODUCTION["QUORATE_SERVERS"]


@pytest.fixture(scope="module")
def on_the_real_cluster():
    yield
    assert has_real_variable(), "it must clean up there, although the last test has a node"
    atexit.register(lambda: has_real_variable() or os._exit(1))


def test_without_the_fixture_the_variables_are_back_but_the_client_is_not(on_the_real_cluster):
    """A client that has followed never returns to production."""
    for name in ("QUORATE_SERVERS", "QUORATE_AUTH"):
        assert os.environ[name] == PRODUCTION[name]
    with pytest.raises(quorate.UsageError, match="request quorate_server"):
        blocking.get("/")


class TestAnotherKindOfFixture:
    @pytest.fixture
    def quorate_server(self):
        return SimpleNamespace(hosts="unused")

    def test_it_need_not_be_hashable(self, quorate_actors):
        """The workers only need its address."""
        assert quorate_actors is not None


class TestOneNodeForMany:
    @pytest.fixture(scope="class")
    @classmethod
    def quorate_server(cls):
        with QuorateServer() as server:
            yield server

    @pytest.mark.parametrize("number", [1, 2])
    def test_an_own_fixture_of_that_name_is_followed(self, quorate_server, number):
        """It may have a wider scope."""
        assert blocking.counter("/tests").add() == number
