"""TH-14: small runs are enough, and every operation on the disk is made to fail.

Yuan et al. (OSDI '14) looked at 198 failures of distributed systems in production: 98 % show on
no more than three nodes, 90 % after no more than three inputs, and 92 % of the catastrophic ones
come from wrong handling of errors that were signalled. So: three nodes, two clients and a few
seconds find most of what we plant, and every operation on the disk is made to fail once.
"""

import random

import pytest

from quorate.errors import DiskFailed
from quorate.lab.lessons.experiments.checkers import SMALL_RUNS
from quorate.lab.simulation.model.disk import VirtualDisk
from support.store_story import Node, random_step

from .experiments import checked_result

STEPS = 60


@pytest.mark.long
def test_th_14_small_runs_find_what_was_planted(capsys, monkeypatch):
    """Three nodes, two clients, four seconds, a bounded search: nine of ten mutants show."""
    (runs,) = checked_result(SMALL_RUNS, capsys, monkeypatch).figures
    assert sum(bar.tone == "good" for bar in runs.bars) >= 18


class Saboteur:
    """Lets one operation of a disk fail, by its number from now on; counts all of them."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.count = 0
        self.operations: set[str] = set()

    def __call__(self, operation: str, name: str) -> None:
        self.count += 1
        self.operations.add(operation)
        if self.count == self.number:
            raise DiskFailed(f"cannot {operation} {name}: Input/output error (EIO)")


def live(node: Node, saboteur: Saboteur) -> None:
    """The same life of a data directory each time, until its disk fails."""
    draw = random.Random(14).randrange
    node.disk.hook = saboteur
    node.open()
    for _ in range(STEPS):
        random_step(node, draw)


@pytest.mark.long
def test_th_14_every_operation_of_the_disk_fails_once():
    """An error of the disk is never swallowed, and costs nothing that was acknowledged."""
    quiet = Saboteur(0)
    live(Node(VirtualDisk()), quiet)
    assert quiet.count > 200
    assert quiet.operations >= {"create", "open", "read", "write", "rename", "remove", "sync"}
    for number in range(1, quiet.count + 1):
        node = Node(VirtualDisk())
        with pytest.raises(DiskFailed):
            live(node, Saboteur(number))
        node.disk.hook = None
        node.disk.restart()
        node.open()  # which asserts that everything acknowledged is there
