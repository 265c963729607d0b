"""Real nodes: a cluster becomes a group while it is used, and groups join, move and leave."""

import json
import shutil
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import click
import pytest
from kazoo.client import KazooClient

import quorate
from quorate.cli.groups import regroup
from quorate.protocol.shards import range_of
from support.groups import Groups
from support.harness import (
    PATIENCE,
    SteadyCluster,
    environment,
    quorate_command,
    run_quorate,
    started,
    wait_until,
)
from support.releases import release_environ

pytestmark = pytest.mark.process


def arguments(groups, *words):
    if words[0] in ("add", "remove", "address"):
        words = (*words, "--groups-secret-file", str(groups.secret_file))
    return "groups", *words, "--servers", groups.servers


def operate(groups, *words, code=0):
    done = run_quorate(*arguments(groups, *words))
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def newcomer(exits, groups, directory, number, first):
    flags = ["--group", str(number), "--groups", first]
    flags += ["--groups-secret-file", str(groups.secret_file)]
    cluster = exits.enter_context(SteadyCluster(directory, 1, flags))
    cluster.start()
    return cluster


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
        assert client.server == groups[1].servers
        client.create("/mine", ephemeral=True)
        assert client.get("/mine").stat.ephemeral_owner == client.session.id


def test_of_two_clusters_that_are_added_with_one_number_one_joins(tmp_path):
    """The other is told which number to take, and cannot take the group's addresses either."""
    with Groups(tmp_path) as groups, ExitStack() as exits:
        groups.start()
        first = f"{groups[1].servers};{groups[2].servers}"
        rivals = [newcomer(exits, groups, tmp_path / name, 3, first).servers for name in "ab"]
        assert "different clusters" in operate(groups, "add", ",".join(rivals), code=1)
        with ThreadPoolExecutor() as pool:
            done = list(pool.map(lambda it: run_quorate(*arguments(groups, "add", it)), rivals))
        (won, winner), (lost, loser) = sorted(
            zip(done, rivals, strict=True), key=lambda each: each[0].returncode
        )
        assert (won.returncode, lost.returncode) == (0, 1), won.stderr + lost.stderr
        assert winner in lost.stderr and "--group 4" in lost.stderr
        assert "lack the data" in operate(groups, "address", "3", loser, code=1)
        client = exits.enter_context(quorate.connect_sync(groups.servers))
        client.place("/far", group=3)
        assert client.groups().servers[3] == winner


def test_add_refuses_a_group_that_is_not_new_or_not_ours(tmp_path):
    """One with data, one with another secret, and a member that has been wiped."""
    with Groups(tmp_path, count=1) as groups, ExitStack() as exits:
        first = f"{groups.servers};"
        groups[1].nodes[1].options = [*groups.flags(1)[:4], "--groups", first]
        groups.start()

        def restart(node, number, secret_file=groups.secret_file):
            node.kill()
            node.options = ["--group", str(number), "--groups", first]
            node.options += ["--groups-secret-file", str(secret_file)]
            node.start()

        def wipe(*settings):
            node.kill()
            shutil.rmtree(node.data)
            restart(node, *settings)
            other.wait_serving()

        other = exits.enter_context(SteadyCluster(tmp_path / "other", 1))
        other.start()
        node = other.nodes[1]
        with quorate.connect_sync(other.servers) as client:
            client.create("/kept")
        assert "--group" in operate(groups, "add", other.servers, code=1)
        restart(node, 2)
        node.wait_logged("has data")
        assert "must be empty" in operate(groups, "add", other.servers, code=1)
        wipe(2, Groups(tmp_path / "strangers").secret_file)
        assert "another secret" in operate(groups, "add", other.servers, code=1)
        wipe(2)
        assert "is added" in operate(groups, "add", other.servers)
        groups.kill_all()  # or the wiped node would hear of its past, and not start
        wipe(2)
        groups.start()
        node.wait_logged("group 2 is empty")
        assert "group 2 is empty" in operate(groups, "add", other.servers, code=1)


def test_a_group_without_an_address_is_shown_as_down_until_it_gets_one(tmp_path):
    """No node's settings name group 2."""
    with Groups(tmp_path, count=3) as groups:
        for number, cluster in groups.clusters.items():
            named = f"{groups[1].servers};;{groups[3].servers}"
            cluster.nodes[1].options = [*groups.flags(number)[:4], "--groups", named]
            cluster.nodes[1].start()
        groups[1].wait_serving()
        groups[3].wait_serving()
        assert "group 2: it has no address" in operate(groups, "show", code=1)
        operate(groups, "address", "2", groups[2].servers)
        groups[2].wait_serving()
        assert operate(groups, "show").count("serving  127") == 3
        operate(groups, "remove", "2")
        assert "the groups are 1, 3" in run_quorate("status", "--servers", groups.servers).stdout


def test_a_move_shows_its_progress_and_goes_on_after_ctrl_c(tmp_path):
    """It waits for its target, ``show`` lists it, and it is done when the target is back."""
    with Groups(tmp_path) as groups, ExitStack() as exits:
        groups.start()
        client = exits.enter_context(quorate.connect_sync(groups.servers))
        client.create("/shop/item", make_parents=True)
        groups[2].kill_all()
        command = quorate_command(*arguments(groups, "move", "/shop", "--to", "2"))
        with subprocess.Popen(command, env=environment(), stderr=subprocess.PIPE, text=True) as run:
            waiting = "/shop from group 1 to group 2: waiting"
            assert run.stderr.readline().startswith(waiting)
            run.send_signal(signal.SIGINT)
            assert "interrupted; a move that has begun goes on" in run.stderr.read()
        assert run.returncode == 3
        assert waiting in operate(groups, "show", code=1)
        groups[2].start()
        wait_until(lambda: client.group_of("/shop") == 2, PATIENCE, "the move is done")
        assert client.children("/shop") == ["item"]


def test_a_spread_that_was_withdrawn_halfway_is_completed_by_the_next_call(tmp_path):
    """Unless an operator has moved ranges since. The reason is shown, and --force overrules it."""
    name = next(name for name in map(str, range(99)) if range_of(name.encode()) > 200)
    with Groups(tmp_path, count=3) as groups, ExitStack() as exits:
        groups.start()
        client = exits.enter_context(quorate.connect_sync(groups.servers))
        kazoo = exits.enter_context(started(KazooClient(groups.servers)))
        for path in ("/resumed", "/moved", "/forced"):
            kazoo.create(f"{path}/{name}", ephemeral=True, makepath=True)
            with pytest.raises(quorate.Refused, match="ephemeral"):
                client.spread(path)
            assert client.groups().spread[path] == {1: 171, 2: 85}
        assert "--force" in operate(groups, "spread", "/forced", code=1)
        assert "/moved from group 1 to all groups: withdrawn" in operate(groups, "show")
        operate(groups, "spread", "/forced", "--force")
        assert "3 ranges" in operate(groups, "move", "/moved", "--to", "3", "--ranges", "90-91,95")
        for path in ("/resumed", "/moved"):
            kazoo.delete(f"{path}/{name}")
            client.place(path, group=1)
            client.spread(path)
        even = {1: 86, 2: 85, 3: 85}
        moved = {1: 171, 2: 82, 3: 3}
        assert client.groups().spread == {"/resumed": even, "/forced": even, "/moved": moved}


@pytest.mark.parametrize(
    "ranges",
    ["", "256", "9-3", "-1", "1-", "1,,2", "a", "1-2-3", pytest.param("9" * 5000, id="long")],
)
def test_bad_ranges_are_refused_before_any_connection(ranges):
    """The error shows good ones."""
    with pytest.raises(click.BadParameter, match="0-7,12"):
        regroup.move.make_context("move", ["/a", "--to", "2", "--ranges", ranges])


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
    """Nodes of 0.3.0 are upgraded in turn; writes go on, locks stay, and the client routes."""
    with Groups(tmp_path, count=1, size=3) as groups, ExitStack() as exits:
        cluster, first = groups[1], f"{groups.servers};"
        for node in cluster.nodes.values():
            node.options, node.environ = [], release_environ("4e41465d")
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
            node.start()  # once such a node leads, the others serve only after their own restart
            wait_until(node.is_serving, PATIENCE, "it serves")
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
