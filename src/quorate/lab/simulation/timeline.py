"""Human-readable trace of a run: faults, starts and stops, elections, requests and replies.

It is an observer, so tracing does not change the run.
"""

from collections.abc import Callable
from copy import copy
from functools import partial
from typing import NamedTuple

from quorate.consensus.engine import Effects, Engine
from quorate.consensus.entry import Recovered
from quorate.lab.simulation.observer import Observer
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import Step
from quorate.runpage.writer import watched


class TraceLine(NamedTuple):
    """One line of the trace.

    Attributes:
        at_us: virtual time.
        who: "node 2", "node 3.2" in group 3, "client 1", or "fault".
    """

    at_us: int
    who: str
    what: str

    def __str__(self) -> str:
        return f"{self.at_us / 1e6:11.6f}  {self.who:<9} {self.what}"


class Timeline(Observer):
    """Traces a run.

    Args:
        run: must not have started.
        tell: called with each line.
    """

    def __init__(self, run: Run, tell: Callable[[TraceLine], None]) -> None:
        self._world = run.world
        self._tell = tell
        self._answers: dict[int, str] = {}
        self.group = 0  # whose nodes it is told of; 0: those of a single cluster
        run.observe(self)

    def in_group(self, group: int) -> Observer:
        twin = copy(self)
        twin.group = group
        return twin

    def _node(self, node: int) -> str:
        return f"node {self.group}.{node}" if self.group else f"node {node}"

    def on_event(self, who: str, what: str) -> None:
        self._tell(TraceLine(self._world.now_us, who, what))

    def on_fault(self, description: str) -> None:
        where = f"group {self.group} " if self.group else ""
        self.on_event("fault", where + description)

    def on_faults_ended(self) -> None:
        if self.group <= 1:
            self.on_event("fault", "none from here on: the cluster must recover")

    def on_up(self, node: int, life: int) -> None:
        again = "" if life == 1 else f" again, for the {_nth(life)} time"
        self.on_event(self._node(node), f"starts{again}")

    def on_not_up(self, node: int, reason: str) -> None:
        self.on_event(self._node(node), reason)

    def on_down(self, node: int, reason: str) -> None:
        self.on_event(self._node(node), f"is down: {reason}" if reason else "is down")

    def wrap_engine(self, node: int, engine: Engine, recovered: Recovered) -> Engine:  # noqa: ARG002
        return watched(engine, lambda: None, partial(self._on_effects, node))

    def _on_effects(self, node: int, effects: Effects) -> None:
        news = effects.leadership
        if news is not None and news.leader == node:
            how = "leads" if news.established else "is elected in"
            self.on_event(self._node(node), f"{how} epoch {news.epoch}")

    def on_request(self, step: Step) -> None:
        self.on_event(f"client {step.client}", f"asks: {' '.join(step.words)}")

    def on_answer(self, client: int, answer: str | None) -> None:
        self._answers[client] = "no answer; outcome unknown" if answer is None else answer

    def on_done(self, step: Step) -> None:
        answer = self._answers.pop(step.client, "done")
        self.on_event(f"client {step.client}", f"{' '.join(step.words)}: {answer}")


def _nth(number: int) -> str:
    ending = "th" if number // 10 % 10 == 1 else {1: "st", 2: "nd", 3: "rd"}.get(number % 10, "th")
    return f"{number}{ending}"
