"""Generates the ``snapshots`` workload's steps: those of ``groups``, with snapshots among them."""

from typing import Final

from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.scenario import Scenario
from quorate.lab.simulation.workloads.groups.plan import _Plan
from quorate.lab.simulation.world import Rng

EVERY_US: Final = 300 * MS


class SnapshotPlan(_Plan):
    """Adds snapshots to the bursts, and plots around a cut."""

    def __init__(self, rng: Rng, scenario: Scenario) -> None:
        super().__init__(rng, scenario)
        self._verbs += ["transfer", "snapshot"] * (1 + len(self._verbs) // 6)

    def draw(self) -> None:
        rng, duration_us = self._rng, self._scenario.duration_us
        super().draw()
        for group in range(1, self._groups + 1):
            if rng.chance(0.5):
                self._add(0, self._client(), f"drift {group}{rng.pick(('', '', ' slow'))}")
        plots = rng.some((self._late_cut, self._cut_in_commit, self._crowd), rng.between(1, 3))
        for _ in range(duration_us // EVERY_US):
            rng.pick(plots)(rng.draw(duration_us))

    def _calls(self, verb: str) -> list[str]:
        return [self._snapshot()] if verb == "snapshot" else super()._calls(verb)

    def _snapshot(self) -> str:
        rng = self._rng
        extras = (self._parent, f"think={self._span(10, 100, 500)}", f"age={self._span(50, 300)}")
        return " ".join(["snapshot", *(each for each in extras if rng.chance(0.3))])

    def _late_cut(self, at_us: int) -> None:
        """Let cuts reach the first group early, while their client writes to each in turn."""
        rng, (one, other) = self._rng, self._two_clients()
        is_far = rng.chance(0.25)  # so late that a whole transfer fits in
        self._add(at_us, one, f"straggle for={rng.between(3, 15) + 50 * is_far}ms")
        self._add(at_us, one, "snapshot")
        for number in range(4 * is_far):
            self._add(at_us + 20 * MS * number, other, self._calls("transfer")[0])

    def _cut_in_commit(self, at_us: int) -> None:
        """Cut while a transfer stands between its groups; perhaps the cut reaches only some."""
        rng, (one, other) = self._rng, self._two_clients()
        point = rng.pick(("prepare", "prepared", "decided", "decided"))
        self._add(at_us, one, f"pause when={point} for={self._span(20, 100)}")
        self._add(at_us, one, self._calls("transfer")[0])
        if rng.chance(0.5):
            self._add(at_us, other, f"pause when=cutting for={self._span(5, 15)}")
        self._add(at_us + rng.draw(10 * MS), other, "snapshot")

    def _crowd(self, at_us: int) -> None:
        """All clients want a snapshot, and a fault strikes one of them in its turn."""
        rng = self._rng
        self._add(at_us, self._client(), f"{rng.pick(self._faults)} when=cutting for=400ms")
        for client in range(1, self._scenario.clients + 1):
            self._add(at_us + rng.draw(10 * MS), client, self._snapshot())
