"""Tells a slow rebuild from one that makes no progress, for the coordinator.

Invariants:
    * a copy that advances is not stalled, however long it takes, unless it keeps beginning again
    * time counts only while the group could take in a new member
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from quorate.machines.records import Lead, Plan

PATIENCE_MS_MIN: Final = 20_000
"""A process needs time to start and to join, however short ``--rebuild-after`` is."""

DOUBLINGS_MAX: Final = 4
"""Each further attempt gets twice the time, since loading a large snapshot shows no progress."""

SETBACKS_MAX: Final = 3
"""After a copy has begun again so often under one leader, it must get further than before."""


@dataclass(slots=True)
class _Copy:
    patience_ms: int
    idle_ms: int = 0
    epoch: int = 0
    setbacks: int = 0
    last: list[int] = field(default_factory=list)
    best: list[int] = field(default_factory=list)

    def advances(self, node: int, lead: Lead) -> bool:
        if node in lead.caught_up:
            return True
        if (mark := lead.copied.get(node)) is None:
            return False
        if lead.epoch != self.epoch:
            self.epoch, self.setbacks, self.last, self.best = lead.epoch, 0, mark, mark
        self.setbacks += mark < self.last
        is_further = mark > (self.last if self.setbacks < SETBACKS_MAX else self.best)
        self.last, self.best = mark, max(mark, self.best)
        return is_further


class Stalls:
    """How long each replica that does not vote has stored nothing new."""

    def __init__(self, rebuild_after_ms: int) -> None:
        self._patience_ms = max(rebuild_after_ms, PATIENCE_MS_MIN)
        self._copies: dict[tuple[int, int], _Copy] = {}

    def observe(self, plan: Plan, leads: Mapping[int, Lead], elapsed_ms: int) -> None:
        """Note what the leaders say, this long after the last time."""
        before, self._copies = self._copies, {}
        for number, group in plan.groups.items():
            if (lead := leads.get(number)) is None:
                self._copies |= {key: copy for key, copy in before.items() if key[0] == number}
                continue
            failed = min(max(0, len(group.leaving) - 1), DOUBLINGS_MAX)
            for node in [node for node in group.replicas if node not in lead.voters]:
                copy = before.get((number, node)) or _Copy(self._patience_ms << failed)
                self._copies[number, node] = copy
                if copy.advances(node, lead):
                    copy.idle_ms = 0
                elif lead.is_settled and lead.has_healthy_majority:
                    copy.idle_ms += elapsed_ms

    def is_stalled(self, number: int, node: int) -> bool:
        """Whether a rebuild is to be given up."""
        copy = self._copies.get((number, node))
        return copy is not None and copy.idle_ms >= copy.patience_ms
