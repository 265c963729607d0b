"""What ``python bench groups`` and ``group-cpu`` run on: new groups of the measured checkout."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from run_load import warm_up
from systems import Quorate

from support.groups import Groups
from support.harness import Cluster

NODES = 3
"""In each group."""


@contextmanager
def started(directory: Path, count: int, kind: type[Cluster] = Cluster) -> Iterator[Groups]:
    """So many groups; they and their data are gone at the end."""
    with (
        tempfile.TemporaryDirectory(dir=directory) as place,
        Groups(Path(place), count, NODES, kind=kind) as groups,
    ):
        for node in groups.nodes:
            node.environ = node.environ | Quorate.search_path()
        groups.start()
        yield groups


def warm_first(groups: Groups, keys: int) -> Quorate:
    """Group 1 as the target of a load, with a tree of ``keys``."""
    system = Quorate(groups[1].directory.parent, NODES)
    system.cluster = groups[1]
    system.ports = {number: [node.client_port] for number, node in groups[1].nodes.items()}
    warm_up(system, keys)
    return system
