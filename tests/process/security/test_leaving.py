"""Leaving and rotating on three real nodes with mutual TLS. With ``-s``, both print figures."""

import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

import quorate
from process.security.test_tls import secured
from quorate.cli.certs.dev_authority import DevAuthority
from quorate.client.core import access
from support.harness import PATIENCE, run_quorate, wait_until
from support.ports import HOST

pytestmark = pytest.mark.process


class Site:
    """A cluster on which ann, of the policy, and bob, of the file, may use ``/a``."""

    def __init__(self, folder, stack):
        self.folder, self.stack = folder, stack
        self.authority = DevAuthority(folder / "certs")
        self.pair = self.authority.client()
        for name, text in (("users", "ops:1\nbob:2\n"), ("ops", "1"), ("bob", "2")):
            self.write(name, text)
        options = ("--sasl-users", str(folder / "users"), "--superusers", "sasl:ops")
        self.cluster, self.ports = stack.enter_context(
            secured(folder, self.authority, *options, "--require-auth", "sasl")
        )
        self.write("ann", self.access("user", "add", "ann"))
        self.access("grant", "/a", "sasl:ann")
        self.access("grant", "/a", "sasl:bob")
        self.access("enable")

    def write(self, name, text):
        new = self.folder / "new"
        new.touch(0o600)
        new.write_text(text)
        new.replace(self.folder / name)

    def url(self, user, port):
        return (
            f"quorate+tls://{user}@{HOST}:{port}?auth=sasl&password_file={self.folder / user}"
            f"&tls_ca={self.authority.own.cert}&tls_cert={self.pair.cert}&tls_key={self.pair.key}"
        )

    def access(self, *arguments):
        done = run_quorate("access", *arguments, QUORATE_SERVERS=self.url("ops", self.ports[0]))
        assert done.returncode == 0, done.stderr
        return done.stdout

    def on_each_node(self, user):
        urls = [self.url(user, port) for port in self.ports]
        return [
            self.stack.enter_context(quorate.connect_sync(url, session_timeout_ms=30_000))
            for url in urls
        ]


@pytest.fixture
def site(tmp_path):
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


@contextmanager
def refusing(clients, error, what):
    """The block must make every client's reads fail with this error."""

    def read_until_refused(client):
        while (sent := time.monotonic()) < began + PATIENCE:
            try:
                client.get("/a", timeout_ms=PATIENCE * 1000)
            except error:
                return f"{(sent - began) * 1000:.0f} ({(time.monotonic() - began) * 1000:.0f})"
            time.sleep(0.002)
        raise AssertionError(f"{what}: it still reads")

    for client in clients:
        client.sync("/a")
        client.get("/a")
    with ThreadPoolExecutor() as pool:
        began = time.monotonic()
        delays_ms = pool.map(read_until_refused, clients)
        yield
        print(f"{what}: ms until the first refused read (and its error): {', '.join(delays_ms)}")


def test_every_node_refuses_who_has_left(site):
    """A revoked grant, a removed user, and a user that left the file without a signal."""
    ops, anns = site.on_each_node("ops")[0], site.on_each_node("ann")
    policy = ops._call(access.get_policy(), None)

    def change(step, **fields):
        changed = policy._replace(version=policy.version + step, **fields)
        ops._call(access.set_policy(changed, changed.version - 1), None)

    with refusing(anns, quorate.NoAuth, "grant revoked"):
        change(1, grants=[])
    change(2)
    with refusing(anns, quorate.AuthFailed, "user removed"):
        change(3, users={})
    with refusing(site.on_each_node("bob"), quorate.AuthFailed, "user left the file"):
        site.write("users", "ops:1\n")
    for node in site.cluster.nodes.values():
        node.wait_logged("wrong password: 'ann'")


def test_a_rotation_under_load_fails_no_call_and_loses_no_lock(site):
    """Afterwards a node restarts, so that its client and its peers need the new credentials."""
    ops, clients = site.on_each_node("ops")[0], site.on_each_node("ann")
    holds = [client.lock(f"/a/lock-{at}").acquire() for at, client in enumerate(clients)]
    is_over, durations = threading.Event(), []

    def work(client):
        while not is_over.wait(0.002):
            began = time.monotonic()
            client.set("/a", b"x")
            client.get("/a")
            durations.append(time.monotonic() - began)

    def all_have_changed():
        return not any(row.uses_old_password for row in ops._call(access.sessions(0), None))

    with ThreadPoolExecutor() as pool:
        load = pool.map(work, clients)
        try:
            site.write("ann", site.access("user", "rotate", "ann"))
            site.authority.client()
            for node in site.cluster.nodes.values():
                site.authority.node(node.node_id)
                node.send(signal.SIGHUP)
            wait_until(all_have_changed, PATIENCE, "all clients use the new password")
            site.access("user", "rotate", "ann", "--finish")
            print(f"{2 * len(durations)} calls; the slowest pair took {max(durations):.3f} s")
            follower = site.cluster.followers()[0]
            follower.terminate()
            follower.start()
            site.cluster.wait_serving()
        finally:
            is_over.set()
        list(load)
    assert ops.set("/a", b"").version == len(durations) + 1
    assert all(hold.is_sure for hold in holds)


def test_a_client_recovers_when_its_password_file_comes_late(site):
    """A forced rotation has shut it out."""
    ann = site.on_each_node("ann")[0]
    password = site.access("user", "rotate", "ann")
    with refusing([ann], quorate.AuthFailed, "password dropped"):
        site.access("user", "rotate", "ann", "--finish", "--force")
    site.write("ann", password)
    wait_until(lambda: ann.state is quorate.State.CONNECTED, PATIENCE, "a new session")
    with ann.lock("/a/l") as hold:
        assert hold.is_sure
