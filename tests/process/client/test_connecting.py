"""Clients and commands find a real node through variables and URLs."""

import logging
from pathlib import Path
from urllib.parse import quote

import pytest

import quorate
from quorate.cli.certs.dev_authority import DevAuthority
from support.harness import Cluster, run_quorate
from support.ports import HOST, free_ports

pytestmark = pytest.mark.process


def test_one_url_or_the_same_variables_serve_clients_and_commands(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """User, chroot and certificates reach the node, and the password reaches no log."""
    authority = DevAuthority(tmp_path / "certs")
    own, pair, ca = authority.node(1), authority.client(), authority.own.cert
    (port,) = free_ports(1)
    files = {"ca": ca, "cert": pair.cert, "key": pair.key}
    query = "&".join(f"tls_{kind}={quote(str(file))}" for kind, file in files.items())
    url = f"quorate+tls://ann:hunter%2F2@{HOST}:{port}/app?session_timeout_ms=20000&{query}"
    variables = {f"QUORATE_TLS_{kind.upper()}": str(file) for kind, file in files.items()}
    variables |= {"QUORATE_SERVERS": f"{HOST}:{port}/app", "QUORATE_AUTH": "ann:hunter/2"}
    caplog.set_level(logging.DEBUG)
    with Cluster(tmp_path, 1) as cluster:
        node = cluster.nodes[1]
        node.options = ["--tls-ca", str(ca), "--tls-cert", str(own.cert)]
        node.options += ["--tls-key", str(own.key), "--client-tls-listen", f"{HOST}:{port}"]
        cluster.start()
        with quorate.connect_sync(url) as client:
            assert client.session.timeout_ms == 20_000
            only_ann = [quorate.AclEntry.digest("ann", "hunter/2")]
            client.ensure("/")
            client.create("/diary", b"dear", acl=only_ann)
        for name, text in variables.items():
            monkeypatch.setenv(name, text)
        with quorate.connect_sync() as client:
            assert client.get("/diary").data == b"dear"
        assert run_quorate("shell", "get", "/diary", QUORATE_SERVERS=url).stdout == "dear"
        status = run_quorate("status", "--servers", url)
        assert status.returncode == 0
    assert "hunter" not in caplog.text + status.stdout + status.stderr
