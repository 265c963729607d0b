"""Real nodes of the last release are upgraded one at a time, while its clients go on working."""

import asyncio
import json
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

import quorate
from quorate.replication.log_state import LEVEL_MAX
from released.commands import run
from released.stored_application import CLASSES, copy_club, imported_club
from support.groups import Groups
from support.harness import PATIENCE, Cluster, SteadyCluster, environment, wait_until
from support.machines import Machines
from support.ports import HOST
from support.releases import release_environ

pytestmark = pytest.mark.process
LAST = "d4f4c14a"


class OldProgram:
    """``upgrade_load.py``, with the clients and the worker of the last release."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process

    def advance(self, order: bytes = b"") -> None:
        self._process.stdin.write(order + b"\n")
        assert LAST.encode() in self._process.stdout.readline(), "it has failed; see its stderr"

    def stop(self) -> dict[str, int]:
        output, _ = self._process.communicate(timeout=PATIENCE)
        assert self._process.returncode == 0
        return json.loads(output)


@contextmanager
def old_program(directory: Path, *arguments: str) -> Iterator[OldProgram]:
    program = shutil.copy(Path(__file__).with_name("upgrade_load.py"), directory)
    with subprocess.Popen(
        [sys.executable, program, *arguments],
        env=environment() | release_environ(LAST),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        bufsize=0,
    ) as process:
        try:
            yield OldProgram(process)
        finally:
            process.kill()


def hosting(directory: Path) -> list[str]:
    return ["--objects", f"{directory / CLASSES}:Till"]


def start_old(clusters: list[Cluster]) -> None:
    for cluster in clusters:
        for node in cluster.nodes.values():
            node.environ = release_environ(LAST)
            node.start()
    for cluster in clusters:
        cluster.wait_serving()


def upgrade(cluster: Cluster, advance: Callable[[], None]) -> None:
    """Each release leads the other for a time, and the last old node ends by kill -9."""
    leader, (first, last) = cluster.leader(), cluster.followers()
    transfer = f"cluster transfer {first.node_id} --admin {HOST}:{first.admin_port}"
    for node in (first, leader, last):
        if node is last:
            node.kill()
        else:
            assert node.terminate() == 0
        node.environ = {}
        cluster.start()
        if node is leader:
            wait_until(lambda: run(transfer).exit_code == 0, PATIENCE, "an upgraded node leads")
        advance()
    wait_until(lambda: first.status()["feature_level"] == LEVEL_MAX, PATIENCE, "the level rises")


async def take_over(old: OldProgram, club: ModuleType, servers: str, **options: Any) -> None:
    """A client and a worker of this release work beside the old ones, and find all they wrote."""
    async with quorate.connect(servers, **options) as client:
        with pytest.raises(quorate.LockBusy):
            await client.lock("/far/kept", timeout_ms=0).acquire()
        assert await client.actor("new", club.Patron).add(1) == 1  # in the old worker
        async with quorate.worker(client, [club.Patron]):
            await asyncio.to_thread(old.advance, b"hand over")
            counts = await asyncio.to_thread(old.stop)
            await client.sync("/")
            found = [int((await client.get(at)).data) for at in ("/near", "/left", "/far/right")]
            assert found == [counts["write"], counts["transact"], counts["transact"]]
            till = client.object("/far/till", club.Till)
            assert await till.call(club.Till.total) == counts["ring"]
            visits = await client.merging("/far/visits", club.Visits).seal()
            assert visits.count.so_far() == counts["merge"]
            assert await client.actor("called", club.Patron).add(0) == counts["call"]
            mailed = client.actor("mailed", club.Patron)
            await client.send(mailed.mail, "end")
            async with asyncio.timeout(PATIENCE):
                while "end" not in (notes := (await mailed.get())[2]):
                    await client.sync("/")
            assert notes == [*map(str, range(1, counts["send"] + 1)), "end"]


def test_a_cluster_with_tls_and_logins_is_upgraded_under_load(tmp_path: Path) -> None:
    """No call fails, nothing acknowledged is lost or done twice, and no lock has two holders."""
    from support.certificates import DevAuthority, client_context

    copy_club(tmp_path)
    authority, users = DevAuthority(tmp_path / "certs"), tmp_path / "users"
    users.touch(0o600)
    users.write_text("ann:secret\n")
    options = [*hosting(tmp_path), "--sasl-users", str(users), "--require-auth", "sasl"]
    options += ["--tls-ca", str(authority.own.cert), "--client-tls", "on", "--listen", "none"]
    with SteadyCluster(tmp_path, 3, options) as cluster, imported_club(tmp_path) as club:
        for node in cluster.nodes.values():
            own = authority.node(node.node_id, HOST)
            node.options += ["--tls-cert", str(own.cert), "--tls-key", str(own.key)]
            node.options += ["--client-tls-listen", node.server]
        start_old([cluster])
        with old_program(tmp_path, cluster.servers, str(authority.own.cert)) as old:
            old.advance()
            upgrade(cluster, old.advance)
            login = {"tls": client_context(authority, None), "auth": quorate.Sasl("ann", "secret")}
            asyncio.run(take_over(old, club, cluster.servers, **login))


def test_groups_are_upgraded_under_load(tmp_path: Path) -> None:
    """The same holds while transactions and moves go between an old group and an upgraded one."""
    copy_club(tmp_path)
    with Groups(tmp_path, 2, 3, hosting(tmp_path)) as groups, imported_club(tmp_path) as club:
        start_old([groups[1], groups[2]])
        with old_program(tmp_path, groups.servers) as old:
            old.advance()
            upgrade(groups[2], old.advance)
            with quorate.connect_sync(groups.servers) as client:
                client.move("/far", group=1)
                client.move("/far", group=2)
            upgrade(groups[1], old.advance)
            asyncio.run(take_over(old, club, groups.servers))


def test_a_machine_goes_on_in_the_directory_of_the_last_release(tmp_path: Path) -> None:
    """It keeps its id and its replicas; such a directory is bound to a port, so none is stored."""
    with Machines(tmp_path, 1, 2, "--replicas", "1") as machines:
        machines.environ |= release_environ(LAST)
        machines.start()
        before = machines.wait_whole()["id"], machines.replicas_on_disk("m1")
        with quorate.connect_sync(machines.servers) as client:
            client.place("/far", group=2)
            client.set("/far", b"kept")
        machines.kill("m1")
        machines.environ = environment()
        machines.start()
        assert (machines.wait_whole()["id"], machines.replicas_on_disk("m1")) == before
        with quorate.connect_sync(machines.servers) as client:
            assert (client.group_of("/far"), client.get("/far").data) == (2, b"kept")
