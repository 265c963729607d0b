"""The memory and disk of machines: each replica's share, and where another replica fits.

Invariants:
    * while a machine's data is below its budget, each of its replicas may grow
    * above the budget no share rises, so the reserve for locks is not granted again and again
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from quorate.machines.records import Plan, Report

FLOOR_DIVISOR: Final = 8
"""A replica keeps this part of an equal share, so that small groups outlast a full neighbour."""

OVERLOAD_PERCENT: Final = 150
"""A rebuild that fits nowhere may take a machine to this part of its budget: half its memory."""

DISK_FACTOR: Final = 3
"""A replica stores a snapshot, the next one, and the log between them."""

_STEPS: Final = 1_024  # a share changes by such parts of the budget, and not with every write
_ROUGH_BITS: Final = 5
_ROUGH_SHIFT_MIN: Final = 16


class Capacity(NamedTuple):
    """What a machine has for its replicas.

    Attributes:
        budget_bytes: for the data of all together; 0 if an operator has set ``data_max``.
        disk_bytes: the free space above the nodes' reserve; 0 if the disk is full.
    """

    budget_bytes: int
    disk_bytes: int


def shares(
    budget_bytes: int, sizes: Mapping[int, int], before: Mapping[int, int]
) -> dict[int, int]:
    """The cap for each group's replica: its size and a part of the rest, more for a large one."""
    used_bytes, step_bytes = sum(sizes.values()), max(1, budget_bytes // _STEPS)
    caps = {}
    for number, size_bytes in sizes.items():
        equal_bytes = budget_bytes // len(sizes)
        if used_bytes < budget_bytes:
            weighted = (budget_bytes - used_bytes) * (size_bytes + equal_bytes)
            cap_bytes = size_bytes + weighted // (used_bytes + budget_bytes)
            cap_bytes += step_bytes - cap_bytes % step_bytes
        else:
            cap_bytes = min(size_bytes, before.get(number, size_bytes))
        caps[number] = max(cap_bytes, equal_bytes // FLOOR_DIVISOR)
    return caps


def round_up_size(size_bytes: int) -> int:
    """Rounded up, so that a report does not change with every write."""
    shift = max(_ROUGH_SHIFT_MIN, size_bytes.bit_length() - _ROUGH_BITS)
    return -(-size_bytes >> shift) << shift


class Room:
    """Where the reports leave room, as a plan is being changed. What is not reported fits."""

    def __init__(self, reports: Mapping[str, Report]) -> None:
        self._reports = reports
        self._sizes: dict[int, int] = {}
        for report in reports.values():
            for number, replica in report.replicas.items():
                if replica.size_bytes and (replica.lead is not None or number not in self._sizes):
                    self._sizes[number] = replica.size_bytes

    def fits(self, plan: Plan, number: int, at: str) -> bool:
        """Whether a machine has the memory and the disk for a replica of this group."""
        arriving = [
            other
            for other, group in plan.groups.items()
            if group.leaving and group.wanted.get(group.last_node) == at
        ]
        disk_bytes = self._reports[at].disk_bytes
        has_disk = disk_bytes is None or DISK_FACTOR * self._sum(number, *arriving) < disk_bytes
        return has_disk and self.has_memory(plan, number, at, 100)

    def has_memory(self, plan: Plan, number: int, at: str, percent: int) -> bool:
        """Whether a machine stays within this part of its budget with a replica of this group."""
        held = [other for other, group in plan.groups.items() if at in group.replicas.values()]
        budget_bytes = self._reports[at].budget_bytes
        return not budget_bytes or 100 * self._sum(number, *held) <= percent * budget_bytes

    def _sum(self, *numbers: int) -> int:
        return sum(self._sizes.get(number, 0) for number in dict.fromkeys(numbers))
