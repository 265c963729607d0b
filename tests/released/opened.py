"""Opens data directories with the pure server: all nodes in one thread, in virtual time.

Real nodes add the event loop, threads and sockets; ``test_data.py`` starts some as well.
"""

from pathlib import Path
from typing import Any

from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Recovered
from quorate.protocol.zookeeper import STAT
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.storage.identity import load_identity
from quorate.storage.real_disk import RealDisk
from quorate.storage.settings import StorageSettings
from quorate.storage.store import Store
from quorate.tree.access.acl import OPEN_ACL
from quorate.tree.store.znode import Znode, data_of, encode_stat
from released.stored import brief

_WALL_MS = 1_800_000_000_000
_STEP_MS = 10
_STEPS_MAX = 1_000


def open_store(directory: Path) -> tuple[RealDisk, Store, Recovered]:
    """Open a data directory as its node does; the caller closes store and disk."""
    disk = RealDisk(directory)
    identity = load_identity(disk)
    assert identity is not None
    store, recovered = Store.open(
        disk,
        node_id=identity.node_id,
        cluster_id=identity.cluster_id,
        new_directory_id=bytes(16),
        settings=StorageSettings(segment_bytes=16 << 10),
    )
    return disk, store, recovered


class OpenedNode:
    """One node: its store and its server."""

    def __init__(self, directory: Path) -> None:
        self.disk, self.store, recovered = open_store(directory)
        identity = self.store.identity
        self.node_id = identity.node_id
        assert recovered.damage is None
        self.server = CoordinationServer(
            node_id=identity.node_id,
            incarnation=self.store.identity.incarnation,
            configuration=Configuration.of(()),  # the log or the snapshot contains the members
            recovered=recovered,
            restore=self.store.open_snapshot,
            settings=ServerSettings(),
            draw=lambda n: 100 * identity.node_id % n,  # far apart: no split votes
            random_bytes=bytes,
            now_ms=0,
            wall_ms=_WALL_MS,
        )

    def writes_snapshot_that_it_read(self) -> bool:
        """Whether the tree, as restored and not changed since, gives the bytes it came from."""
        newest = self.store.newest_snapshot()
        if newest is None:
            return True
        read = b"".join(self.store.open_snapshot(newest[0]))
        return read.endswith(b"".join(self.server.service.state_machine.snapshot()))

    def state(self) -> dict[str, Any]:
        """The same as ``stored.py`` records with a client."""
        digest = f"{self.server.service.tree.digest():x}"  # as the word `hash` shows it
        state: dict[str, Any] = {"zxid": self.server.status()["zxid"], "digest": digest}
        for path, znode in self.server.service.tree.znodes.items():
            acl = (znode.acl if isinstance(znode, Znode) else OPEN_ACL).entries
            stat = STAT.unpack(encode_stat(znode))
            found = [brief(data_of(znode) or b""), list(stat), [list(entry) for entry in acl]]
            state[path.decode()] = found
        return state


class OpenedNodes:
    """All nodes of a cluster."""

    def __init__(self, directory: Path) -> None:
        found = [OpenedNode(path) for path in sorted(directory.glob("node-*/data"))]
        self.nodes = {node.node_id: node for node in found}
        self.now_ms = 0

    def run_until_settled(self) -> None:
        """Let time pass until all can commit, and have applied all that there is."""
        for _ in range(_STEPS_MAX):
            self.now_ms += _STEP_MS
            for node in self.nodes.values():
                node.server.tick(self.now_ms, _WALL_MS + self.now_ms)
            for _ in range(_STEPS_MAX):
                turns = [self._take_turn(node) for node in self.nodes.values()]
                if not any(turns):
                    break
            pages = [node.server.status() for node in self.nodes.values()]
            ends = {page[key] for page in pages for key in ("applied_index", "last_index")}
            if all(node.server.can_commit() for node in self.nodes.values()) and len(ends) == 1:
                return
        raise AssertionError(f"not settled: {pages}")

    def _take_turn(self, node: OpenedNode) -> bool:
        if node.server.is_quiet():
            return False
        turn = node.server.take()
        assert turn.fatal is None, turn.fatal
        for peer, channel, payload in turn.sends:
            if peer in self.nodes:
                self.nodes[peer].server.peer_received(node.node_id, channel, payload)
        if turn.persists:
            node.store.persist(list(turn.persists))
            node.server.persisted(turn.persists[-1].sequence)
        return True

    def close(self) -> None:
        """As clean stops do."""
        for node in self.nodes.values():
            node.store.close()
            node.disk.close()
