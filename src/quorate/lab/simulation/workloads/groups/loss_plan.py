"""The steps of the ``lost-groups`` workload; docs/internals/workloads.md describes them."""

from typing import Final

from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.workloads.groups import steps
from quorate.lab.simulation.workloads.step_plan import StepPlan

PARENTS: Final = ("d1", "d2", "d1/sub", "cells")
REMEDIES: Final = ("recover", "restore", "mount", "write-off")

parse_step: Final = steps.SETTINGS_AND_FAULTS.extended(
    {
        "put": "DIRECTORY DIRECTORY?",
        "hold": "DIRECTORY for=",
        "give": "DIRECTORY NUMBER? ranges",
        "copy": "NUMBER",
        "fill": "NUMBER for=",
        "lose": "NUMBER REMEDY for= empty busy returns",
    },
    DIRECTORY="|".join(PARENTS),
    REMEDY="|".join(REMEDIES),
)


class LossPlan(StepPlan):
    """Writes, locks and moves throughout, and one to three losses."""

    def draw(self) -> None:
        rng, end_us = self._rng, self._scenario.duration_us
        for client in range(1, self._scenario.clients + 1):
            self._add(0, client, f"settings entry={self._group()} request=3s")
        for _ in range(end_us * 4 // SECOND):
            other = self._maybe(0.4, rng.pick(PARENTS))
            self._sometime(f"put {rng.pick(PARENTS)}{other}")
        for _ in range(end_us * 2 // SECOND):
            self._sometime(f"hold {rng.pick(PARENTS[:2])} for={self._span(100, 3_000)}")
            self._sometime(self._move())
        for group in range(1, self._scenario.groups + 1):
            self._add(rng.draw(end_us // 2), 1, f"copy {group}")
            if rng.chance(0.3):
                self._sometime(f"fill {group} for={self._span(2_000, 20_000)}")
        if rng.chance(0.5):
            point = rng.pick(steps.POINTS)
            self._sometime(f"{rng.pick(steps.CLIENT_FAULTS)} when={point} for={self._span(2_000)}")
        for _ in range(rng.pick((1, 1, 2, 3))):
            self._loss(rng.between(end_us // 4, end_us * 3 // 4))

    def _loss(self, at_us: int) -> None:
        rng, remedy = self._rng, self._rng.pick((*REMEDIES, "write-off"))
        flags = self._maybe(1 if remedy == "mount" else 0.3, "empty") + self._maybe(0.5, "returns")
        if rng.chance(0.6):
            flags += " busy"
            self._add(at_us + MS, self._client(), rng.pick((self._move(), "put d1 d2")))
        self._add(at_us, 1, f"lose {self._group()} {remedy} for={self._span(50, 2_000)}{flags}")

    def _move(self) -> str:
        target = self._maybe(0.85, f"{self._group()}{self._maybe(0.2, 'ranges')}")
        return f"give {self._rng.pick(PARENTS)}{target}"

    def _group(self) -> int:
        return self._rng.between(1, self._scenario.groups)

    def _sometime(self, text: str) -> None:
        self._add(self._rng.draw(self._scenario.duration_us), self._client(), text)
