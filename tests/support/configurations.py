"""The clusters that tests share. tests/process/conftest.py says how to use one, and to add one."""

import re
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from itertools import count
from pathlib import Path
from urllib.parse import quote

import quorate
from support.groups import Groups
from support.harness import PATIENCE, SteadyCluster
from support.locked_down import lock_down, login, sweep
from support.ports import HOST, free_ports
from support.services import STABLE_LEADER_VARIABLES, Ensemble
from support.wire_sessions import real_link

_HERE = Path(__file__).parent
OBJECTS = f"{_HERE}/shop.py:Stock,Awkward,{_HERE}/plain_counter.py:Counter,TenCounter,Tables"
SHIPPED_COUNTER = "quorate.objects.shipped:Counter"
OPERATOR = ("super", "passes every ACL")
_SUPER_DIGEST = quorate.AclEntry.digest(*OPERATOR).id
_ROOTS = count()


class Configuration:
    """A running cluster. A subclass starts it in ``directory``, and lets ``stack`` stop it.

    Attributes:
        top: of the users' grant; empty without an access policy.
        login: what ``CREATOR_ACL`` gives to the user ann before she adds an identity.
        worker_tls: the context with which workers of actors listen.
    """

    servers: str
    top = ""
    login = ()
    worker_tls = None

    def new_root(self) -> str:
        """A path that no other test uses; it does not exist yet."""
        return f"/test-{next(_ROOTS)}"

    def hosts(self, root: str, user: str = "ann") -> str:
        """All that ``connect`` needs to know."""
        return self.servers + root

    def move(self, root: str) -> bool:
        """What happens in the middle of a test; returns whether the subtree has moved."""
        return False

    def is_usable(self) -> bool:
        """If not, the next test gets a new cluster."""
        return True


class Plain(Configuration):
    """Three nodes."""

    system = "quorate"

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        environ = STABLE_LEADER_VARIABLES | {"QUORATE_OBJECTS": OBJECTS}
        self.ensemble = stack.enter_context(Ensemble(self.system, directory, **environ))
        self.servers = self.ensemble.hosts

    def is_usable(self) -> bool:
        return [each.poll() for each in self.ensemble.processes.values()] == [None] * 3


class ZooKeeper(Plain):
    """Three servers of ZooKeeper."""

    system = "zookeeper"


class Team(Configuration):
    """Tests run in one grant of an access policy. At ``move``, outsiders try their znodes."""

    top = "/teams/büro"  # its length in bytes is another
    login = (quorate.AclEntry(quorate.Permission.ALL, "sasl", "ann"),)
    _operator: quorate.SyncClient

    def new_root(self) -> str:
        self._swept = set()
        return self.top + super().new_root()

    def _sweep(self, root: str, links: dict, logins: dict) -> None:
        paths = {root, *self._operator.descendants(root)} - self._swept
        self._swept |= paths
        if isinstance(self, Moved):  # to save time, one of the names that differ only in numbers
            paths = {re.sub(r"\d+", "", path): path for path in sorted(paths)}.values()
        if paths:
            sweep(links, logins, sorted(paths), [self.top.encode(), b"test-"])


class Secured(Team):
    """A node behind TLS that requires a login."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        import ssl

        from quorate.cli.certs.dev_authority import DevAuthority

        authority, users = DevAuthority(directory / "certs"), directory / "users"
        users.touch(0o600)
        users.write_text(":".join(login("ops")))
        self._ca, pair = str(authority.own.cert), authority.node(1)
        self.servers = f"{HOST}:{free_ports(1)[0]}"
        self.worker_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.worker_tls.load_cert_chain(pair.cert, pair.key)
        options = [
            *("--tls-ca", self._ca, "--tls-cert", str(pair.cert), "--tls-key", str(pair.key)),
            *("--client-tls-listen", self.servers, "--client-tls", "on"),
            *("--sasl-users", str(users), "--require-auth", "sasl", "--objects", OBJECTS),
            *("--superusers", "sasl:ops"),
        ]
        stack.enter_context(SteadyCluster(directory, 1, options)).start()
        lock_down(self.top, [self.hosts("", "ops")])
        self._operator = stack.enter_context(quorate.connect_sync(self.hosts("", "ops")))
        self._link = partial(real_link, self.servers, ssl.create_default_context(cafile=self._ca))

    def move(self, root: str) -> bool:
        self._sweep(root, {1: self._link}, {login("eve"): True})
        return False

    def hosts(self, root: str, user: str = "ann") -> str:
        address = f"{user}:password-of-{user}@{self.servers}{quote(root)}"
        return f"quorate+tls://{address}?auth=sasl&tls_ca={quote(self._ca)}"


class Moved(Configuration):
    """Two groups, which exchange all that they have of a test's subtree."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        options = ["--objects", OBJECTS, "--super-digest", _SUPER_DIGEST]
        self.groups = stack.enter_context(Groups(directory, 2, options=options))
        self.groups.start()
        self.servers = self.groups.servers
        self._operator = stack.enter_context(quorate.connect_sync(self.servers, auth=OPERATOR))

    def move(self, root: str) -> bool:
        client, wait = self._operator, {"timeout_ms": PATIENCE * 1000}
        assert client.exists(root), "the test has no data yet; move later"
        layout = client.groups()
        placed, spread = (
            [path for path in paths if path.startswith(f"{root}/")]
            for paths in (layout.placed, layout.spread)
        )
        paths = [f"{top}/{name}" for top in (root, *spread) for name in client.children(top)]
        assert paths, "the test has no data yet; move later"
        targets = {path: 3 - client.group_of(path) for path in (root, *placed, *paths)}
        for top in (root, *placed):
            client.move(top, group=targets[top], **wait)
        for top in spread:
            owners = list(client._engine.router.shards.spread[top.encode()])
            for group in set(owners):
                ranges = [number for number, owner in enumerate(owners) if owner == group]
                client.move(top, group=3 - group, ranges=ranges, **wait)
        assert {path: client.group_of(path) for path in targets} == targets
        return True

    def is_usable(self) -> bool:
        """Each test leaves placed paths behind, and groups allow 1,000."""
        shards = self._operator._engine.router.shards
        return len(shards.placed) + len(shards.spread) < 200


class MovedTeam(Team, Moved):
    """The same under an access policy. A client without a login is served, and sweeps too."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        super().__init__(directory, stack)
        servers = {group: self.groups[group].servers for group in (1, 2)}
        lock_down(self.top, servers.values(), auth=OPERATOR)
        self._links = {group: partial(real_link, hosts) for group, hosts in servers.items()}

    def hosts(self, root: str, user: str = "ann") -> str:
        return f"quorate://{':'.join(login(user))}@{self.servers}{quote(root)}?auth=sasl"

    def move(self, root: str) -> bool:
        super().move(root)
        owner = self._operator.group_of(root)
        self._sweep(root, {owner: self._links[owner]}, {login("eve"): True, None: False})
        return True


class ThreeGroups(Configuration):
    """Clients enter through group 3."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        options = ["--objects", f"{_HERE}/shop.py:Stock,{SHIPPED_COUNTER},Queue"]
        self.groups = stack.enter_context(Groups(directory, 3, options=options))
        self.groups.start()
        self.servers = self.groups[3].servers


class Relayed(Configuration):
    """A ``QuorateServer``, which can cut clients off and expire their sessions."""

    def __init__(self, directory: Path, stack: ExitStack, groups: int = 1) -> None:
        from support.local_cluster import logged_server

        server = logged_server(
            directory, groups=groups, objects=SHIPPED_COUNTER, super_digest=_SUPER_DIGEST
        )
        self.server = stack.enter_context(server)
        self.servers = self.server.hosts

    def clear(self) -> None:
        """Delete what tests have made outside subtrees of their own."""
        with quorate.connect_sync(self.servers, auth=OPERATOR) as client:
            for name in client.children("/"):
                if not name.startswith(("zookeeper", "test-")):
                    client.delete(f"/{name}", recursive=True, force=True, missing_ok=True)


EVERYWHERE = {"plain": Plain, "secured": Secured, "moved": Moved}
"""Every test of the suite of behaviour runs on these."""
KINDS = EVERYWHERE | {"zookeeper": ZooKeeper, "three_groups": ThreeGroups, "relayed": Relayed}
KINDS["moved_team"] = MovedTeam


class Clusters:
    """``clusters["plain"]`` starts that configuration, unless it runs."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._running: dict[str, tuple[Configuration, ExitStack]] = {}
        self._used: dict[str, float] = {}
        self._broken: set[str] = set()

    def __getitem__(self, name: str) -> Configuration:
        if name in self._running and not self._running[name][0].is_usable():
            self.discard(name)
        if name not in self._running:
            # Otherwise each of hundreds of tests would wait for it in turn.
            assert name not in self._broken, f"{name} did not start for an earlier test"
            self._broken.add(name)
            directory = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=self._directory))
            with ExitStack() as stack:
                self._running[name] = KINDS[name](directory, stack), stack.pop_all()
            self._broken.remove(name)
        self._used[name] = time.monotonic()
        return self._running[name][0]

    def discard(self, name: str) -> None:
        """Its next user gets a new cluster."""
        if name in self._running:
            self._running.pop(name)[1].close()

    def stop(self, idle_seconds: float = 0) -> None:
        """Stop those that no test has asked for in this time."""
        with ExitStack() as stack:
            for name in list(self._running):
                if time.monotonic() - self._used[name] >= idle_seconds:
                    stack.push(self._running.pop(name)[1])
