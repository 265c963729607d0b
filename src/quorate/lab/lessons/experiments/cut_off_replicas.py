"""What the replicas of a merging value can do on each side of a partition."""

from collections.abc import Sequence
from typing import Any

from quorate.lab.lessons.figures import Cell
from quorate.lab.simulation.faults.actions import Action
from quorate.lab.simulation.faults.draft import SECOND
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import RunSettings, Scenario, Step
from quorate.lab.simulation.workloads.merging import MergingWorkload

FIRES, FLUSHED = Cell("fires", "good"), Cell("done", "good")
WAITS = Cell("waits", "warning")


def count_on_both_sides(node: int, action: Sequence[Any]) -> list[Cell]:
    """Threshold and flush at node 3, then at this one, then the total; node 1 means the leader."""
    workload, settings = MergingWorkload(), RunSettings(election_timeout_ms=300, heartbeat_ms=100)
    run = Run(Scenario(1, "merging", 5, clients=4, settings=settings), workload=workload)
    hosts = run.cluster.hosts
    for host in hosts.values():
        host.start()
    run.world.run(SECOND)
    order = sorted(hosts, key=lambda each: each != hosts[1].replica.leadership.leader)

    def real(nodes: Any) -> Any:
        return tuple(map(real, nodes)) if isinstance(nodes, tuple) else order[nodes - 1]

    def tell(texts: list[str], seconds: int) -> None:
        for client, text in enumerate(texts, 1):
            workload.begin(Step(run.world.now_us, client, tuple(text.split())), lambda: None)
        run.world.run(seconds * SECOND)

    tell([f"reach {each}" for each in real((3, 3, node, node))], 2)
    run.inject(Action(0, action[0], real(tuple(action[1:]))))
    tell(["update 1"] * 4, 0)
    tell(["flush"] * 4, 4)
    uses, cells = workload.checker.uses, []
    for use, neighbour in (uses[:2], uses[2:]):
        cells.append(FIRES if neighbour.number in use.state.shares else WAITS)
        cells.append(FLUSHED if use.flushed else WAITS)
    run.inject(Action(0, "heal"))
    run.world.run(2 * SECOND)
    totals = sorted({str(use.state.total.so_far()) for use in uses})
    return [*cells, Cell(" or ".join(totals))]
