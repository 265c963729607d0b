"""A rewind of the simulated nodes' own files gives the state that the cluster had, at every index.

For more seeds: ``PYTHONPATH=tests python tests/simulation/test_rewind.py FIRST END``.
"""

import random
import sys
from collections import Counter

import pytest

from quorate.lab.mutants.mutant import Patches, replacing
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.model import host
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.recording.rewind import BEGINNING, Rewind, Until, base_of
from quorate.replication.replica import Replica
from quorate.service.monitoring.change_search import Findings, SearchedTree
from quorate.storage.history import History
from quorate.storage.record import TRUNCATE
from quorate.storage.store import Store
from quorate.tree.tree import Tree
from support.rewinds import ARCHIVING, history_of

WORKLOADS = ("tree", "locks", "tree", "merging", "tree", "audits")
FAULTS = ("crash", "partition", "unrest", "pause", "ambush")


class Recorded:
    """A finished run, with each group's digest after every batch, and all snapshots as backups."""

    def __init__(self, seed):
        workload = WORKLOADS[seed % len(WORKLOADS)]
        options = ScenarioOptions(workload, nodes=3, duration_us=8_000_000, faults=FAULTS)
        self.seed, self.digests, self.backups, self.counts = seed, {}, {}, Counter()
        run = Run(draw_scenario(seed, options, workload_named))
        self.nodes = [node for cluster in run.clusters for node in cluster.hosts.values()]

        def apply(original, replica, entry):
            original(replica, entry)
            node = next(it for it in self.nodes if it.core and it.replica is replica)
            self.digests.setdefault((node.group, entry.index), replica.digest())

        def persist(original, store, steps):
            original(store, steps)
            self.counts["truncations"] += any(step.truncate_from for step in steps)
            node = next(it for it in self.nodes if it._store is store)
            backups, newest = self.backups.setdefault(node.group, {}), store.newest_snapshot()
            if newest and (meta := newest[0]).index not in backups:
                file = store._snapshot_store._files[meta.index, meta.epoch]
                name = f"snapshot-{meta.index:016}-{meta.epoch:016}.q"
                chunks = list(file.chunks(node.disk.clone().open(name)))
                backups[meta.index] = base_of(name, meta, chunks.copy)

        with Patches() as patches:
            patches.put(host, "SMALL_STORAGE", ARCHIVING)
            replacing(Replica, "_apply", apply)(patches)
            replacing(Store, "persist", persist)(patches)
            self.counts["elections"] = run.run().elections
            self.nodes = [node for node in self.nodes if node.alive]
            for node in self.nodes:  # a node may apply an entry before its own disk has it
                node._store.persist(node._queue)

    def check(self):
        """Every index that a node's log offers, from the oldest backup that reaches it."""
        for node in self.nodes:
            history, done = history_of(node.disk), -1
            self.counts["archived"] += len(node.disk.folder("archive").names())
            for index, base in sorted({0: BEGINNING, **self.backups[node.group]}.items()):
                if index > done:
                    done = self._check_from(node, base, history)
                    self.counts["gaps"] += bool(history.gap_after(done))
            assert done >= node.replica.applied_index, f"seed {self.seed}: the end is not reached"
        return self.counts

    def _check_from(self, node, base, history):
        """It stops at some index, and goes on from the backup that it has made there."""
        last = max(base.meta.index, min(history.reach(base.meta.index), node.replica.applied_index))
        middle = random.Random(self.seed + node.number).randint(base.meta.index, last)
        for stop, tree in ((middle, Tree()), (last, SearchedTree(None, Findings(b"/")))):
            rewind = Rewind(base, history, tree)
            for _ in rewind.run(Until(stop)):
                if then := self.digests.get((node.group, rewind.index)):
                    assert rewind.replica.digest() == then, f"seed {self.seed}, {rewind.index}"
                    self.counts["indexes"] += 1
            meta, chunks = rewind.snapshot()
            assert (meta.index, rewind.has_arrived) == (stop, True), f"seed {self.seed}"
            base, history = base_of("new", meta, list(chunks).copy), history_of(node.disk, stop)
        return last


@pytest.mark.parametrize("seed", range(30))
def test_a_rewind_to_any_index_equals_the_tree_as_it_was(seed):
    """It holds for the log of each node, through kills, changes of leader and snapshots."""
    assert Recorded(seed).check()["indexes"]


MUTANTS = {
    "ignores truncations": replacing(
        History,
        "_take",
        lambda original, *it: original(*it[:3], [r for r in it[3] if r[0] != TRUNCATE]),
    ),
    "stops late": replacing(Rewind, "run", lambda original, it, to: original(it, Until(to[0] + 1))),
    "stops early": replacing(
        Rewind, "run", lambda original, it, to: original(it, Until(to[0] - 1))
    ),
    "ignores gaps": replacing(History, "reach", lambda it, _: it._pieces[-1].last),
}


@pytest.mark.long
def test_the_seeds_catch_each_mutant():
    """So the runs have truncations and gaps."""
    left = dict(MUTANTS)
    for seed in range(0, 200, 2):
        recorded = Recorded(seed)
        recorded.check()
        left = {name: patch for name, patch in left.items() if _survives(patch, recorded)}
        if not left:
            return
    pytest.fail(f"not caught: {list(left)}")


def _survives(patch, recorded):
    with Patches() as patches:
        patch(patches)
        try:
            recorded.check()
        except AssertionError:
            return False
    return True


if __name__ == "__main__":
    print(sum((Recorded(seed).check() for seed in range(*map(int, sys.argv[1:]))), Counter()))
