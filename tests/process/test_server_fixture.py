"""The ``quorate_server`` fixture, used as the tests of an application would use it."""

import asyncio
import re
import socket
import subprocess
import sys
import threading

import pytest
from kazoo.client import KazooClient

import quorate
from quorate.testing import QuorateServer
from support.harness import PATIENCE, SOURCE, environment, is_alive, started, wait_until

pytestmark = pytest.mark.process


def run_pytest(directory, text):
    (directory / "test_app.py").write_text(text)
    command = [sys.executable, "-X", "dev", "-m", "pytest", "-W", "error", "--strict-markers"]
    return subprocess.run(
        command, cwd=directory, env=environment(), capture_output=True, text=True, check=False
    )


@pytest.mark.short
def test_expire_ends_one_session_of_any_client(quorate_server):
    """Ephemerals are gone on return, the client reports the loss, and others are unaffected."""
    hosts = quorate_server.hosts
    with quorate.connect_sync(hosts) as ours, started(KazooClient(hosts)) as kazoo:
        states = []
        kazoo.add_listener(states.append)
        ours.create("/ours", ephemeral=True)
        kazoo.create("/kazoo", ephemeral=True)
        quorate_server.expire(kazoo)
        assert ours.exists("/kazoo") is None
        wait_until(lambda: states == ["SUSPENDED", "LOST", "CONNECTED"], PATIENCE, "kazoo is told")
        old = kazoo.exists("/ours").ephemeralOwner
        quorate_server.expire(ours)
        assert kazoo.exists("/ours") is None
        wait_until(lambda: ours.session.id not in (0, old), PATIENCE, "a new session")
        quorate_server.expire(old)  # has ended already


def test_a_long_cut_expires_the_session(quorate_server):
    """Reconnecting does not get around a cut; the client learns of the expiry when it heals."""
    hosts = quorate_server.hosts
    with quorate.connect_sync(hosts) as other, started(KazooClient(hosts, timeout=5)) as kazoo:
        states = []
        kazoo.create("/kazoo", ephemeral=True)
        kazoo.add_listener(states.append)
        with quorate_server.cut(kazoo):
            wait_until(
                lambda: states and not other.exists("/kazoo"), PATIENCE, "the session expires"
            )
            assert states == ["SUSPENDED"]
            quorate_server.expire(kazoo)  # it is still known, although it hides its id now
        wait_until(lambda: states == ["SUSPENDED", "LOST", "CONNECTED"], PATIENCE, "kazoo is told")


@pytest.mark.parametrize("fault", ["cut", "pause", "stop"])
def test_a_write_waits_for_the_end_of_a_short_fault(quorate_server, fault):
    """Faults work from a coroutine, and the session survives them."""

    async def main():
        async with quorate.connect(quorate_server.hosts) as client:
            await client.create("/mine", ephemeral=True)
            with getattr(quorate_server, fault)():
                write = asyncio.ensure_future(client.set("/mine", b"x" * 500_000))
                await asyncio.sleep(0.3)
                assert not write.done()
            await write
            assert (await client.get("/mine")).data == b"x" * 500_000

    asyncio.run(main())


def test_restart_and_disconnect_keep_the_session(quorate_server):
    """The client is suspended once for each, and keeps its ephemerals."""
    with started(KazooClient(quorate_server.hosts)) as kazoo:
        states = []
        kazoo.add_listener(states.append)
        kazoo.create("/kazoo", ephemeral=True)
        for fault in (quorate_server.restart, lambda: quorate_server.disconnect(kazoo)):
            states.clear()
            fault()
            wait_until(lambda: states == ["SUSPENDED", "CONNECTED"], PATIENCE, "kazoo is back")
            assert kazoo.exists("/kazoo")
        assert kazoo.command(b"ruok") == "imok"


def test_the_hangup_timeout_is_granted_and_no_fault_triggers_it(quorate_server):
    """The relay is invisible to the node, so it must not hang up in a client's name."""
    hosts = quorate_server.hosts
    with quorate.connect_sync(hosts) as client, client.lock("/a") as hold:
        assert client.hangup_timeout_ms == 500
        with quorate_server.cut(client), quorate.connect_sync(hosts) as other:
            quorate_server.disconnect(client)
            assert not hold.wait_over(timeout_ms=1000)
            assert other.exists(hold.path)


def test_mistakes_are_refused_at_once(quorate_server):
    """Each message says what to do."""
    with pytest.raises(quorate.UsageError, match="not a quorate client"):
        quorate_server.cut("web-1")
    with pytest.raises(quorate.UsageError, match="connect it to"):
        quorate_server.expire(KazooClient(quorate_server.hosts))
    with pytest.raises(quorate.UsageError, match="chooses listen itself"):
        QuorateServer(listen=quorate_server.hosts)
    with (
        quorate.connect_sync(quorate_server.hosts) as client,
        quorate_server.pause(),
        pytest.raises(quorate.UsageError, match="end the pause"),
    ):
        quorate_server.expire(client)
    quorate_server.stop()
    with pytest.raises(quorate.UsageError, match="restart"):
        quorate_server.pause()


def test_close_leaves_nothing_behind(monkeypatch):
    """No process, thread or file remains, even with faults in effect."""
    monkeypatch.setenv("QUORATE_OF_THE_APPLICATION", "a node would refuse this")
    threads = set(threading.enumerate())
    with QuorateServer() as server, socket.create_connection(("127.0.0.1", server.port)):
        pid, faults = server._process.pid, [server.cut(), server.pause()]
    for fault in faults:
        fault.end()
    assert not is_alive(pid)
    assert not server._log.parent.exists()
    assert set(threading.enumerate()) <= threads


def test_the_node_ends_with_a_killed_test_run(tmp_path):
    """That holds for a paused node, too."""
    program = """if True:
        import os, quorate.testing
        server = quorate.testing.QuorateServer()
        server.pause()
        print(server._process.pid, flush=True)
        os._exit(0)
    """
    environ = environment() | {"TMPDIR": str(tmp_path)}
    command = [sys.executable, "-c", program]
    pid = int(subprocess.check_output(command, env=environ, start_new_session=True))
    wait_until(lambda: not is_alive(pid), PATIENCE, "the node ends")


def test_failures_show_the_log_and_wrong_settings_are_named(tmp_path):
    """A failed test's report has the node's log; a misspelt setting is an error with a hint."""
    text = (
        "import pytest\n"
        "def test_fails(quorate_server): assert False\n"
        "@pytest.mark.quorate_server(tik='1s')\n"
        "def test_setting(quorate_server): pass\n"
    )
    output = run_pytest(tmp_path, text).stdout
    assert "1 failed, 1 error" in output
    assert "Captured quorate_server call" in output
    assert "--tick" in output


def test_the_examples_on_the_page_pass(tmp_path):
    """The Python blocks of docs/testing.md are a test file that passes without warnings."""
    page = (SOURCE.parent / "docs" / "testing.md").read_text()
    text = "\n".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL))
    done = run_pytest(tmp_path, text)
    assert done.returncode == 0, done.stdout
    assert f"{text.count('def test_')} passed" in done.stdout


@pytest.mark.quorate_server(groups=2)
def test_a_fault_hits_one_of_several_groups(quorate_server):
    """While group 2 is stopped, group 1 serves; afterwards group 2 has its data."""
    with quorate.connect_sync(quorate_server.hosts) as client:
        client.place("/far", group=2)
        client.set("/far", b"kept")
        with quorate_server.groups[2].stop():
            client.create("/near")
            with pytest.raises(quorate.errors.DidNotHappen):
                client.get("/far", timeout_ms=200)
        assert client.get("/far").data == b"kept"


@pytest.mark.quorate_server(groups=2)
def test_a_fault_refuses_a_client_of_another_group(quorate_server):
    """Its session id would name somebody else there."""
    first, second = quorate_server.groups.values()
    kazoo = KazooClient(second.hosts)
    with quorate.connect_sync(first.hosts) as near, quorate.connect_sync(second.hosts) as far:
        with pytest.raises(quorate.errors.UsageError, match=r"use groups\[1\]"):
            second.expire(near)
        for client in (far, kazoo):
            with pytest.raises(quorate.errors.UsageError, match=r"use groups\[2\]"):
                first.cut(client)
        second.expire(far)
