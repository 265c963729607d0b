"""Scripted runs of the ``snapshots`` workload."""

import re
from collections import Counter, defaultdict
from typing import NamedTuple

from quorate.lab.simulation.observer import Observer
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import parse_scenario

HEAD = "quorate scenario 1; seed 1; workload snapshots; groups 2; nodes 1; clients 8; duration 3s; "
TOTAL = "400"


class Answer(NamedTuple):
    at_ms: int
    text: str


class Story(Observer):
    """Runs a script, in which a client's line is shortened to its number, time and step."""

    def __init__(self, script: str) -> None:
        lines = re.sub(r"(?m)^(\d+) ", r"client \1 at ", (HEAD + script).replace("; ", "\n"))
        self.run = Run(parse_scenario(lines, "script"))
        self.answers: dict[int, list[Answer]] = defaultdict(list)
        self.run.world.observers.append(self)

    def play(self) -> Story:
        self.counts = Counter(self.run.run().figures)
        return self

    def on_answer(self, client: int, text: str) -> None:
        self.answers[client].append(Answer(self.run.world.now_ms, text))
