"""All logs of a cluster are damaged at once, at different places: the nodes backfill each other."""

import pytest

from quorate.cluster.backfill import Timeouts
from quorate.events import BACKFILL_FINISHED
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.storage.record import RecordKind, Stamp
from quorate.storage.recovery import segment_name
from quorate.storage.survey import GroupFound, survey_log

SECOND = 1_000_000


def groups_of(host: Host) -> list[GroupFound]:
    """Groups of the log that hold entries, but for the newest."""
    identity = host._store.identity
    stamp = Stamp(identity.cluster_id, identity.directory_id, identity.node_id)
    groups = [group for segment in survey_log(host.disk, stamp) for group in segment.groups]
    return [group for group in groups if indexes(group)][:-2]


def indexes(group: GroupFound) -> set[int]:
    return {record[3] for record in group.records or () if record[0] == RecordKind.ENTRY}


def damage_everywhere(run: Run) -> None:
    """Kill all nodes, flip a byte in each log where the others are whole, start them again."""
    hosts = list(run.cluster.hosts.values())
    choices, taken = [groups_of(host) for host in hosts], set[int]()
    for host, groups in zip(hosts, choices, strict=True):
        group = next(g for g in reversed(groups) if not taken & indexes(g))
        taken |= indexes(group)
        run.cluster.kill(host.node_id)
        host.is_harmed = True
        host.backfill_timeouts = (Timeouts(),)
        host.disk.flip(segment_name(group.segment), group.offset + group.length - 1)
    for host in hosts:
        run.world.after(host.node_id * 100_000, lambda node=host.node_id: run.cluster.restart(node))


@pytest.mark.sampled
@pytest.mark.parametrize("workload", ["cells", "tree"])
@pytest.mark.parametrize("seed", range(4))
def test_ra_4_a_majority_damaged_at_once_comes_back_and_nothing_is_lost(seed, workload):
    """No node is whole, none loses its vote, and all properties hold: durable entries are there."""
    options = ScenarioOptions(duration_us=10 * SECOND, faults=(), nodes=3, workload=workload)
    run = Run(draw_scenario(seed, options, workload_named))
    run.world.at(4 * SECOND, lambda: damage_everywhere(run))
    run.world.at(7 * SECOND, lambda: damage_everywhere(run))
    events = []
    for host in run.cluster.hosts.values():
        host.runner.on_event = lambda event, _: events.append(event)
    run.run()
    assert events.count(BACKFILL_FINISHED) == 6
    for host in run.cluster.hosts.values():
        assert host.damage is None
