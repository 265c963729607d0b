"""Calls that hang or crash in real processes fail alone, and need no operator."""

import asyncio
import inspect
import logging
import os
import re
import signal
import socket
import sys
from contextlib import closing
from pathlib import Path

import pytest

import quorate
from quorate.node.objects.runners import _Link
from support.harmful import LOCK, Harmful
from support.harness import PATIENCE, SteadyCluster, is_alive, wait_until

pytestmark = pytest.mark.process

FILE = Path(inspect.getfile(Harmful))
OBJECTS = ["--objects", f"{FILE}:Harmful"]


def fails(call, argument: object, what: str, mark: str = "") -> None:
    """The error names class and method, what happened, and a line with this comment."""
    with pytest.raises(quorate.CallFailed, match=rf"^Harmful\.{call.__name__}: it {what}") as error:
        call(argument)
    if mark:
        line = int(re.search(r" at harmful\.py:(\d+);", str(error.value))[1])
        assert FILE.read_text().splitlines()[line - 1].endswith(f"# {mark}")


def test_an_embedded_member_outlives_a_crash_and_passes_log_records_on(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Its runners end with it."""
    with quorate.member(1, tmp_path, objects=[Harmful]) as member:
        it = member.client.object("/it", Harmful)
        fails(it.do, "crash", "crashed with SIGSEGV", "crash")
        assert member.client.exists("/it") is None
        fails(it.do, "exit", "exited with code 3")
        assert (it.do("log"), member.local("/it", Harmful).seen) == (1, ["log"])
        assert ("harmful", 30, "seen 1") in caplog.record_tuples
        processes = it.runner()
    assert os.getpid() not in processes
    assert not any(map(is_alive, processes))


@pytest.mark.long
def test_runners_follow_the_program_of_an_embedded_member(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """It releases a lock that it held at the start, and sets a log level."""
    with LOCK:
        member = quorate.member(1, tmp_path, objects=[Harmful]).open()
    with closing(member):
        it = member.client.object("/it", Harmful)
        assert [it.do("lock"), it.do("log")] == [1, 2]
        assert "in detail" not in caplog.messages
        caplog.set_level(logging.INFO, "harmful")
        wait_until(lambda: it.do("log") and "in detail" in caplog.messages, PATIENCE, "it is shown")


def test_a_link_that_is_given_up_passes_on_no_further_frame() -> None:
    """The keeper's reports of both runners may come together, and the first may replace it."""

    async def read() -> list[bytes | None]:
        frames: list[bytes | None] = []
        own, other = socket.socketpair()
        with own, other:
            other.sendall(b"\0\0\0\1a\0\0\0\1b")
            link = _Link(own, lambda frame: (frames.append(frame), link.detach()))
            link._read()
        return frames

    assert asyncio.run(read()) == [b"a"]


def children() -> set[int]:
    files = Path("/proc/self/task").glob("*/children")
    return {int(pid) for file in files for pid in file.read_text().split()}


@pytest.mark.skipif(sys.platform != "linux", reason="finds the keeper in /proc")
def test_a_member_replaces_a_keeper_that_has_ended_before_its_first_call(tmp_path: Path) -> None:
    """The node learns of that only when it asks for a runner."""
    before = children()
    with quorate.member(1, tmp_path, objects=[Harmful]) as member:
        (keeper,) = children() - before
        os.kill(keeper, signal.SIGKILL)
        os.waitid(os.P_PID, keeper, os.WEXITED | os.WNOWAIT)
        assert member.client.object("/it", Harmful, timeout_ms=5_000).do("nothing") == 1


@pytest.mark.long
def test_an_embedded_member_ends_a_regular_expression(tmp_path: Path) -> None:
    """No thread of the program itself could."""
    with quorate.member(1, tmp_path, objects=[Harmful]) as member:
        it = member.client.object("/it", Harmful)
        fails(it.do, "match", "was ended after", "match")
        assert it.do("nothing") == 1


@pytest.mark.long
def test_no_harm_reaches_a_node_or_another_clients_lock(tmp_path: Path) -> None:
    """Also if the caller repeats it."""
    with SteadyCluster(tmp_path, 3, OBJECTS) as cluster:
        cluster.start()
        with (
            quorate.connect_sync(cluster.servers) as holder,
            quorate.connect_sync(cluster.servers, session_timeout_ms=40_000) as client,
            holder.lock("/lock") as hold,
            hold.outside(),  # the caller plays another process
        ):
            it, epoch = client.object("/it", Harmful), cluster.leader().status()["epoch"]
            assert it.do("nothing") == 1
            fails(it.do, "match", "was ended after", "match")
            fails(it.do, "sleep", "was ended after waiting for 10 s", "sleep")
            fails(it.do, "loop", "needs more steps", "loop")
            fails(it.root, 10_000_000, "was ended after", "root")
            for _ in range(20):
                fails(it.do, "crash", "crashed with SIGSEGV", "crash")
            if sys.platform == "linux":
                with pytest.raises(MemoryError):
                    it.do("swell")
            assert (it.do("nothing"), hold.is_sure) == (2, True)
        assert all(node.is_running for node in cluster.nodes.values())
        assert cluster.leader().status()["epoch"] == epoch
        cluster.leader().wait_logged("Harmful.do on /it crashed with SIGSEGV at harmful.py:")


@pytest.mark.long
def test_a_node_replaces_its_processes_and_leaves_none_behind(tmp_path: Path) -> None:
    """An operator or the kernel kills a runner, then its keeper, then the node."""
    with SteadyCluster(tmp_path, 1, OBJECTS) as cluster:
        cluster.start()
        with quorate.connect_sync(cluster.servers) as client:
            it = client.object("/it", Harmful)
            for number in range(2):
                os.kill(victim := it.runner()[number], signal.SIGKILL)
                wait_until(lambda victim=victim: not is_alive(victim), PATIENCE, "it has ended")
                assert it.do("nothing") == number + 1
            processes = it.runner()
        cluster.nodes[1].kill()
        wait_until(lambda: not any(map(is_alive, processes)), PATIENCE, "its children have ended")
