"""``quorate machine`` as its manual describes it, and with its operators' mistakes."""

import json
import os
import signal
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID

from quorate import connect_sync
from quorate.cli.certs.dev_authority import DevAuthority
from quorate.cli.common.ask import read_page, request
from quorate.cluster.addresses import Address
from quorate.node.memory_limit import default_data_bytes_max, memory_limit_bytes
from support import kazoo_client
from support.harness import PATIENCE, run_quorate, wait_until
from support.machines import Machines
from support.signals import send_signal

pytestmark = [
    pytest.mark.process,
    pytest.mark.lasts(seconds=25),
    pytest.mark.skipif(sys.platform != "linux", reason="needs several loopback hosts"),
]


def drain(machines: Machines, *words: str) -> str:
    options = ("--servers", machines.servers, "--secret-file", str(machines.secret))
    done = run_quorate("groups", "drain", *options, *words)
    return done.stdout + done.stderr


def wait_logged(machines: Machines, name: str, text: str) -> None:
    wait_until(lambda: text in machines.log(name), PATIENCE, f"{name} to log {text!r}")


def pids(machines: Machines, name: str) -> list[int]:
    return [node["pid"] for node in machines.status(name)["nodes"]]


def hand_all_to_m2(machines: Machines) -> None:
    machines.start()
    machines.wait_whole()
    with connect_sync(machines.servers) as client:
        client.create("/kept")
    machines.join("m2")
    machines.wait_whole()
    assert "m1 holds no replica" in drain(machines, "m1")


def is_kept(servers: str) -> bool:
    with connect_sync(servers) as client:
        return bool(client.exists("/kept"))


def test_a_machine_joins_and_the_founder_is_retired(tmp_path: Path) -> None:
    """A drain is undone and repeated; the only replicas start again; a wrong secret is refused."""
    with Machines(tmp_path, 1, 2, "--replicas", "1") as machines:
        hand_all_to_m2(machines)
        assert "may hold replicas again" in drain(machines, "m1", "--undo")
        wait_until(lambda: machines.status("m2")["machines"][0]["groups"], PATIENCE, "its share")
        assert "is running" in drain(machines, "m1", "--forget")
        assert "m1 holds no replica" in drain(machines, "m1")
        machines.running["m1"].terminate()
        assert machines.running["m1"].wait(PATIENCE) == 0
        machines.kill("m1")
        assert "m1 holds no replica" in drain(machines, "m1", "--forget")
        machines.kill("m2")
        machines.start("m2")
        assert [each["name"] for each in machines.wait_whole()["machines"]] == ["m2"]
        assert is_kept(machines.servers)

        machines.secret.write_text("another-secret-" * 3)
        assert "check --secret-file" in drain(machines, "m2")
        machines.join("m3")
        assert machines.running["m3"].wait(PATIENCE) == 2
        assert "check --secret-file" in machines.log("m3")


def test_a_removal_that_cannot_go_on_says_so(tmp_path: Path) -> None:
    """A ZooKeeper client's ephemeral znode is in the way, until a forced move takes it away."""
    with Machines(tmp_path, 1, 2, "--replicas", "1") as machines, ThreadPoolExecutor() as pool:
        machines.start()
        machines.wait_whole()
        servers = ("--servers", machines.servers)
        remove = ("groups", "remove", "2", *servers, "--secret-file", str(machines.secret))
        assert run_quorate("groups", "place", "/app", "--to", "2", *servers).returncode == 0
        with kazoo_client.client(f"{machines.hosts['m1']}:{machines.port + 1}") as kazoo:
            kazoo.create("/app/alive", ephemeral=True)
            forced = run_quorate(*remove, "--force")
            assert (forced.returncode, "move --force" in forced.stderr) == (2, True)
            removal = pool.submit(run_quorate, *remove)
            stuck = "cannot remove group 2 yet; the log of m1 says why"
            wait_until(lambda: stuck in machines.status().get("doing", ()), PATIENCE, stuck)
            assert "/app/alive" in machines.log("m1")
            run_quorate("groups", "move", "/app", "--to", "1", "--force", *servers)
            assert "group 2 is removed" in removal.result().stdout
        wait_until(lambda: machines.status().get("doing") == [], PATIENCE, "nothing to do")


def test_wiped_founders_found_nothing_beside_a_survivor(tmp_path: Path) -> None:
    """They join it. If it is away meanwhile, it then refuses with the cause and keeps its data."""
    with Machines(tmp_path, 1, 2, "--replicas", "1") as machines:
        machines.start()
        machines.wait_whole()
        machines.join("m2")
        wait_until(lambda: machines.replicas_on_disk("m2"), PATIENCE, "its share")
        machines.wait_whole()
        held = machines.replicas_on_disk("m2")

        def origin(name: str) -> str:
            file = tmp_path / name / "plan.json"
            wait_until(file.exists, PATIENCE, "a plan")
            return str(json.loads(file.read_text())["plan"]["origin"])

        machines.wipe("m1")
        machines.start("m1")
        assert origin("m1") == origin("m2")

        machines.kill("m2")
        machines.wipe("m1")
        machines.start("m1")
        machines.wait_whole()
        machines.start("m2")
        for name in machines.hosts:
            wait_logged(machines, name, "another namespace")
        assert machines.replicas_on_disk("m2") == held


def test_a_broken_settings_file_stops_no_running_node(tmp_path: Path) -> None:
    """Only the node that is to start fails, until the file is mended; other mistakes are named."""
    (config := tmp_path / "nodes.toml").write_text("")
    with Machines(tmp_path, 1, 2, "--replicas", "1", "--config", str(config)) as machines:
        machines.start()
        machines.wait_whole()
        root, other = pids(machines, "m1")
        config.write_text("a typing error")
        send_signal(other, signal.SIGKILL)
        wait_logged(machines, "m1", "exit code 2")
        config.write_text("")
        machines.wait_whole()
        assert pids(machines, "m1")[0] == root

        machines.kill("m1")
        machines.flags[1] = "5"
        machines.start()
        assert len(machines.wait_whole()["groups"]) == 2
        assert "--groups 5 is ignored" in machines.log("m1")

        machines.wipe("m1")
        unmounted = run_quorate(*machines.arguments("m1"), QUORATE_EMPTY_DATA="refuse")
        assert (unmounted.returncode, "mounted?" in unmounted.stderr) == (5, True)


def test_a_machine_runs_under_systemd_with_tls_and_json_logs(tmp_path: Path) -> None:
    """It notifies, passes SIGHUP on, writes only JSON, and is joined and drained over TLS."""
    authority = DevAuthority(tmp_path / "certs")
    usages = (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH)
    own = authority.issue("machines", [], ["127.0.0.1", "127.0.0.2"], usages, 1)
    client, ca = authority.client(), str(authority.own.cert)
    with (
        Machines(tmp_path, 1, 2, "--replicas", "1") as machines,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager,
    ):
        manager.bind(name := f"\0quorate-test-{os.getpid()}")
        manager.settimeout(PATIENCE)
        machines.flags += ["--tls-ca", ca, "--tls-cert", str(own.cert), "--tls-key", str(own.key)]
        plain = machines.environ | {"QUORATE_LOG_FORMAT": "json"}
        machines.environ = plain | {"NOTIFY_SOCKET": f"@{name[1:]}", "WATCHDOG_USEC": "9000000"}
        machines.start()
        machines.environ = plain
        heard: set[bytes] = set()
        due = time.monotonic() + PATIENCE
        while not heard >= {b"READY=1", b"WATCHDOG=1", b"STATUS=ready"}:
            heard.add(manager.recv(1000))
            assert time.monotonic() < due, heard
            if b"READY=1" in heard and len(heard) < 5:
                machines.running["m1"].send_signal(signal.SIGHUP)
        machines.join("m2")
        # A request that meets the move of the root's only replica has an unknown outcome.
        wait_logged(machines, "m2", "serves clients in epoch")
        tls = ("--tls-ca", ca, "--tls-cert", str(client.cert), "--tls-key", str(client.key))
        assert "m2 holds no replica" in drain(machines, "m2", *tls)
        machines.running["m1"].send_signal(signal.SIGHUP)
        wait_logged(machines, "m1", "reload")
        machines.running["m1"].terminate()
        assert machines.running["m1"].wait(PATIENCE) == 0
    lines = [
        json.loads(line) for name in machines.hosts for line in machines.log(name).splitlines()
    ]
    assert {line.get("group") for line in lines} == {None, 1, 2}
    assert not [line for line in lines if line["event"] in ("other", "replica_ended")]


def test_replicas_share_the_memory_unless_data_max_is_set(tmp_path: Path) -> None:
    """The shares follow an added group, and SIGHUP sets a cap and takes it back."""
    config, budget_bytes = tmp_path / "nodes.toml", default_data_bytes_max(memory_limit_bytes())
    config.touch()
    with Machines(tmp_path, 1, 2, "--replicas", "1", "--config", str(config)) as machines:

        def wait_for_caps(*expected: float) -> None:
            def caps() -> list[int]:
                ports = [node["admin_port"] for node in machines.status()["nodes"]]
                pages = [request(Address("127.0.0.1", at), "GET", "/status", 5.0) for at in ports]
                return [read_page(page[1])["data_max_bytes"] for page in pages]

            wait_until(lambda: caps() == pytest.approx(expected, rel=0.02), PATIENCE, "the caps")

        machines.start()
        machines.wait_whole()
        wait_for_caps(*[budget_bytes / 2] * 2)
        options = ("--servers", machines.servers, "--secret-file", str(machines.secret))
        assert run_quorate("groups", "add", *options).returncode == 0
        machines.wait_whole()
        wait_for_caps(*[budget_bytes / 3] * 3)
        for text, cap_bytes in (('data_max = "900GiB"', 900 << 30), ("", budget_bytes / 3)):
            config.write_text(text)
            machines.running["m1"].send_signal(signal.SIGHUP)
            wait_for_caps(*[cap_bytes] * 3)
        assert "certificates loaded" not in machines.log("m1"), "it has no TLS"


def test_the_groups_leave_a_machine_that_hangs(tmp_path: Path) -> None:
    """Also one that it leads, although its nodes go on."""
    with Machines(tmp_path, 4, 2, "--rebuild-after", "5s") as machines:
        machines.start()
        replicas = machines.wait_whole()["groups"][1]["replicas"]
        name = next(each["machine"] for each in replicas if each["state"] == "leads")
        hung = machines.running.pop(name)
        try:
            send_signal(hung.pid, signal.SIGSTOP)
            machines.wait_whole()
        finally:
            machines.running[name] = hung
