"""What each part of ``python bench actors`` runs on: three new nodes, and workers."""

import argparse
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import actors_class
import machine
from command_line import cluster
from systems import Quorate, System

import quorate
from support.worker_processes import WorkerProcesses

NODES = 3


class Stage(NamedTuple):
    """Callers and workers connect to the leader, ``server``; ``client`` is a blocking one."""

    system: System
    server: str
    workers: WorkerProcesses
    client: Any

    def settle(self, count: int) -> None:
        """Start workers until so many run, and wait until they have their partitions."""
        while len(self.workers.running) < count:
            self.workers.start()
        self.workers.wait_settled(self.client)

    def wait_calm(self) -> None:
        """Keep the work that one turn left behind out of the next."""
        machine.wait_calm([*self.system.pids, *(it.process.pid for it in self.workers.running)], 5)


@contextmanager
def staged(args: argparse.Namespace, count: int, *options: str) -> Iterator[Stage]:
    """A stage with so many workers, which get these options."""
    with cluster("quorate", args.dir, NODES) as system:
        system.start()
        server, classes = system.addresses(1), f"{actors_class.__file__}:Tally"
        with (
            WorkerProcesses(
                system.directory, classes, server, options, Quorate.search_path()
            ) as workers,
            quorate.connect_sync(server) as client,
        ):
            stage = Stage(system, server, workers, client)
            stage.settle(count)
            yield stage
