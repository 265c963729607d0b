"""Guarded writes of the blocking client. They need real nodes, since it has threads and sockets."""

import asyncio
import contextvars
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from fastapi import Depends, FastAPI
from fastapi.concurrency import contextmanager_in_threadpool, run_in_threadpool
from fastapi.responses import StreamingResponse
from fastapi.testclient import TestClient

import quorate
from quorate.client.hooks import pairing
from support.harness import PATIENCE
from support.mutants import catches

pytestmark = pytest.mark.process


def break_hold(client, hold):
    with hold.outside():
        client.delete(hold.path)
    assert hold.wait_over(timeout_ms=PATIENCE * 1_000)


def test_a_thread_is_refused_in_the_block_of_its_lost_hold_and_free_after_it(client):
    """A thread with a copy of its context stays refused."""
    path = client.create("/guarded-", sequential=True)
    with pytest.raises(quorate.HoldLostMeanwhile), client.lock(f"{path}/l") as hold:
        client.set(path, b"in time")
        inherited = contextvars.copy_context()
        break_hold(client, hold)
        with pytest.raises(quorate.HoldLostBefore):
            client.set(path, b"late")
    with ThreadPoolExecutor(1) as pool, pytest.raises(quorate.HoldLostBefore):
        pool.submit(inherited.run, client.set, path, b"later").result()
    assert client.set(path, b"free").version == 2


def test_a_blocking_client_in_a_thread_is_guarded_by_an_asyncio_lock(server, client):
    """The thread has the context of the block."""
    path = client.create("/guarded-", sequential=True)

    def work(hold):
        client.set(path, b"in time")
        with hold.outside():
            client.delete(hold.path)
        with pytest.raises(quorate.HoldLostBefore):
            client.set(path, b"late")
        ended.append(True)

    async def main():
        async with quorate.connect(server.hosts) as own, own.lock(f"{path}/l") as hold:
            await asyncio.to_thread(work, hold)
            await hold.wait_over()

    ended = []
    with pytest.raises(quorate.HoldLostMeanwhile):
        asyncio.run(main())
    assert ended and client.get(path).data == b"in time"


def test_an_async_dependency_guards_a_plain_endpoint(server, client):
    """FastAPI gives the endpoint's thread a copy of the request's context."""
    path, app = client.create("/guarded-", sequential=True), FastAPI()

    async def locked():
        async with quorate.connect(server.hosts) as own, own.lock(f"{path}/l") as hold:
            yield hold

    @app.post("/")
    def endpoint(hold=Depends(locked)):  # noqa: B008
        client.set(path, b"in time")
        with hold.outside():
            client.delete(hold.path)
        client.set(path, b"late")

    with pytest.raises(quorate.HoldLost):
        TestClient(app).post("/")
    assert client.get(path).data == b"in time"


def lets_a_block_outlive_its_context(patches):
    patches.put(pairing, "_STEPPERS", ())


@pytest.mark.parametrize("route", ["/dependency", "/stream", "/pool"])
@catches(lets_a_block_outlive_its_context)
def test_a_plain_generator_that_fastapi_steps_is_refused_a_block(client, route):
    """It may call a function that has one, also through a context manager of its own."""
    path, app = client.create("/guarded-", sequential=True), FastAPI()

    def locked():
        with client.lock(f"{path}/l"):
            yield "locked"

    async def in_the_pool():
        async with contextmanager_in_threadpool(client.lock(f"{path}/l")):
            yield

    @contextmanager(locked)()
    def step():
        return client.set(path, b"in time").version

    app.get("/dependency", dependencies=[Depends(locked)])(lambda: None)
    app.get("/pool", dependencies=[Depends(in_the_pool)])(lambda: None)
    app.get("/stream")(lambda: StreamingResponse(locked()))
    app.get("/steps")(lambda: StreamingResponse(str(step()) for _ in range(2)))
    with pytest.raises(quorate.UsageError, match="`async def` dependency"):
        TestClient(app).get(route)
    assert TestClient(app).get("/steps").text == "12"
    assert asyncio.run(run_in_threadpool(step)) == 3


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture
async def held(server):
    async with quorate.connect(server.hosts) as own, own.lock("/held-by-a-fixture") as hold:
        yield hold


@pytest.mark.anyio
async def test_a_fixture_that_anyio_steps_may_have_a_block(held):
    """Its steps run in one task, which keeps the context."""
    assert held.is_sure
