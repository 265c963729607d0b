"""kazoo at a real node: SASL and certificates as identities, and nothing for strangers."""

import contextlib
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import AuthFailedError, NoAuthError, SessionClosedRequireSaslError
from kazoo.security import make_acl

from quorate.cli.certs.dev_authority import DevAuthority
from support.harness import PATIENCE, Cluster, started, wait_until
from support.ports import HOST, free_ports

pytestmark = [pytest.mark.process, pytest.mark.short]


def client(port: int, **how: Any) -> contextlib.AbstractContextManager[KazooClient]:
    return started(KazooClient(f"{HOST}:{port}", **how))


def login(user: str, password: str) -> dict[str, Any]:
    return {"sasl_options": {"mechanism": "DIGEST-MD5", "username": user, "password": password}}


def read_at_once(port: int, **how: Any) -> None:
    """Queue a read before kazoo logs in; ``start`` reports an early refusal as a timeout."""
    kazoo, reads = KazooClient(f"{HOST}:{port}", **how), []
    kazoo.add_listener(lambda _: reads.append(kazoo.get_async("/")))
    try:
        kazoo.start_async()
        wait_until(lambda: reads, PATIENCE, "a connection")[0].get(timeout=PATIENCE)
    finally:
        kazoo.stop()
        kazoo.close()


def test_sasl_users_and_certificates_open_what_is_theirs(tmp_path: Path) -> None:
    """A name and a subject in ACLs; a new user without a restart; a superuser by certificate."""
    authority = DevAuthority(tmp_path / "certs")
    own, mine = authority.node(1), authority.client()
    users = tmp_path / "users"
    users.touch(0o600)
    users.write_text("bob:secret\n")
    with Cluster(tmp_path, size=1) as cluster:
        (port,) = free_ports(1)
        node = cluster.nodes[1]
        node.options = [
            *("--sasl-users", str(users), "--client-tls-listen", f"{HOST}:{port}"),
            *("--tls-cert", str(own.cert), "--tls-key", str(own.key), "--peer-tls", "off"),
            *("--tls-ca", str(authority.own.cert), "--superusers", "x509:CN=quorate client"),
        ]
        cluster.start()
        plain = node.client_port
        with client(plain, **login("bob", "secret")) as bob:
            bob.create("/bob", b"his", acl=[make_acl("sasl", "bob", all=True)])
        with client(plain) as stranger, pytest.raises(NoAuthError):
            stranger.get("/bob")
        with pytest.raises(AuthFailedError):
            read_at_once(plain, **login("eve", "hers"))
        users.write_text("bob:secret\neve:hers\n")
        with client(plain, **login("eve", "hers")) as eve, pytest.raises(NoAuthError):
            eve.get("/bob")
        tls = {"use_ssl": True, "ca": str(authority.own.cert)}
        tls |= {"certfile": str(mine.cert), "keyfile": str(mine.key)}
        with client(port, **tls) as boss:
            assert boss.get("/bob")[0] == b"his"
            boss.create("/x", b"", acl=[make_acl("x509", "CN=quorate client", all=True)])
        with client(plain) as stranger, pytest.raises(NoAuthError):
            stranger.get("/x")


def test_where_sasl_is_required_strangers_get_nothing(tmp_path: Path) -> None:
    """The error that ZooKeeper gives, and everything for those who have logged in."""
    users = tmp_path / "users"
    users.touch(0o600)
    users.write_text("bob:secret\n")
    with Cluster(tmp_path, size=1) as cluster:
        node = cluster.nodes[1]
        node.options = ["--sasl-users", str(users), "--require-auth", "sasl"]
        cluster.start()
        with client(node.client_port) as stranger, pytest.raises(SessionClosedRequireSaslError):
            stranger.get("/")
        with client(node.client_port, **login("bob", "secret")) as bob:
            assert "zookeeper" in bob.get_children("/")
