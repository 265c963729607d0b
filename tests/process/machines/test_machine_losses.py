"""Machines that lose one group, and what docs/operations/machines.md tells their operator to do."""

import shutil
import subprocess
import sys

import pytest

from quorate import connect_sync
from support.harness import PATIENCE, quorate_command, run_quorate, wait_until
from support.machines import Machines

pytestmark = [
    pytest.mark.process,
    pytest.mark.lasts(seconds=25),
    pytest.mark.skipif(sys.platform != "linux", reason="needs several loopback hosts"),
]


def started(machines):
    """/1 is in group 1, and /2 in group 2. A machine is ready only when its groups serve."""
    machines.flags += ["--session-timeout-max", "8s"]
    machines.start()
    machines.wait_whole()
    with connect_sync(machines.servers) as client:
        for number in (1, 2):
            client.place(f"/{number}", group=number)
    write(machines, b"old", 1, 2)


def write(machines, data, *numbers):
    with connect_sync(everywhere(machines)) as client:
        for number in numbers:
            client.set(f"/{number}", data)


def read(machines, *numbers):
    with connect_sync(machines.servers) as client:
        return [client.get(f"/{number}").data for number in numbers]


def everywhere(machines):
    return ",".join(f"{at}:{machines.port + n}" for at in machines.hosts.values() for n in (0, 1))


def operate(machines, *words):
    reach = {"QUORATE_SERVERS": machines.servers, "QUORATE_SECRET_FILE": str(machines.secret)}
    done = run_quorate(*map(str, words), **reach)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def holders(machines, number):
    return [each["machine"] for each in machines.status()["groups"][number - 1]["replicas"]]


def offer(machines, name, number, node, *command):
    member = f"{node}={machines.hosts[name]}:{machines.port + 99 + number}"
    target = machines.directory / name / f"restored-group-{number}"
    operate(machines, *command, target, "--id", node, "--cluster", member)


def wait_set_aside(machines, name, what):
    folder = machines.directory / name
    return wait_until(lambda: list(folder.glob(f"set-aside-{what}-*")), PATIENCE, what)[0]


def test_a_written_off_group_leaves_its_last_copy(tmp_path):
    """The machines are ready again, and the surviving directory can still be read."""
    with Machines(tmp_path, 2, 2, "--replicas", "2") as machines:
        started(machines)
        machines.kill("m2")
        shutil.rmtree(*(tmp_path / "m2").glob("group-2-*"))
        machines.start("m2")
        wait_until(lambda: machines.status("m2").get("is_current"), PATIENCE, "group 1")
        said = operate(machines, "groups", "remove", 2, "--lost", "--force")
        assert "/2: its data is lost" in said
        operate(machines, "log", "inspect", wait_set_aside(machines, "m1", "group-2"))
        assert len(machines.wait_whole()["groups"]) == 1
        assert read(machines, 1) == [b"old"]


@pytest.mark.parametrize("number", [1, 2])
def test_a_group_is_restored_alone_on_another_machine(tmp_path, number):
    """Not while it has a leader. Its old disk, a majority by itself, returns in vain."""
    with Machines(tmp_path, 2, 2, "--replicas", "1", "--rebuild-after", "5s") as machines:
        started(machines)
        (lost,), (other,) = holders(machines, number), holders(machines, 3 - number)
        backup, admin = tmp_path / "backup", f"127.0.0.1:{machines.port + 299}"
        operate(machines, "snapshot", "save", backup, "--admin", admin)
        write(machines, b"new", 1, 2)
        restore = ("snapshot", "restore", backup, "--group", number, "--alone", "--data")
        offer(machines, other, number, 10, *restore[:-1], "--spare", "--data")
        wait_set_aside(machines, other, "restored")

        before = len(machines.log(other))
        machines.kill(lost)
        if number == 2:  # the coordinator goes by the last report for a moment
            wait_until(lambda: "no known leader" in machines.log(other)[before:], PATIENCE, "news")
        offer(machines, other, number, 20, *restore)
        wait_until(lambda: f"start {lost}, with or" in machines.log(other), PATIENCE, "a hint")
        write(machines, b"meanwhile", 3 - number)
        (tmp_path / lost).rename(tmp_path / "unmounted")
        machines.start(lost)
        machines.wait_whole()
        assert read(machines, number, 3 - number) == [b"old", b"meanwhile"]

        operate(machines, "groups", "drain", lost)
        machines.wipe(lost)
        (tmp_path / "unmounted").rename(tmp_path / lost)
        before = len(machines.log(lost))
        machines.start(lost)
        wait_set_aside(machines, lost, f"group-{number}")
        assert "serves clients" not in machines.log(lost)[before:]
        assert read(machines, number, 3 - number) == [b"old", b"meanwhile"]


def test_groups_are_recovered_from_the_only_machine_that_is_left(tmp_path):
    """Each gets all its replicas again."""
    with Machines(tmp_path, 3, 2, "--rebuild-after", "10s") as machines:
        started(machines)
        machines.wipe("m2")
        machines.wipe("m3")
        machines.start("m2", "m3")
        for number in (1, 2):
            (survivor,) = (tmp_path / "m1").glob(f"group-{number}-*")
            copy = shutil.copytree(survivor, tmp_path / survivor.name)
            recover = ("cluster", "recover", copy, "--force", "--yes", "--to")
            offer(machines, "m1", number, 100, *recover)
        offer(machines, "m2", 2, 2**32 - 1, *recover)  # ignored: it would leave no id for others
        for number in (1, 2):
            wait_set_aside(machines, "m1", f"group-{number}")
        machines.wait_whole()
        assert read(machines, 1, 2) == [b"old", b"old"]


def test_the_first_group_finds_a_group_that_has_moved_since_the_backup(tmp_path):
    """It comes back at a new address itself, so neither knows where the other is."""
    with Machines(tmp_path, 1, 2, "--replicas", "1", "--rebuild-after", "5s") as machines:
        started(machines)
        backup, admin = tmp_path / "backup", f"127.0.0.1:{machines.port + 299}"
        operate(machines, "snapshot", "save", backup, "--admin", admin)
        write(machines, b"new", 1, 2)
        machines.join("m2")
        machines.wait_whole()
        operate(machines, "groups", "drain", "m1")
        machines.wait_whole()
        machines.kill("m2")
        shutil.rmtree(*(tmp_path / "m2").glob("group-1-*"))
        machines.start("m2")
        machines.join("m3")
        wait_until((tmp_path / "m3" / "plan.json").exists, PATIENCE, "a plan")
        offer(
            machines, "m3", 1, 10, "snapshot", "restore", backup, "--group=1", "--alone", "--data"
        )
        machines.wait_whole()
        assert read(machines, 1, 2) == [b"old", b"new"]


def test_the_first_group_goes_on_without_its_data(tmp_path):
    """An empty node stands in for the write-off, and the machines take over its directory."""
    with Machines(tmp_path, 1, 2, "--replicas", "1", "--rebuild-after", "5s") as machines:
        started(machines)
        machines.kill("m1")
        shutil.rmtree(*(tmp_path / "m1").glob("group-1-*"))
        machines.start()
        empty, at = tmp_path / "empty", lambda offset: f"127.0.0.1:{machines.port + offset}"
        serve = quorate_command(
            *("serve", "--stop-with-stdin", "--id=1", f"--data={empty}", f"--cluster=1={at(150)}"),
            *(f"--listen={at(50)}", f"--peer-listen={at(150)}", f"--admin-listen={at(250)}"),
            *("--group=1", f"--groups={at(50)};{at(1)}", f"--groups-secret-file={machines.secret}"),
            *("--session-timeout-max=8s", "--empty-data=lost"),
        )

        def says(offset, text):
            return text in run_quorate("status", "--servers", at(offset)).stdout

        wait_until(lambda: says(1, "standalone"), PATIENCE, "group 2")
        with subprocess.Popen(serve, stdin=subprocess.PIPE, env=machines.environ):
            wait_until(lambda: says(50, "is empty") or says(50, "is new"), PATIENCE, "its doubt")
            operate(machines, "groups", "address", 1, at(50), "--servers", at(1))
            operate(machines, "groups", "remove", 1, "--lost", "--force", "--servers", at(1))
        offer(machines, "m1", 1, 10, "cluster", "recover", empty, "--force", "--yes", "--to")
        machines.wait_whole()
        assert read(machines, 2) == [b"old"]


def test_an_offer_that_would_use_up_the_ids_is_not_taken(tmp_path):
    """Every later replica of the group needs a higher id."""
    with Machines(tmp_path, 1, 2, "--replicas", "1", "--rebuild-after", "5s") as machines:
        started(machines)
        machines.kill("m1")
        survivor = shutil.move(*(tmp_path / "m1").glob("group-2-*"), tmp_path / "survivor")
        offer(
            machines, "m1", 2, 2**31 - 1, "cluster", "recover", survivor, "--force", "--yes", "--to"
        )
        machines.start()
        wait_until(lambda: "with an ID up to" in machines.log("m1"), PATIENCE, "the refusal")


def test_a_machine_is_not_started_as_lost(tmp_path):
    """It would found new groups, which serve at once."""
    with Machines(tmp_path, 1, 2, "--replicas", "1") as machines:
        machines.environ["QUORATE_EMPTY_DATA"] = "lost"
        machines.start()
        wait_until(lambda: "their own steps" in machines.log("m1"), PATIENCE, "the refusal")


@pytest.mark.parametrize("number", [1, 2])
def test_a_restore_without_alone_is_not_ready_and_can_be_repeated(tmp_path, number):
    """That group has a leader, but serves no client. The other group keeps its data."""
    with Machines(tmp_path, 1, 2, "--replicas", "1", "--rebuild-after", "5s") as machines:
        started(machines)
        backup, admin = tmp_path / "backup", f"127.0.0.1:{machines.port + 299}"
        operate(machines, "snapshot", "save", backup, "--admin", admin)

        def restore(node, *more):
            machines.kill("m1")
            shutil.rmtree(*(tmp_path / "m1").glob(f"group-{number}-*"))
            machines.start()
            command = ("snapshot", "restore", backup, "--group", number, *more, "--data")
            offer(machines, "m1", number, node, *command)

        def is_noticed():
            if number == 1:
                return "it has no /zookeeper/machines/plan" in machines.log("m1")
            return b"needs --alone" in machines.page("m1", "/ready")

        restore(10, "--spare")  # or the command would find the leader of the other group
        wait_until(is_noticed, PATIENCE, "the reason")
        write(machines, b"new", 3 - number)
        restore(20, "--alone")
        machines.wait_whole()
        assert read(machines, number, 3 - number) == [b"old", b"new"]
