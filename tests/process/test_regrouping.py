"""Real nodes: a cluster becomes a group while it is used, and groups join, move and leave."""

import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from kazoo.client import KazooClient

import quorate
from support.groups import Groups
from support.harness import PATIENCE, SteadyCluster, run_quorate, started, wait_until

pytestmark = pytest.mark.process


def operate(groups, *words, code=0):
    if words[0] in ("add", "remove", "address"):
        words = (*words, "--groups-secret-file", str(groups.secret_file))
    done = run_quorate("groups", *words, "--servers", groups.servers)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def newcomer(exits, groups, directory, number, first):
    flags = ["--group", str(number), "--groups", first]
    flags += ["--groups-secret-file", str(groups.secret_file)]
    cluster = exits.enter_context(SteadyCluster(directory, 1, flags))
    cluster.start()
    return cluster


def release_in(directory):
    """The sources of the last release without groups, from the repository's history."""
    command = ["git", "archive", "7f81bcd", "src"]
    archive = subprocess.run(
        command, cwd=Path(__file__).parents[2], capture_output=True, check=False
    )
    if archive.returncode:
        pytest.skip("this checkout has no history")
    directory.mkdir()
    subprocess.run(["tar", "-x"], cwd=directory, input=archive.stdout, check=True)
    return directory / "src"


def test_a_group_joins_takes_data_and_leaves(tmp_path):
    """A client that entered through it notices nothing, also when its node is gone."""
    with Groups(tmp_path) as groups, ExitStack() as exits:
        groups.start()
        first = f"{groups[1].servers};{groups[2].servers}"
        operate(groups, "spread", "/wide")
        third = newcomer(exits, groups, tmp_path / "third", 3, first)
        with (
            pytest.raises(quorate.Unreachable),
            quorate.connect_sync(third.servers, request_timeout_ms=500) as early,
        ):
            early.get("/")
        for _ in range(2):
            assert "group 3 is added" in operate(groups, "add", third.servers)
        client = exits.enter_context(quorate.connect_sync(third.servers))
        client.place("/far", group=3)
        client.set("/far", b"kept")
        paths = [f"{top}/{number}" for top in ("/wide", "/far") for number in range(12)]
        for path in paths:
            client.create(path, path.encode())
        client.move("/wide", group=3, ranges=range(100, 200))
        client.spread("/wide")
        assert client.groups().spread["/wide"][3] == 100
        client.spread("/wide", even=True)
        assert sorted(client.groups().spread["/wide"].values()) == [85, 85, 86]
        assert "root" in operate(groups, "remove", "1", code=2)
        for _ in range(2):
            left = json.JSONDecoder().raw_decode(operate(groups, "remove", "3", "--json"))[0]
            assert list(left["servers"]) == ["1", "2"]
        assert "used again" in operate(groups, "add", third.servers, code=1)
        third.kill_all()
        assert "serving" in operate(groups, "show")
        assert client.state is quorate.State.CONNECTED
        assert client.get("/far").data == b"kept"
        assert [client.get(path).data.decode() for path in paths] == paths
        assert client.groups().entry == 1


def test_a_running_client_follows_a_group_to_new_addresses(tmp_path):
    """Its session goes on, although every node's settings name the old address."""
    with Groups(tmp_path) as groups, ExitStack() as exits:
        groups.start()
        client = exits.enter_context(quorate.connect_sync(groups.servers))
        client.place("/far", group=2)
        client.create("/far/mine", ephemeral=True)
        (old,) = groups[2].nodes.values()
        moved = exits.enter_context(SteadyCluster(tmp_path / "elsewhere", 1))
        old.terminate()
        old.client_port = moved.nodes[1].client_port
        groups[2].start()
        assert "not of group 1" in operate(groups, "address", "1", old.server, code=1)
        operate(groups, "address", "2", old.server)
        assert client.children("/far") == ["mine"]
        groups[1].kill_all()
        groups[1].start()
        assert f";{old.server}" in groups[1].nodes[1].word("envi")


def test_a_cluster_in_use_becomes_the_first_of_two_groups(tmp_path):
    """Nodes of 7f81bcd are upgraded in turn; writes go on, locks stay, and the client routes."""
    with Groups(tmp_path, count=1, size=3) as groups, ExitStack() as exits:
        cluster, first = groups[1], f"{groups.servers};"
        released = release_in(tmp_path / "released")
        for node in cluster.nodes.values():
            node.options, node.environ = [], {"PYTHONPATH": str(released)}
        cluster.start()
        client = exits.enter_context(quorate.connect_sync(groups.servers))
        client.create("/count/child", make_parents=True)
        kazoo, states = (
            exits.enter_context(
                started(KazooClient(groups.servers, command_retry={"max_tries": 20}))
            ),
            [],
        )
        kazoo.add_listener(states.append)
        assert kazoo.Lock("/kazoo").acquire()
        hold, stop = exits.enter_context(client.lock("/lock")), threading.Event()

        def write():
            count = 0
            while not stop.wait(0.01):
                count += 1
                assert client.set("/count", b"").version == count
                kazoo.retry(kazoo.set, "/kazoo", b"%d" % count)
            return count

        writes = exits.enter_context(ThreadPoolExecutor()).submit(write)
        exits.callback(stop.set)
        for node in cluster.nodes.values():
            node.terminate()
            node.environ = {}
            node.options = [*groups.flags(1)[:4], "--groups", first]
            cluster.start()
        wait_until(lambda: client.groups().entry, PATIENCE, "the client routes")
        second = newcomer(exits, groups, tmp_path / "second", 2, first)
        operate(groups, "add", second.servers)
        operate(groups, "move", "/count", "--to", "2")
        assert (client.group_of("/count"), client.children("/count")) == (2, ["child"])
        stop.set()
        assert writes.result() == client.get("/count").stat.version
        client.transact(lambda change: change.set("/count", b"last"), under=hold)
        assert "LOST" not in states
        assert len(kazoo.get_children("/kazoo")) == 1
