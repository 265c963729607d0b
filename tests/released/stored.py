"""Makes data directories that contain every kind of znode, with real nodes.

    single      one node
    cluster     three voters: founded as 1, 2 and 3, then 3 was replaced by 4; at the end node 2
                was killed, and the others were stopped
    restored    a backup of ``single``, and the directory that ``snapshot restore`` made of it

``single`` and ``cluster`` have a snapshot and a log behind it. A client was connected when the
nodes stopped, so its session and its ephemeral znodes are stored.

The data contain the addresses between nodes, and nodes that open the data dial them. They are
therefore addresses on which no test listens (``StoredCluster``); tests move the nodes to free ports
(``MovedCluster``).
"""

from collections.abc import Iterable
from hashlib import sha256
from pathlib import Path
from shutil import rmtree
from tempfile import TemporaryDirectory
from time import monotonic
from typing import Any
from zipfile import ZIP_DEFLATED, ZipFile

from kazoo.client import KazooClient

from quorate.client import CREATOR_ACL, READ_ACL, AclEntry, Permission, sync
from support.harness import PATIENCE, SOURCE, Cluster, Node, run_quorate, started, wait_until
from support.ports import HOST, free_ports

SUPER = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="  # the password is test: docs/reference/access.md
OPTIONS = ["--super-digest", SUPER, "--client-address", "none", "--segment-size", "16KiB"]
SESSION_MS = 40_000
_AUDIT_SECONDS = 2
_TTL_MS = 1_000_000_000_000  # 30 years

Listing = dict[str, list[Any]]
"""Data, Stat and access control list of every znode, by path."""


def peer_address(node_id: int) -> str:
    """Where the others reach a node; every address that begins with 127 is this machine."""
    return f"127.83.0.{node_id}:2281"


class MovedCluster(Cluster):
    """Nodes with these ids, on free ports, as after a move to other machines."""

    def __init__(
        self, directory: Path, node_ids: Iterable[int], options: Iterable[str] = ()
    ) -> None:
        super().__init__(directory, 0, [*OPTIONS, *options])
        for node_id in node_ids:
            self.add(node_id)
        for node in self.nodes.values():
            node.cluster = self.members

    def add(self, node_id: int) -> Node:
        """A further node; not started."""
        ports = free_ports(3)
        node = Node(node_id, self.directory / f"node-{node_id}", (ports[0], ports[1], ports[2]))
        node.options = list(self.options)
        self.nodes[node_id] = node
        return node


class StoredCluster(MovedCluster):
    """Nodes with the fixed peer addresses that go into the data; for the recorder only."""

    @property
    def members(self) -> str:
        return ",".join(f"{node_id}={peer_address(node_id)}" for node_id in self.nodes)

    def add(self, node_id: int) -> Node:
        node = super().add(node_id)
        node.options += ["--peer-listen", peer_address(node_id)]  # the last one counts
        return node


def listing(client: sync.Client) -> Listing:
    """Every znode that this client can read; as superuser, all of them."""
    found: Listing = {}
    for path in ("/", *client.descendants("/")):
        data, stat = client.get(path)
        acl = [[int(entry.permissions), *entry[1:]] for entry in client.get_acl(path).entries]
        found[path] = [brief(data), list(stat), acl]
    return found


def brief(data: bytes) -> str:
    """Data as text; what is long as its hash."""
    return data.decode("latin-1") if len(data) <= 256 else sha256(data).hexdigest()


# ---- what is stored ------------------------------------------------------------------------------


def write_first_half(client: sync.Client, servers: str) -> None:
    """Create every kind of znode."""
    with started(KazooClient(servers)) as kazoo:
        kazoo.create("/null", None)  # quorate's own client always sends data
    client.create("/plain", b"0")
    for number in range(1, 4):
        client.set("/plain", b"%d" % number)
    client.create("/bytes", bytes(range(256)))
    client.create("/long", b"more than a block of a snapshot" * 3_000)
    client.create("/größe/名前" + "/deep" * 10, b"", make_parents=True)
    client.ensure("/zookeeper/quota/app")
    client.create("/zookeeper/quota/app/zookeeper_limits", b"count=100,countHardLimit=200")
    client.create("/zookeeper/quota/app/zookeeper_stats")
    client.create("/app")
    for number in range(40):
        client.create(f"/app/item-{number:02}", b"value %d " % number * 4)
    client.delete("/app/item-07")
    client.create("/queue")
    taken = [client.create("/queue/q-", sequential=True) for _ in range(5)]
    client.delete(taken[0])
    client.delete(taken[-1])  # its number is never given again
    client.create("/container", container=True)
    client.create("/container/child", b"keeps it")
    client.create("/ttl", b"for thirty years", ttl_ms=_TTL_MS)
    client.authenticate("digest", "ann:secret")
    client.create("/acl")
    client.create("/acl/notice", acl=[*READ_ACL, AclEntry.digest("bob", "pw")])
    client.create("/acl/ann", b"hers", acl=CREATOR_ACL)
    for scheme, name in (("ip", "10.0.0.0/8"), ("sasl", "bob"), ("x509", "CN=anna,C=DE")):
        client.create(f"/acl/{scheme}", acl=[AclEntry(Permission.ALL, scheme, name)])
    client.create("/sessions")
    client.create("/sessions/first-half", ephemeral=True)


def write_second_half(client: sync.Client) -> None:
    """Change, delete and add some; this is in the log behind the snapshot."""
    for number in range(0, 40, 5):
        client.set(f"/app/item-{number:02}", b"changed behind the snapshot")
    client.delete("/app/item-08")
    client.create("/queue/q-", sequential=True)
    client.set_acl("/acl/ann", [*CREATOR_ACL, AclEntry(Permission.READ, "ip", "127.0.0.1")])
    with client.transaction() as change:
        change.check("/plain", version=3)
        change.set("/plain", b"4")
        change.create("/app/of-a-transaction", b"x")
        change.delete("/bytes")
    client.create("/sessions/second-half-", ephemeral=True, sequential=True)


# ---- how it is stored ----------------------------------------------------------------------------


def store(directory: Path) -> dict[str, Any]:
    """Write all archives; returns the expected content of each."""
    with TemporaryDirectory() as place:
        path = Path(place)
        restored = path / "restored"
        (restored / "node-1").mkdir(parents=True)
        found = _store_single(path / "single", restored / "backup.q")
        found["cluster"] = _store_cluster(path / "cluster")
        _run(
            *("snapshot", "restore", str(restored / "backup.q"), "--id", "1"),
            *("--data", str(restored / "node-1" / "data"), "--cluster", f"1={peer_address(1)}"),
        )
        for name in found:
            pack(path / name, directory / f"{name}.zip")
    return found


def _store_single(directory: Path, backup: Path) -> dict[str, Any]:
    """One node; its state at the backup is what is restored."""
    with StoredCluster(directory, (1,)) as cluster:
        node = cluster.nodes[1]
        cluster.start()
        with sync.connect(node.server, session_timeout_ms=SESSION_MS) as client:
            write_first_half(client, cluster.servers)
            before = _state(cluster)
            save(node, backup)
            write_second_half(client)
            after = _state(cluster)
            assert node.terminate() == 0
    return {"single": after, "restored": before}


def _store_cluster(directory: Path) -> dict[str, Any]:
    """Three nodes, of which one is lost and replaced."""
    with StoredCluster(directory, (1, 2, 3)) as cluster:
        cluster.start()
        with sync.connect(cluster.servers, session_timeout_ms=SESSION_MS) as client:
            write_first_half(client, cluster.servers)
            for node in cluster.nodes.values():
                save(node, directory / f"{node.node_id}.backup")
            lost = cluster.nodes.pop(3)
            lost.kill()
            rmtree(lost.data)
            joining = cluster.add(4)
            joining.join = peer_address(1)
            done = cluster.quorate("replace", "3", f"4={peer_address(4)}", "--no-wait")
            assert done.returncode == 0, done.stderr
            joining.start()
            cluster.wait_member(joining)
            cluster.quorate("prefer", "2", "10")
            write_second_half(client)
            found = _state(cluster)
            cluster.nodes[2].kill()
            for number in (1, 4):
                assert cluster.nodes[number].terminate() == 0
    return found


def _state(cluster: Cluster) -> dict[str, Any]:
    """The state that all nodes agree on, while no client writes."""
    with sync.connect(cluster.servers, auth=("super", "test")) as client:
        znodes = listing(client)

    def hashes() -> set[str]:
        return {node.word("hash") for node in cluster.nodes.values()}

    wait_until(lambda: len(hashes()) == 1, 10, "all nodes have the same")
    zxid, digest = hashes().pop().split(": ")
    return {"zxid": int(zxid, 16), "digest": digest.strip(), **znodes}


def wait_audited(node: Node) -> None:
    """Wait until the log has stood still for longer than an audit of objects takes.

    Without an audit after the last call, the directory would open only under this Python.
    """
    seen: dict[int, float] = {}

    def is_still() -> bool:
        now = monotonic()
        return now - seen.setdefault(node.status()["last_index"], now) > _AUDIT_SECONDS

    wait_until(is_still, PATIENCE, "the log stands still")


def save(node: Node, path: Path) -> None:
    """Have this node take a snapshot, and fetch it."""
    _run("snapshot", "save", str(path), "--admin", f"{HOST}:{node.admin_port}")


def _run(*arguments: str) -> None:
    done = run_quorate(*arguments)
    assert done.returncode == 0, done.stderr


def pack(directory: Path, archive: Path, *further: str, source: Path = SOURCE) -> None:
    """Compress the data directories and backups below a directory, and further files of it."""
    with ZipFile(archive, "w", ZIP_DEFLATED) as packed:
        for path in sorted(directory.rglob("*.q")):  # LOCK is left out: it contains a process id
            packed.write(path, path.relative_to(directory))
        for path in sorted(directory.rglob("code/*")):
            data = path.read_bytes()
            if path.suffix == ".json":  # it says where the classes were on the recording machine
                data = data.replace(bytes(directory), b"/srv/app").replace(
                    bytes(source), b"/srv/lib"
                )
            packed.writestr(str(path.relative_to(directory)), data)
        for name in further:
            packed.write(directory / name, name)
