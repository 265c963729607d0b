"""Compares the engines: the same requests and faults, and what each engine spends on them.

Three nodes, with one client each that writes every 20 ms. Everything is counted in virtual time
from the first write on, so the first election is left out. Bytes are those of the engine's
messages, without framing and without batches that followers forward.

Invariant: the same seed gives the same figures on any machine.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from statistics import median_low
from typing import NamedTuple

from quorate.consensus.engine import Engine
from quorate.consensus.entry import Recovered
from quorate.consensus.registry import ENGINES
from quorate.lab.simulation.faults.actions import parse_action
from quorate.lab.simulation.observer import Observer
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import RunSettings, Scenario, Step
from quorate.replication.turn import Channel

NODES = (1, 2, 3)
WRITES_FROM_US, FAULT_AT_US, WRITES_UNTIL_US, END_US = 1_000_000, 1_500_000, 3_000_000, 3_500_000
WRITE_EVERY_US = 20_000

_FAULTS: dict[str, list[tuple[int, str]]] = {
    "no fault": [],
    "leader killed": [(0, "strike-leader kill 1s")],
    "leader cut off": [(0, "strike-leader isolate 1s")],
    "power failure": [
        *((0, f"crash {node}") for node in NODES),
        *((100_000, f"restart {node}") for node in NODES),
    ],
}


class Figures(NamedTuple):
    """What one engine spent in one situation, on all nodes together."""

    situation: str
    engine: str
    requests: int  # writes acknowledged
    messages: int
    sent_bytes: int
    syncs: int
    elections: int
    recovery_ms: int  # from the fault until a later request is acknowledged; 0 without a fault
    by_kind: dict[str, int]  # messages


def scenarios(seed: int) -> dict[str, Scenario]:
    """The scenario of each situation, for the default engine."""
    times_us = range(WRITES_FROM_US, WRITES_UNTIL_US, WRITE_EVERY_US)
    steps = tuple(
        Step(at_us + client * 5_000, client, ("write", "abc"[client - 1], str(number)))
        for number, at_us in enumerate(times_us, 1)
        for client in NODES
    )
    settings = RunSettings(election_timeout_ms=300, snapshot_bytes_min=1 << 30)
    calm = Scenario(seed, "cells", clients=3, duration_us=END_US, settings=settings, steps=steps)
    return {
        situation: replace(
            calm,
            actions=tuple(parse_action(FAULT_AT_US + us, line.split()) for us, line in faults),
        )
        for situation, faults in _FAULTS.items()
    }


class _Meter(Observer):
    """Counts messages and answers."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._engines: dict[int, Engine] = {}
        self._asked_us: dict[int, int] = {}
        self.by_kind: Counter[str] = Counter()
        self.requests = self.sent_bytes = self.recovery_us = 0
        self.totals: list[tuple[int, int]] = []

    def note_totals(self) -> None:
        """Note the syncs and elections so far."""
        syncs = sum(host.disk.counts().syncs for host in self._run.cluster.hosts.values())
        self.totals.append((syncs, len(self._run.checkers.engine.leaders)))

    def wrap_engine(self, node: int, engine: Engine, recovered: Recovered) -> Engine:
        del recovered
        self._engines[node] = engine
        return engine

    def on_send(self, number: int, sender: int, receiver: int, channel: int, data: bytes) -> None:
        del number, receiver
        if channel == Channel.ENGINE and WRITES_FROM_US <= self._run.world.now_us < END_US:
            self.by_kind[type(self._engines[sender].decode(data)).__name__] += 1
            self.sent_bytes += len(data)

    def on_request(self, step: Step) -> None:
        self._asked_us[step.client] = self._run.world.now_us

    def on_answer(self, client: int, answer: str | None) -> None:
        if answer is None or answer.startswith("not sent"):
            return
        self.requests += 1
        if not self.recovery_us and self._asked_us[client] >= FAULT_AT_US:
            self.recovery_us = self._run.world.now_us - FAULT_AT_US


def measure(situation: str, scenario: Scenario) -> Figures:
    """Run one scenario under all checkers.

    Raises:
        Violation: a property does not hold.
    """
    run = Run(scenario)
    meter = _Meter(run)
    run.observe(meter)
    run.world.at(WRITES_FROM_US, meter.note_totals)
    run.world.at(END_US - 1, meter.note_totals)
    run.run()
    before, after = meter.totals
    return Figures(
        situation=situation,
        engine=scenario.engine,
        requests=meter.requests,
        messages=meter.by_kind.total(),
        sent_bytes=meter.sent_bytes,
        syncs=after[0] - before[0],
        elections=after[1] - before[1],
        recovery_ms=round(meter.recovery_us / 1_000) if scenario.actions else 0,
        by_kind=dict(meter.by_kind.most_common()),
    )


def each_figure(seed: int, seeds: int) -> Iterator[Figures]:
    """For each situation and engine: of the runs from ``seed`` on, that with median recovery."""
    drawn = [scenarios(each) for each in range(seed, seed + seeds)]
    for situation in _FAULTS:
        for engine in ENGINES:
            runs = [measure(situation, replace(each[situation], engine=engine)) for each in drawn]
            median_ms = median_low(run.recovery_ms for run in runs)
            yield next(run for run in runs if run.recovery_ms == median_ms)
