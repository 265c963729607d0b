"""Base class of the plans that draw the steps of a workload's clients."""

from abc import ABC, abstractmethod

from quorate.lab.simulation.model.client_process import ONE_SIDED_RESETS
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.world import Rng


class StepPlan(ABC):
    """Collects steps, and drops those that would begin after the end of the faults."""

    def __init__(self, rng: Rng, scenario: Scenario) -> None:
        self._rng, self._scenario = rng, scenario
        self._steps: list[Step] = []

    @classmethod
    def draw_steps(cls, rng: Rng, scenario: Scenario) -> list[Step]:
        """Draw the steps of all clients, sorted by time."""
        if not scenario.clients:
            return []
        plan = cls(rng, scenario)
        plan.draw()
        return sorted(plan._steps, key=lambda step: step.at_us)

    @abstractmethod
    def draw(self) -> None:
        """Add the steps. Those with equal times keep the order in which they were added."""

    def _add(self, at_us: int, client: int, text: str) -> None:
        if at_us < self._scenario.duration_us:
            self._steps.append(Step(at_us, client, tuple(text.split())))

    def _make_some_resets_one_sided(self) -> None:
        for at, step in enumerate(self._steps):
            if step.words[0] == "reset":
                verb = self._rng.pick(("reset", *ONE_SIDED_RESETS))
                self._steps[at] = Step(step.at_us, step.client, (verb, *step.words[1:]))

    def _client(self) -> int:
        return self._rng.between(1, self._scenario.clients)

    def _span(self, *limits_ms: int) -> str:
        return f"{self._rng.draw(self._rng.pick(limits_ms))}ms"

    def _maybe(self, share: float, option: str) -> str:
        return f" {option}" if self._rng.chance(share) else ""
