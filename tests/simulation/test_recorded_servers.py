"""Servers that are recorded under simulated faults replay exactly, with every engine."""

import pytest

from quorate.consensus.registry import ENGINES
from quorate.lab.simulation.checks import tree_log
from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.recording.checkpoint import Source
from quorate.recording.replay import Player
from quorate.recording.tape import read_records
from support.seeded_runs import run_seed

TURNS_PER_SEGMENT = 150


def checkpoint_of(source):
    replica, chunks = source.server.replica, []
    observed = replica.engine, replica.state_machine
    replica.engine, replica.state_machine = (
        replica.engine.inner,
        source.server.service.state_machine,
    )
    take = vars(source.server).pop("take")
    source.write_checkpoint(chunks.append)
    source.server.take = take
    replica.engine, replica.state_machine = observed
    return b"".join(chunks)


def replay_seed(monkeypatch, seed, engine):
    """Replay each segment from its own checkpoint to the next; return the methods that ran."""
    methods = set()

    def make(**arguments):
        source, turns, last = Source(**arguments), 0, None
        take = source.server.take

        def check_and_take():
            nonlocal turns, last
            turns -= 1
            if turns < 0 and source.may_checkpoint:
                source.server.service.tree.digest()  # the workload does so at times, which folds it
                now = checkpoint_of(source)
                if last is not None:
                    player = Player(last)
                    for step in player.read(read_records(source.tape.take())):
                        methods.add(step.as_call()[0])
                        player.run(step)
                    player.server.service.tree.digest()
                    player.compare(now)
                source.tape.is_on, turns, last = True, TURNS_PER_SEGMENT, now
            return take()

        source.server.take = check_and_take
        return source.server

    monkeypatch.setattr(tree_log, "CoordinationServer", make)
    run_seed(seed, ScenarioOptions(workload="tree", nodes=3, duration_us=15_000_000, engine=engine))
    return methods


@pytest.mark.long
@pytest.mark.parametrize("engine", ENGINES)
def test_segments_replay_under_faults(monkeypatch, engine):
    """Every field is equal after each segment, also across snapshots, transfers and lost links."""
    missing = {"install", "pull_snapshot", "SnapshotRead", "LinkClosed", "client_closed"}
    for seed in range(7, 47):
        missing -= replay_seed(monkeypatch, seed, engine)
        if not missing:
            break
    assert not missing
