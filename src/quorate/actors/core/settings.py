"""The settings of a worker."""

from collections.abc import Sequence
from typing import NamedTuple

from quorate.client.values import AclEntry
from quorate.protocol.actor_layout import PARTITIONS


class WorkerSettings(NamedTuple):
    """The worker's advertised address, the arguments of ``quorate.worker``, and two for tests.

    Attributes:
        quiet_ms: how long a class's workers must stay the same before a partition is handed over.
        partitions: how many partitions a class gets if this worker creates its znodes.
    """

    address: str
    acl: Sequence[AclEntry] | None = None
    idle_ms: int = 300_000
    drain_ms: int = 20_000
    call_timeout_ms: int = 60_000
    active_max: int = 100_000
    quiet_ms: int = 1_000
    partitions: int = PARTITIONS
