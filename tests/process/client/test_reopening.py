"""A client at module level: opened again, on another event loop, and under the pytest fixtures."""

import asyncio
import gc
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

import quorate
from quorate.objects import shipped
from quorate.testing import QuorateServer
from support.harness import environment

pytestmark = pytest.mark.process


def test_a_blocking_client_opens_again_and_its_holds_stay_lost(server):
    """Recipes use the new session; an old hold can neither write nor release a new one."""
    client = quorate.connect_sync(server.hosts)
    lock, job = client.lock("/again"), client.job("/again-job", print, every_ms=10**9)
    with client:
        client.authenticate("digest", "ann:secret")  # after the watch, it would yield MISSED
        first, old, events = client.session.id, lock.acquire(), client.watch("/unchanged").open()
        job.open()
        with pytest.raises(quorate.UsageError, match="open already"):
            client.open()
    with pytest.raises(quorate.ClientClosed):
        client.get("/")
    with client, lock as hold, job:
        old.release()
        assert (old.is_sure, hold.is_sure, list(events)) == (False, True, [])
        assert client.session.id != first and hold.fence > old.fence
        with pytest.raises(quorate.DidNotHappen), client.transaction(under=old) as change:
            change.create("/under-old")
        assert client.exists("/under-old") is None
        assert ("digest", "ann") in client.whoami()


def test_open_may_be_tried_again(server):
    """The failed attempt has closed the client."""
    client = quorate.connect_sync(server.hosts, request_timeout_ms=300)
    with server.pause(), pytest.raises(quorate.Unreachable):
        client.open()
    with pytest.raises(quorate.ClientClosed):
        client.get("/")
    client._engine._settings = client._engine._settings._replace(request_timeout_ms=30_000)
    with client:
        assert client.exists("/")


def test_a_client_that_is_dropped_after_its_first_use_warns(server):
    """A program that makes one for each request would pile up threads."""
    client = quorate.connect_sync(server.hosts)
    client.get("/")
    opening = client._engine._opening
    with pytest.warns(ResourceWarning, match="unclosed quorate client"):
        del client
        gc.collect()
    opening.stop()


@pytest.mark.parametrize("groups", [1, 2])
def test_an_asyncio_client_opens_again_on_another_loop(groups):
    """What was left open in the first life neither works in the second nor disturbs it."""

    async def live(earlier):
        async with client, cache, setting:
            await client.ensure("/fed")
            hold, feed, member = await lock.acquire(), client.feed("/fed"), members.join()
            await asyncio.gather(feed.next(), member.open(), job.open())
            await cache.set(b"%d" % hold.fence)
            assert int((await cache.get()).data) == await setting.get() == hold.fence
            assert int((await unentered.get()).data) == hold.fence
            left = await client.job("/left", print, every_ms=10**9).open()
            assert await counter.add() == (2 if earlier else 1)
            if earlier:
                old_hold, old_feed, old_member, old_job = earlier
                await asyncio.gather(old_hold.release(), old_member.close(), old_job.close())
                with pytest.raises(quorate.ClientClosed):
                    await old_feed.next()
                await old_feed.close()
                with pytest.raises(quorate.HoldLostBefore):
                    async with client.transaction(under=old_hold) as change:
                        change.create("/under-old")
                await client.create("/fed/new")
                await feed.next(timeout_ms=30_000)
                assert (old_hold.is_sure, hold.is_sure) == (False, True)
                assert len(await members.get()) == 1
            return hold, feed, member, left

    with QuorateServer(groups=groups, objects="quorate.objects.shipped:Counter") as server:
        client = quorate.connect(server.hosts)
        lock, members = client.lock("/lock"), client.members("/members")
        cache, setting = client.cache("/value"), client.follow("/value", int)
        job = client.job("/job", print, every_ms=10**9)
        counter = client.object("/counter", shipped.Counter)
        unentered = client.cache("/value")
        earlier = asyncio.run(live(None))
        with pytest.raises(quorate.ClientClosed, match="with TestClient"):
            asyncio.run(client.get("/"))
        asyncio.run(live(earlier))


@pytest.mark.filterwarnings(
    "ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"
)
def test_a_client_whose_loop_has_ended_opens_again(server):
    """Its connection closes, so its lock passes on."""
    client = quorate.connect(server.hosts)

    async def forget():
        await client.open()
        return await client.lock("/loop").acquire()

    async def again():
        async with client, client.lock("/loop", timeout_ms=30_000):
            assert "event loop has ended" in old.lost

    old = asyncio.run(forget())
    asyncio.run(again())
    old = None
    gc.collect()


def run_suite(tmp_path, name, *options):
    """Run a suite from this folder; a silent port stands for production, and nobody may dial it."""
    with closing(socket.create_server(("127.0.0.1", 0))) as production:
        variables = {
            "QUORATE_SERVERS": f"quorate+tls://127.0.0.1:{production.getsockname()[1]}/shop",
            "QUORATE_AUTH": "shop:secret",
        }
        suite = tmp_path / "test_shop.py"
        suite.write_text(Path(__file__).with_name(name).read_text())
        command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "--show-capture=no"]
        done = subprocess.run(
            [*command, *options, suite.name],
            cwd=tmp_path,
            env=environment() | variables,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        production.setblocking(False)
        with pytest.raises(BlockingIOError):
            production.accept()
        return done.stdout


def test_an_applications_tests_never_reach_production(tmp_path):
    """``shop_suite`` is such an application with its tests."""
    assert "10 passed" in run_suite(tmp_path, "shop_suite.py", "-W", "error::ResourceWarning")


def test_nor_does_what_they_leave_behind(tmp_path):
    """If all tests have the fixture, that holds until the process ends."""
    output = run_suite(tmp_path, "leaky_suite.py")
    assert "1 passed" in output and "at exit: refused, refused" in output


def test_a_suite_with_its_own_fixture_of_that_name_works_as_released(tmp_path):
    """Whatever its value and scope, it may set the variables and use clients without hosts."""
    assert "5 passed" in run_suite(tmp_path, "own_fixture_suite.py")
