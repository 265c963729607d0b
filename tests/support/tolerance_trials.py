"""Checks what status promises against what happens: "tolerates N", then N failures.

One trial draws a cluster and some faults, and keeps the faults for good. Once they have lasted long
enough to be noticed, it asks a random node for the verdict at a random moment, often in the middle
of a change of members or of a repair. In the same instant it fails as many voters as were promised.
Writes must go on.

Invariant: one seed fixes a trial up to the verdict, whichever nodes are failed after it.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import combinations
from typing import Any

from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Recovered
from quorate.consensus.member_change import MemberRole
from quorate.consensus.registry import DEFAULT_ENGINE, ENGINES, has_fixed_membership
from quorate.consensus.settings import EngineSettings
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.host import Host, MakeEngine
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.world import World
from quorate.replication.health import UNREPORTED
from quorate.replication.replica import Replica
from quorate.replication.reporter import FRESH_INTERVALS
from quorate.replication.state_machine import ApplyContext
from quorate.replication.tolerance import QUORUM
from quorate.replication.turn import ReplicaSettings
from quorate.storage.store import Store

ELECTION_TIMEOUT_MS = 250
REPORT_MS = 2 * ELECTION_TIMEOUT_MS
NOTICED_US = (FRESH_INTERVALS + 3) * REPORT_MS * 1_000
"""A fault that closes no connection is in every node's verdict after this long."""
PATIENCE_US = 20_000_000
"""Writes have stopped if none is committed for this long."""

FAULTS = ("cut", "cut", "unlink", "unlink", "fill", "stall", "slow-disk", "slow-link", "down")
_FOREVER_US = 3_600_000_000
_STEP_US = 50_000


@dataclass(frozen=True, slots=True)
class Outcome:
    """What one trial saw.

    Attributes:
        story: the cluster, its faults and the failures, for messages.
        promised: how many failures; None if the node that was asked promised nothing at all.
        weaknesses: their kinds.
        running: the voters that could be failed.
        is_changing: whether the members were changing when it was asked.
        is_kept: whether writes went on; True if nothing was promised or failed.
    """

    story: str
    promised: int | None
    weaknesses: tuple[str, ...]
    running: tuple[int, ...]
    is_changing: bool
    is_kept: bool


def check_promise(seed: int) -> Outcome:
    """Run one trial.

    Raises:
        InvariantBroken: a safety property does not hold.
    """
    return _Trial(seed).run(None)


def survives_one_more(seed: int) -> Iterator[bool]:
    """For each set of one more failure than promised, whether this trial survives that too."""
    outcome = check_promise(seed)
    count = 0 if outcome.promised is None else outcome.promised + 1
    sets = combinations(outcome.running, count)
    return (_Trial(seed).run(failed).is_kept for failed in sets)


class _Counter:
    """A state machine that counts its batches."""

    def __init__(self) -> None:
        self._count = 0

    def apply(self, payload: bytes, context: ApplyContext) -> None:
        self._count += 1

    def snapshot(self) -> Iterator[bytes]:
        return iter([self._count.to_bytes(8)])

    def restore(self, chunks: Iterable[bytes]) -> None:
        self._count = int.from_bytes(b"".join(chunks))

    def digest(self) -> int:
        return self._count


class _Trial:
    """One cluster, from its start to the writes after the failures."""

    def __init__(self, seed: int) -> None:
        self.world = World(seed)
        self.rng = rng = self.world.rng("tolerance")
        self.engine = rng.pick([*ENGINES, DEFAULT_ENGINE, DEFAULT_ENGINE])
        self.may_change = not has_fixed_membership(self.engine)
        voters = range(1, rng.pick((3, 3, 4, 5, 5, 5, 5, 6, 7)) + 1)
        learners = [len(voters) + 1] if self.may_change and rng.chance(0.3) else []
        witnesses = rng.between(1, (len(voters) - 1) // 2) if rng.chance(0.3) else 0
        self.first = Configuration.of(
            voters, learners, witnesses=rng.some(voters, witnesses if self.may_change else 0)
        )
        self.checkers = Checkers()
        self.cluster = VirtualCluster(
            self.world,
            self.checkers,
            nodes=len(self.first.members),
            spares=int(self.may_change),
            build=self._build,
            cluster_id=b"tolerance-trials",
        )
        self.cluster.link_quality(LinkQuality(ordered=True))
        self.story = [f"seed {seed}", self.engine, self.first.describe()]
        self.is_writing = True

    def _build(
        self, host: Host, store: Store, recovered: Recovered, make_engine: MakeEngine
    ) -> Replica:
        is_member = host.node_id in self.first.members
        replica = Replica(
            node_id=host.node_id,
            incarnation=store.identity.incarnation,
            engine=make_engine(
                self.engine,
                node_id=host.node_id,
                configuration=self.first if is_member else Configuration.of(()),
                recovered=recovered,
                settings=EngineSettings(
                    election_timeout_ms=ELECTION_TIMEOUT_MS,
                    heartbeat_ms=ELECTION_TIMEOUT_MS // 3,
                    inflight_messages_max=8,
                ),
                draw=host.rng.draw,
                now_ms=host.clock.now_ms(),
            ),
            state_machine=self.checkers.application.observe(host.node_id, _Counter()),
            settings=ReplicaSettings(report_ms=REPORT_MS, election_timeout_ms=ELECTION_TIMEOUT_MS),
        )
        if recovered.snapshot is not None:
            replica.restore(recovered.snapshot, store.open_snapshot(recovered.snapshot))
        return replica

    def run(self, failed: tuple[int, ...] | None) -> Outcome:
        """Fail these nodes; None: as many as promised, drawn."""
        world, rng, cluster = self.world, self.rng, self.cluster
        cluster.start()
        self._write()
        world.run(500_000)
        faults = [rng.pick(FAULTS) for _ in range(rng.between(0, len(self.first.voters) - 1))]
        for fault in faults:
            self._strike(fault)
            world.run(rng.draw(100_000))
        # Only a write shows that a disk stands still.
        self.is_writing = "stall" in faults or "slow-disk" in faults or rng.chance(0.8)
        world.run(NOTICED_US + rng.draw(REPORT_MS * 1_000))
        asked = rng.pick(cluster.living())
        if rng.chance(0.5):  # what happens now reaches a follower's copy of the verdict too late
            if rng.chance(0.25):
                self._damage()
            elif self.may_change and rng.chance(0.8):
                self._change()
            asked = self._leader() or rng.pick(cluster.living())
        status = _status(asked)
        kinds = tuple(weakness["kind"] for weakness in status["weaknesses"])
        is_unsure = QUORUM in kinds or (UNREPORTED in kinds and not status["tolerates"])
        promised = None if is_unsure else status["tolerates"]
        configuration = (self._leader() or asked).configuration()
        voting = {*configuration.voters, *configuration.outgoing, *configuration.next_voters}
        running = tuple(host.node_id for host in cluster.living() if host.node_id in voting)
        self.story.append(f"node {asked.node_id} says {status}")
        if failed is None and promised is not None:
            failed = self._victims(running, promised)
        is_kept = failed is None or self._survives(failed)
        story = "; ".join(self.story)
        return Outcome(story, promised, kinds, running, configuration.is_changing, is_kept)

    def _write(self) -> None:
        """Submit a batch at a random node, again and again."""
        self.world.after(self.rng.between(1, 2 * _STEP_US), self._write)
        host = self.rng.pick(self.cluster.living())
        if self.is_writing and host.node_id not in self.first.witnesses:
            host.call(_submit)

    def _leader(self) -> Host | None:
        leaders = self.checkers.engine.leaders
        host = self.cluster.hosts[leaders[max(leaders)]] if leaders else None
        return host if host is not None and host.alive else None

    def _strike(self, fault: str) -> None:
        cluster, rng = self.cluster, self.rng
        node, other = rng.some(self.first.members, 2)
        self.story.append(f"{fault} {node}" + (f" {other}" if fault in ("cut", "unlink") else ""))
        if fault == "cut":
            cluster.cut(node, other)
        elif fault == "unlink":
            cluster.partial(node, other)
        elif fault == "fill":
            cluster.fill(node)
        elif fault == "stall":
            cluster.stall_disk(node, _FOREVER_US)
        elif fault == "slow-disk":
            cluster.slow_disk(node, rng.pick((20, 100, 300, 600, 5_000)))
        elif fault == "slow-link":
            latency_us = rng.pick((10_000, 40_000, 80_000, 120_000, 400_000))
            cluster.slow_node(node, LinkQuality((latency_us, latency_us), ordered=True))
        else:
            cluster.crash(node)

    def _damage(self) -> None:
        """A follower returns with a damaged log, and is still being repaired or just has been."""
        cluster, rng = self.cluster, self.rng
        host = rng.pick(cluster.living())
        if host is self._leader() or host.gauge.is_full:
            return
        self.story.append(f"damage {host.node_id}")
        cluster.crash(host.node_id)
        self.world.run(10_000)
        cluster.rot(host.node_id, "wal")
        host.backfill_timeouts = (None,)  # else it would be whole before it starts
        cluster.slow_node(host.node_id, LinkQuality((30_000, 30_000), ordered=True))
        cluster.restart(host.node_id)
        self.world.run(rng.between(20_000, 400_000))

    def _change(self) -> None:
        """Begin a change of members, and let it run for a moment."""
        cluster, rng = self.cluster, self.rng
        spare, voter = len(cluster.hosts), rng.pick(self.first.voters)
        changes = {
            f"add {spare}": partial(cluster.operator.add, spare, MemberRole.VOTER),
            f"remove {voter}": partial(cluster.remove_member, voter),
            f"replace {voter} by {spare}": partial(cluster.replace_members, [voter], [spare]),
            f"promote {spare - 1}": partial(cluster.promote_member, spare - 1),
        }
        name = rng.pick(list(changes))
        self.story.append(name)
        changes[name]()
        self.world.run(rng.draw(rng.pick((2_000, 30_000, 300_000))))

    def _victims(self, running: tuple[int, ...], count: int) -> tuple[int, ...]:
        """Mostly the leader among them: only an election tries the links between followers."""
        victims, leader = self.rng.some(running, len(running)), self._leader()
        if leader is not None and leader.node_id in victims and self.rng.chance(0.8):
            victims.sort(key=lambda node: node != leader.node_id)
        return tuple(victims[:count])

    def _survives(self, failed: tuple[int, ...]) -> bool:
        for node in failed:
            fail = self.rng.pick((self.cluster.crash, self.cluster.pause, self.cluster.isolate))
            self.story.append(f"then {fail.__name__} {node}")
            fail(node)
        self.is_writing = True
        # Twice: the first write may have been on its way, or its leader about to step down.
        return all(self._commits_after(pause_us) for pause_us in (_STEP_US, 3 * REPORT_MS * 1_000))

    def _commits_after(self, pause_us: int) -> bool:
        self.world.run(pause_us)
        applied = self.checkers.application.applied
        for _ in range(PATIENCE_US // _STEP_US):
            self.world.run(_STEP_US)
            if self.checkers.application.applied > applied:
                return True
        return False


def _status(host: Host) -> dict[str, Any]:
    replica: Replica = host.core
    return replica.reporter.status(replica.engine.statistics(), host.clock.now_ms())


def _submit(replica: Replica) -> None:
    replica.submit(b"write")
