"""How a class of actors is doing, for ``quorate actors list`` and the live page."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from quorate.protocol.actor_layout import parse_alarm

LATE_MS: Final = 10_000
"""A reminder is late once it has been due for longer than a handover usually takes."""


@dataclass(slots=True)
class ClassStatus:
    """The sums over a class's partitions.

    Attributes:
        workers: how many partitions each one holds.
        unheld: the partitions that none holds.
        records: the actors that have a znode.
        waiting: messages in the inboxes.
        failed: jobs that were set aside.
        late: the actors whose first reminder is late.
        late_ms: how long the oldest of these has been due.
    """

    name: str
    partitions: int = 0
    workers: dict[str, int] = field(default_factory=dict)
    unheld: list[int] = field(default_factory=list)
    records: int = 0
    waiting: int = 0
    failed: int = 0
    late: int = 0
    late_ms: int = 0

    def add_partition(self, number: int, worker: str | None) -> None:
        """Count a partition and its holder."""
        self.partitions += 1
        if worker is None:
            self.unheld.append(number)
        else:
            self.workers[worker] = self.workers.get(worker, 0) + 1

    def add_folders(self, records: int, waiting: int, failed: int) -> None:
        """Count the children of its ``state``, ``inbox`` and ``failed``."""
        self.records += records
        self.waiting += waiting
        self.failed += failed

    def add_alarms(self, names: Iterable[str], now_ms: int) -> None:
        """Count its late alarms."""
        for due_ms, _ in filter(None, map(parse_alarm, names)):
            if now_ms - due_ms > LATE_MS:
                self.late += 1
                self.late_ms = max(self.late_ms, now_ms - due_ms)
