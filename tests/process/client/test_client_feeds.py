"""``client.feed()`` and the shell's ``feed`` with real threads, signals and other servers."""

import asyncio
import json
import signal
import subprocess
import sys
from contextlib import contextmanager

import machine
import pytest

import quorate
from quorate.tree.watching.feed_ring import RING_BYTES_MAX
from support.behaviour import Threads
from support.behaviour_site import WAIT_MS
from support.harness import PATIENCE, SteadyCluster, environment, quorate_command, wait_until
from support.services import needs_zookeeper

pytestmark = pytest.mark.process


@pytest.mark.parametrize("lazy", [False, True])
def test_a_blocking_feed_runs_beside_other_threads_until_one_closes_it(hosts, lazy):
    """Their calls go on while it waits, it gets each of their writes, and its loop then ends."""
    versions = []

    def read():
        versions.extend(batch.znodes["/a"].stat.version for batch in feed)

    def write():
        for _ in range(50):
            assert client.set("/a", b"").version <= client.get("/a").stat.version

    with quorate.connect_sync(hosts, lazy=lazy) as client:
        client.create("/a", make_parents=True)
        with client.feed("/a") as feed:
            reader = Threads.start(read)
            wait_until(lambda: versions, PATIENCE, "the first batch")
            for writer in [Threads.start(write) for _ in range(3)]:
                writer.result(PATIENCE)
            wait_until(lambda: versions[-1] == 150, PATIENCE, "the last change")
            feed.close()
            reader.result(PATIENCE)
    assert versions == list(range(151))


FORKING = """
import os, sys, quorate
client = quorate.connect_sync(sys.argv[1], lazy=True)
feed = client.feed("/a")
feed.next()
if os.fork():
    os.wait()
else:
    try:
        feed.next(timeout_ms=5_000)
    except quorate.UsageError:
        print(client.feed("/a").next().is_reset)
"""


def test_a_forked_child_is_told_to_open_its_own_feed(hosts):
    """Its parent's would stay silent."""
    command = [sys.executable, "-c", FORKING, hosts]
    assert subprocess.check_output(command, text=True, timeout=PATIENCE) == "True\n"


def test_a_feed_goes_on_at_another_node_when_its_own_is_killed(tmp_path):
    """It gets the changes from before and after the kill once each, without a reset."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        followers = {node.server: node for node in cluster.followers()}
        with (
            quorate.connect_sync(cluster.leader().server) as writer,
            quorate.connect_sync(",".join(followers)) as reader,
        ):
            reader.create("/a")
            with reader.feed("/a") as feed:
                assert feed.next(timeout_ms=WAIT_MS).is_reset
                for number in range(20):
                    if number == 10:
                        followers[reader.server].kill()
                    writer.set("/a", b"%d" % number)
                for number in range(20):
                    batch = feed.next(timeout_ms=WAIT_MS)
                    assert (batch.is_reset, batch.znodes["/a"].data) == (False, b"%d" % number)


def test_a_stopped_reader_costs_its_node_no_memory(tmp_path):
    """Its feeds miss 2 GB. Each then gets the few changes that were on their way, and a reset."""
    value = bytes(50_000)
    writes = RING_BYTES_MAX // len(value) + 130

    async def stop_and_go(node, writer):
        async with quorate.connect(node.server, session_timeout_ms=WAIT_MS) as reader:
            feeds = [reader.feed("/a") for _ in range(50)]
            for feed in feeds:
                await feed.next(timeout_ms=WAIT_MS)
            before_mib = machine.resident_mib([node.process.pid])
            for _ in range(writes):  # this blocks the reader's event loop
                writer.set("/a", value)
            # The ring and the log each keep the 40 MB once.
            assert machine.resident_mib([node.process.pid]) - before_mib < 200
            for feed in feeds:
                while not (batch := await feed.next(timeout_ms=WAIT_MS)).is_reset:
                    assert batch.znodes["/a"].version < 5
                assert batch.znodes["/a"].version == writes

    with SteadyCluster(tmp_path, 1) as cluster:
        cluster.start()
        with quorate.connect_sync(cluster.servers) as writer:
            writer.create("/a")
            asyncio.run(stop_and_go(cluster.nodes[1], writer))


@contextmanager
def shell_feed(hosts, *words):
    """The shell in a process of its own, and a function that reads its next batch."""
    command = quorate_command("shell", "--servers", hosts, "--json", "feed", *words)
    command = ["env", "--default-signal=INT", *command]  # a run in the background ignores SIGINT
    pipe = subprocess.PIPE
    with subprocess.Popen(command, env=environment(), stdout=pipe, stderr=pipe) as shell:
        try:
            yield shell, lambda: json.loads(Threads.start(shell.stdout.readline).result(PATIENCE))
        finally:
            shell.kill()


def test_the_shell_resumes_after_ctrl_c_and_ends_with_its_pipe(hosts):
    """Neither end prints an error."""
    with quorate.connect_sync(hosts) as client:
        client.create("/a", b"1", make_parents=True)
        with shell_feed(hosts, "/a") as (shell, next_batch):
            cursor = next_batch()["cursor"]
            shell.send_signal(signal.SIGINT)
            assert (shell.wait(PATIENCE), shell.stderr.read()) == (0, b"")
        client.set("/a", b"2")
        with shell_feed(hosts, "/a", "--after", cursor) as (shell, next_batch):
            batch = next_batch()
            assert (batch["is_reset"], batch["znodes"]["/a"]["data"]) == (False, "2")
            shell.stdout.close()
            client.delete("/a")
            assert (shell.wait(PATIENCE), shell.stderr.read()) == (1, b"")


@needs_zookeeper
def test_zookeeper_has_no_feeds(clusters):
    """The error says so, and the session goes on."""
    with quorate.connect_sync(clusters["zookeeper"].servers) as client:
        session = client.session.id
        with pytest.raises(quorate.Unsupported, match="feed"), client.feed("/") as feed:
            feed.next(timeout_ms=WAIT_MS)
        assert client.exists("/")
        assert client.session.id == session
