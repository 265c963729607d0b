"""``quorate machine`` with real processes: dead, wiped and drained machines."""

import json
import os
import signal
import sys
from pathlib import Path

import pytest

from quorate import connect_sync
from quorate.cli.common.ask import request
from quorate.cluster.addresses import parse_address
from support.harness import PATIENCE, is_alive, run_quorate, wait_until
from support.machines import Machines

pytestmark = [
    pytest.mark.process,
    pytest.mark.lasts(seconds=25),
    pytest.mark.skipif(sys.platform != "linux", reason="needs several loopback hosts"),
]


def write(machines: Machines, first: int) -> None:
    with connect_sync(machines.servers) as client:
        if not first:
            client.spread("/accounts")
        for number in range(first, first + 30):
            client.create(f"/accounts/{number}")


def check(machines: Machines, count: int) -> None:
    with connect_sync(machines.servers) as client:
        client.sync("/accounts")
        assert sorted(map(int, client.children("/accounts"))) == list(range(count))


def test_a_dead_machine_is_replaced_and_returns_empty(tmp_path: Path) -> None:
    """Its replicas are rebuilt elsewhere; back again it deletes them, and can be drained."""
    with Machines(tmp_path, 4, 2, "--rebuild-after", "5s") as machines:
        machines.start()
        machines.wait_whole()
        write(machines, 0)
        old = machines.replicas_on_disk("m1")
        assert old
        machines.kill("m1")
        write(machines, 30)
        machines.wait_whole()
        machines.start("m1")
        wait_until(lambda: not {*old} & {*machines.replicas_on_disk("m1")}, PATIENCE, "deletion")
        machines.wait_whole()
        options = ("--servers", machines.servers, "--secret-file", str(machines.secret))
        assert "no machine m9" in run_quorate("groups", "drain", "m9", *options).stderr
        assert json.loads(run_quorate("groups", "drain", "m2", "--json", *options).stdout)["done"]
        assert "drained" in run_quorate("groups", "show", *options[:2]).stdout
        wait_until(lambda: not machines.replicas_on_disk("m2"), PATIENCE, "an empty machine")
        check(machines, 60)


def test_a_wiped_founder_is_a_new_machine_and_a_minority_is_left_alone(tmp_path: Path) -> None:
    """It gets new replicas; one machine of three changes nothing; all start again from disk."""
    with Machines(tmp_path, 3, 2, "--rebuild-after", "5s") as machines:
        machines.start()
        machines.wait_whole()
        write(machines, 0)
        old = machines.replicas_on_disk("m3")
        machines.wipe("m3")
        machines.start("m3")
        machines.wait_whole()
        assert not {*old} & {*machines.replicas_on_disk("m3")}
        held = {name: machines.replicas_on_disk(name) for name in machines.hosts}

        machines.kill("m1", "m2")
        wait_until(lambda: not machines.status("m3")["is_current"], PATIENCE, "the root's loss")
        assert machines.page("m3", "/ready").startswith(b"not ready")
        nodes = [node["pid"] for node in machines.status("m3")["nodes"]]
        os.kill(machines.running["m3"].pid, signal.SIGKILL)
        wait_until(lambda: not any(map(is_alive, nodes)), PATIENCE, "its nodes to end")
        machines.kill("m3")
        assert held == {name: machines.replicas_on_disk(name) for name in machines.hosts}

        other = run_quorate(*machines.arguments("m2", "--data", str(tmp_path / "m1")))
        assert (other.returncode, "belongs to machine m1" in other.stderr) == (5, True)
        machines.start()
        machines.wait_whole()
        check(machines, 30)
        machines.running["m1"].terminate()
        assert machines.running["m1"].wait(PATIENCE) == 0


def test_a_group_is_added_and_removed(tmp_path: Path) -> None:
    """The coordinator founds it, and deletes its replicas once it is out; the root is refused."""
    with Machines(tmp_path, 1, 2, "--replicas", "1") as machines:
        machines.start()
        machines.wait_whole()
        options = ("--servers", machines.servers, "--secret-file", str(machines.secret))
        assert "group 3 is added" in run_quorate("groups", "add", *options).stdout
        assert run_quorate("groups", "remove", "1", *options).returncode == 1
        assert "group 3 is removed" in run_quorate("groups", "remove", "3", *options).stdout
        wait_until(lambda: len(machines.replicas_on_disk("m1")) == 2, PATIENCE, "deletion")
        assert b'quorate_group_replicas_up{group="2"} 1' in machines.page("m1", "/metrics")
        targets = json.loads(machines.page("m1", "/metrics/targets"))
        assert [each["labels"]["cluster"] for each in targets] == ["group-1", "group-2"]
        for each in targets:
            (address,) = map(parse_address, each["targets"])
            assert b"quorate_serving 1" in request(address, "GET", "/metrics", PATIENCE)[1]


@pytest.mark.alone
def test_groups_become_whole_although_the_coordinator_dies_in_a_rebuild(tmp_path: Path) -> None:
    """Five machines, six groups: a successor goes on from the plan, and no write is lost."""
    with Machines(tmp_path, 5, 6, "--rebuild-after", "10s") as machines:
        machines.start()
        coordinator = machines.wait_whole()["coordinator"]
        write(machines, 0)
        machines.kill(next(name for name in machines.hosts if name != coordinator))
        write(machines, 30)
        wait_until(
            lambda: "rebuilding" in str(machines.status().get("doing")), PATIENCE, "rebuilds"
        )
        # It comes back, since a group on both dead machines has no majority without it.
        machines.kill(coordinator)
        machines.start(coordinator)
        machines.wait_whole(4 * PATIENCE)
        check(machines, 60)
