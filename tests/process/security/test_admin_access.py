"""The admin address of real nodes, as operators, probes and strangers find it."""

import contextlib
import http.client
import json
import socket
import ssl
from pathlib import Path

import pytest

from process.security.test_tls import tls_options
from quorate.cli.certs.dev_authority import DevAuthority, Pair
from support.harness import PATIENCE, Cluster, Node, run_quorate, wait_until
from support.ports import HOST, free_ports

pytestmark = pytest.mark.process

STRANGER = "127.0.0.2"
"""A source address that does not count as the node's own machine."""
OLD, NEW = "o" * 32, "n" * 32


def code_of(node: Node, request: str, token: str = "", tls: ssl.SSLContext | None = None) -> int:
    """The status of a stranger's request, such as ``GET /live``; 0 without an answer."""
    connection = http.client.HTTPConnection(HOST, node.admin_port, PATIENCE, (STRANGER, 0))
    headers = {"Content-Type": "application/json"}
    headers |= {"Authorization": f"Bearer {token}"} if token else {}
    method, target = request.split()
    try:
        connection.connect()
        if tls is not None:
            connection.sock = tls.wrap_socket(connection.sock, server_hostname=HOST)
        connection.request(method, target, headers=headers)
        return connection.getresponse().status
    except OSError, http.client.HTTPException:
        return 0
    finally:
        connection.close()


def token_file(path: Path, text: str) -> str:
    path.touch(0o600)
    path.write_text(text)
    return str(path)


def context(authority: DevAuthority, pair: Pair | None = None) -> ssl.SSLContext:
    made = ssl.create_default_context(cafile=authority.own.cert)
    if pair is not None:
        made.load_cert_chain(pair.cert, pair.key)
    return made


def test_a_stranger_reads_health_and_metrics_and_nothing_else(tmp_path: Path) -> None:
    """Also while the node waits for the others; a token opens the rest until it is withdrawn."""
    tokens = token_file(tmp_path / "tokens", f"ops:{OLD}\n")
    with Cluster(tmp_path, size=2) as cluster:
        node = cluster.nodes[1]
        node.options = ["--admin-public", "health,metrics", "--admin-token-file", tokens]
        node.start()
        wait_until(lambda: code_of(node, "GET /live") == 200, PATIENCE, "the early pages")
        assert (code_of(node, "GET /status"), code_of(node, "GET /status", OLD)) == (403, 200)
        cluster.nodes[2].start()
        wait_until(node.is_serving, PATIENCE, "the node serves")
        _, known = node.page("/unknown") or (0, "")
        _, links = node.page("/commands") or (0, "")
        paths = known.partition("try ")[2].strip().split(", ") + links.split('"')[1::2]
        assert {"/snapshot", "/locks", "/cluster/change", "/commands/dump"} < set(paths)
        for method in ("GET", "POST"):
            opened = {path for path in paths if code_of(node, f"{method} {path}") != 403}
            metrics = {"/metrics", "/metrics/zookeeper", "/commands/monitor"}
            assert opened == {"/live", "/ready", "/commands/ruok", *metrics}
        assert code_of(node, "GET /locks", OLD) == 200
        token_file(tmp_path / "tokens", f"rotated:{NEW}\n")
        assert (code_of(node, "GET /locks", OLD), code_of(node, "GET /locks", NEW)) == (401, 200)
        node.wait_logged(f"refused {STRANGER} on --admin-listen: a credential is needed")
        node.wait_logged("1 admin tokens loaded")
        assert OLD not in node.log


def test_commands_send_the_token_of_the_node_s_own_variable(tmp_path: Path) -> None:
    """With ``never`` a backup needs it even on loopback, and the refusal says so."""
    environ = {"QUORATE_ADMIN_TOKEN_FILE": token_file(tmp_path / "tokens", f"a:{NEW}\nb:{OLD}\n")}
    with Cluster(tmp_path, size=1) as cluster:
        node = cluster.nodes[1]
        node.options, node.environ = ["--admin-changes", "never"], environ
        cluster.start()
        admin = ("--admin", f"{HOST}:{node.admin_port}")
        save = ("snapshot", "save", str(tmp_path / "backup"), *admin)
        refused = run_quorate(*save)
        assert (refused.returncode, "--admin-token-file" in refused.stderr) == (1, True)
        saved = run_quorate(*save, seconds=PATIENCE, **environ)
        assert saved.returncode == 0, saved.stderr
        refused = run_quorate("cluster", "transfer", "1", *admin, seconds=PATIENCE, **environ)
        assert (refused.returncode, "switched off" in refused.stderr) == (1, True)


def test_an_unusable_token_file_stops_the_start(tmp_path: Path) -> None:
    """Before the data directory is made; ``--check`` says the same."""
    tokens, data = token_file(tmp_path / "tokens", "short"), tmp_path / "data"
    listen = f"{HOST}:{free_ports(1)[0]}"
    serve = ("serve", "--id", "1", "--data", str(data), "--listen", listen)
    for more in ((), ("--check",)):
        ended = run_quorate(*serve, "--admin-token-file", tokens, *more)
        assert (ended.returncode, "line 1" in ended.stdout + ended.stderr) == (2, True)
    assert not data.exists()


def test_certificates_of_probes_applications_and_operators(tmp_path: Path) -> None:
    """Each gets its share, also while hundreds of handshakes stall; no command waits in vain."""
    authority = DevAuthority(tmp_path / "certs")
    application, operator = context(authority, authority.client()), authority.node(9)
    probe = context(authority)
    with Cluster(tmp_path, size=1) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[1]
        node.options = [*tls_options(authority, 1), "--admin-tls", "mutual"]
        node.options += ["--admin-public", "health", "--admin-subjects", "CN=quorate node-9"]
        node.start()
        wait_until(lambda: code_of(node, "GET /ready", tls=probe) == 200, PATIENCE, "it is ready")
        for number in range(300):
            stalled = socket.create_connection((HOST, node.admin_port), PATIENCE, (STRANGER, 0))
            stack.enter_context(stalled).sendall(b"\x16\x03\x01"[: number % 4])
        requests = ("GET /live", "GET /status", "GET /locks", "POST /cluster/transfer")
        for tls, codes in (
            (probe, [200, 403, 403, 403]),
            (application, [200, 200, 403, 403]),
            (context(authority, operator), [200, 200, 200, 409]),  # nobody else could lead
        ):
            assert [code_of(node, request, tls=tls) for request in requests] == codes
        how = ("--admin", f"{HOST}:{node.admin_port}", "--tls-ca", str(authority.own.cert))
        for command in (("cluster", "wait"), ("cluster", "status"), ("cluster", "members")):
            refused = run_quorate(*command, *how)
            assert (refused.returncode, "--tls-cert" in refused.stderr) == (1, True), refused
            assert "quorum" not in refused.stdout + refused.stderr


def test_always_opens_everything_and_warns(tmp_path: Path) -> None:
    """It is the operator's explicit choice."""
    with Cluster(tmp_path, size=1) as cluster:
        node = cluster.nodes[1]
        node.options = ["--admin-changes", "always", "--log-format", "json"]
        cluster.start()
        assert code_of(node, "GET /commands/stat_reset") == 200
        node.wait_logged(json.dumps("admin_open"))
