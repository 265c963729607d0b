"""Random schedules for whole replicas: between two turns anything may come, in any order.

The simulator takes the next turn at once when a turn asks for one. A real loop has clients, ticks,
other nodes and people in between; so here, each step is one of these, on one node.
"""

import random
from collections import deque

import pytest

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import LogRead, SnapshotRead, SnapshotSaved
from quorate.consensus.entry import Entry, Persist, Recovered, SnapshotMeta
from quorate.consensus.registry import create_engine
from quorate.consensus.settings import EngineSettings
from quorate.replication.replica import Replica
from quorate.replication.turn import ReplicaSettings, Turn
from support.ledger import Ledger

NODES = (1, 2, 3)
STEPS = 1_500


class Disk:
    """What one replica has stored, and what it has asked for and not got yet."""

    def __init__(self) -> None:
        self.entries: dict[int, Entry] = {}
        self.snapshots: dict[SnapshotMeta, bytes] = {}
        self.unwritten: list[Persist] = []
        self._incoming = b""

    def write(self) -> int:
        """Carry out what waits; the number of the last step."""
        for step in self.unwritten:
            self.entries |= {entry.index: entry for entry in step.entries}
            if step.chunk is not None:
                self._incoming = self._incoming[: step.chunk.offset] + step.chunk.data
                self.snapshots[step.chunk.meta] = self._incoming
        sequence = self.unwritten[-1].sequence
        self.unwritten.clear()
        return sequence


class Replicas:
    """Three replicas, ordered links without loss, and disks that take their time."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.now_ms = 1_000
        engine = EngineSettings(
            election_timeout_ms=200,
            heartbeat_ms=40,
            log_memory_bytes=self.rng.choice((0, 60)),
            log_keep_entries=self.rng.randrange(4),
        )
        self.state_machines = {node: Ledger() for node in NODES}
        self.replicas = {
            node: Replica(
                node_id=node,
                incarnation=1,
                engine=create_engine(
                    "raft",
                    node_id=node,
                    configuration=Configuration.of(NODES),
                    recovered=Recovered(),
                    settings=engine,
                    draw=self.rng.randrange,
                    now_ms=self.now_ms,
                ),
                state_machine=state_machine,
                settings=ReplicaSettings(resend_ms=200, snapshot_bytes_min=1 << 30),
            )
            for node, state_machine in self.state_machines.items()
        }
        self.links: dict[tuple[int, int], deque[tuple[int, bytes]]] = {
            (a, b): deque() for a in NODES for b in NODES if a != b
        }
        self.disks = {node: Disk() for node in NODES}
        self.submitted = self.snapshots = 0

    def step(self) -> None:
        """One thing happens to one node."""
        node = self.rng.choice(NODES)
        replica = self.replicas[node]
        kind = self.rng.randrange(20)
        if kind < 8:
            self._carry_out(node, replica.take())
        elif kind < 14:
            self._hear(node)
        elif kind < 16:
            self._write(node)
        elif kind < 18:
            self.now_ms += self.rng.randrange(8)
            replica.tick(self.now_ms, self.now_ms)
        elif kind == 18:
            self.submitted += 1
            replica.submit(b"%d" % self.submitted * self.rng.randrange(1, 20))
        else:
            replica.ask_for_snapshot()

    def settle(self) -> None:
        """Everybody gets all there is to get, for a while."""
        for _ in range(200):
            self.now_ms += 10
            for node in NODES:
                self.replicas[node].tick(self.now_ms, self.now_ms)
                for _ in range(8):
                    self._hear(node)
                    self._carry_out(node, self.replicas[node].take())
                    self._write(node)

    def _hear(self, node: int) -> None:
        for (sender, receiver), link in self.links.items():
            while receiver == node and link:
                channel, data = link.popleft()
                self.replicas[node].peer_received(sender, channel, data)

    def _write(self, node: int) -> None:
        if self.disks[node].unwritten:
            self.replicas[node].persisted(self.disks[node].write())

    def _carry_out(self, node: int, turn: Turn) -> None:
        assert turn.fatal is None
        replica, disk = self.replicas[node], self.disks[node]
        for peer, channel, data in turn.sends:
            self.links[node, peer].append((channel, data))
        disk.unwritten += turn.persists
        if turn.install is not None:
            replica.install(turn.install, [disk.snapshots[turn.install]])
        if turn.save_snapshot is not None:
            meta, parts = turn.save_snapshot
            assert meta.index == replica.applied_index
            disk.snapshots[meta] = b"".join(parts)
            replica.control(SnapshotSaved(meta, len(disk.snapshots[meta])))
            self.snapshots += 1
        for peer, meta, offset, _ in turn.read_snapshot:
            part = disk.snapshots[meta][offset:]
            replica.control(SnapshotRead(peer, meta, offset, part, last=True))
        for peer, first, last, _ in turn.read_log:
            held = [disk.entries[index] for index in range(first, last + 1)]
            replica.control(LogRead(peer, first, held))


@pytest.mark.parametrize("block", range(4))
def test_replicas_agree_whatever_comes_between_two_turns(block: int) -> None:
    """Next to no log in memory, snapshots at any moment: nothing breaks, and nothing is lost."""
    taken = 0
    for seed in range(block * 10, block * 10 + 10):
        cluster = Replicas(seed)
        for _ in range(STEPS):
            cluster.step()
        cluster.settle()
        first, *others = (state_machine.lines for state_machine in cluster.state_machines.values())
        assert len(first) == cluster.submitted, f"seed {seed}"
        assert all(lines == first for lines in others), f"seed {seed}"
        taken += cluster.snapshots
    assert taken > 50
