"""Generates the ``groups`` workload's steps.

Each run draws a few kinds of step and a few cells (swarm testing), and its steps come in bursts:
only calls that overlap on the same znodes can break a rule. *Plots* line up what chance would
rarely bring together.

Invariant: the same rng and scenario give the same steps.
"""

from typing import Final

from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.scenario import Scenario
from quorate.lab.simulation.workloads.groups.steps import (
    CLIENT_FAULTS,
    FAULTS,
    FOLDERS,
    POINTS,
    group_among,
    names_of,
)
from quorate.lab.simulation.workloads.step_plan import StepPlan
from quorate.lab.simulation.world import Rng

BURST_EVERY_US: Final = 200 * MS
_WATCHED: Final = ("/", "cells", "d1", "cells flat", "d1 flat")
_MIXES: Final = (
    ("transfer", "transfer", "transfer", "audit", "balance"),
    ("copy", "copy", "race", "set", "get", "sync"),
    ("copy", "both", "race", "zookeeper", "pipeline"),
    ("census", "census", "toggle", "create", "delete", "list", "protect"),
    ("copy", "toggle", "renew", "update", "get"),
    ("lock", "lock", "both", "get"),
    ("both", "both", "get", "get", "get", "sync"),
)


class _Plan(StepPlan):
    def __init__(self, rng: Rng, scenario: Scenario) -> None:
        super().__init__(rng, scenario)
        self._groups = groups = scenario.groups
        self._verbs = [verb for mix in rng.some(_MIXES, rng.pick((1, 1, 2, 3))) for verb in mix]
        self._kept = names_of("k", groups)
        self._volatile = rng.some(names_of("xy", groups), rng.between(1, 3))
        self._accounts = rng.some(names_of("ab", groups), rng.between(3, 6))
        self._lock = rng.pick([*names_of("l", groups), "d2"])
        self._parent, self._owners = "cells", dict.fromkeys(FOLDERS, 1)
        self._faults = FAULTS if scenario.actions else CLIENT_FAULTS
        self._impatient_share = rng.pick((0.0, 0.0, 0.5))
        self._fault_share = rng.pick((0.0, 0.02, 0.06))

    def draw(self) -> None:
        rng, duration_us = self._rng, self._scenario.duration_us
        for client in range(1, self._scenario.clients + 1):
            self._add(0, client, self._settings())
            if rng.chance(0.25):
                self._add(0, client, f"watch {rng.pick(_WATCHED)}")
        plots = (self._reshard, self._expiry, self._recreation, self._relay, self._stalled_commit)
        chosen = rng.some((*plots, self._observed_commit), rng.draw(4))
        chosen += [self._reshard] * rng.pick((0, 0, 2))
        if rng.chance(0.1):
            self._late_decide(rng.draw(duration_us // 3))
        for at_us in sorted(rng.draw(duration_us) for _ in range(duration_us // BURST_EVERY_US)):
            if chosen and rng.chance(0.3):
                rng.pick(chosen)(at_us)
            else:
                self._burst(at_us, rng.between(3, 12))

    def _settings(self) -> str:
        rng = self._rng
        return (
            f"settings entry={self._group()} request={rng.pick(('300ms', '1s', '1s', '30s'))}"
            + rng.pick(("", " hangup=100ms"))
            + (f" patience={self._span(10, 200)}" if rng.chance(self._impatient_share) else "")
        )

    def _group(self) -> int:
        return self._rng.between(1, self._groups)

    def _cells(self, count: int) -> str:
        cells = self._kept + (self._volatile if self._rng.chance(0.6) else [])
        return " ".join(self._rng.some(cells, count) if count <= len(cells) else cells * count)

    def _burst(self, at_us: int, size: int) -> None:
        rng = self._rng
        for _ in range(size):
            client = self._client()
            if rng.chance(self._fault_share):
                self._add(at_us, client, self._fault())
            for text in self._calls(rng.pick(self._verbs)):
                self._add(at_us, client, text)
            at_us += rng.draw(3 * MS)

    def _calls(self, verb: str) -> list[str]:
        rng = self._rng
        cell, volatile = self._cells(1), rng.pick(self._volatile)
        kept, think = rng.pick(self._kept), f"think={self._span(1, 1, 10)}"
        stat = rng.pick(("", " stat"))
        several = " ".join(self._cells(1) for _ in range(rng.between(2, 5)))
        pair = " ".join(rng.some(self._kept + self._volatile * rng.draw(2) + ["d1"], 2))
        text = {
            "transfer": f"transfer {' '.join(rng.some(self._accounts, 2))} {rng.between(1, 9)}",
            "balance": f"balance {rng.pick(self._accounts)}",
            "audit": "audit",
            "list": f"list {self._parent}",
            "protect": f"protect {self._parent}",
            "pipeline": f"set {several}",
            "zookeeper": f"zookeeper {self._group()} {several}",
            "create": f"create {volatile}",
            "delete": f"delete {volatile}",
            "renew": f"delete {volatile};create {volatile}",
            "both": f"both {pair}",
            "race": f"race {pair} think={rng.draw(5 * MS)}us",
            "copy": f"copy {cell} {kept} {think}",
            "toggle": f"toggle {volatile} {kept} {think}",
            "census": f"census {self._parent} {rng.pick((kept, volatile))} {think}{stat}",
            "update": f"update {cell} {think}",
            "lock": f"lock {self._lock} {kept} {think}{rng.pick(('', ' plain'))}",
        }.get(verb, f"{verb} {cell}")
        return text.split(";")

    def _fault(self) -> str:
        rng = self._rng
        when = f"when={rng.pick(POINTS)}" if rng.chance(0.7) else f"in={rng.draw(5 * MS)}us"
        return f"{rng.pick(self._faults)} {when} for={self._span(20, 200, 1_800)}"

    # ---- plots ---------------------------------------------------------------------------------

    def _two_clients(self) -> tuple[int, int]:
        one, other = (*self._rng.some(range(1, self._scenario.clients + 1), 2), 1)[:2]
        return one, other

    def _reshard(self, at_us: int) -> None:
        """Empty a folder and hand it over, while others use it and some hear of that late."""
        rng, folder = self._rng, self._rng.pick((FOLDERS[0], *FOLDERS))
        one, other = self._two_clients()
        self._parent, self._volatile = folder, [f"{folder}/x", f"{folder}/y"]
        for child in self._volatile:
            self._add(at_us, one, f"delete {child}")
        self._owners[folder] += rng.between(1, self._groups - 1)
        group = group_among(self._owners[folder], self._groups)
        text = f"spread {folder}" if rng.chance(0.2) else f"place {folder} {group}"
        self._add(at_us, one, text)
        if rng.chance(0.4):  # a write is applied before the hand-over, and its reply is lost
            for text in ("both k1 k2", "deafen for=200ms", "reset in=190ms", f"set {folder}"):
                self._add(max(0, at_us - 20 * MS), other, text)
        elif rng.chance(0.7):
            verb = rng.pick(("deafen", "cut", "pause"))
            self._add(at_us, other, f"{verb} for={self._span(60, 200)}")
        for _ in range(rng.between(2, 6)):
            child = rng.pick(self._volatile)
            texts = (f"set {folder} {folder}", f"get {folder}", f"both {folder} k1", f"get {child}")
            text = rng.pick((*texts, f"create {child}", f"list {folder}", f"census {folder} k1"))
            self._add(at_us + rng.draw(100 * MS), rng.pick((other, self._client())), text)

    def _stall(self, at_us: int, client: int) -> None:
        rng = self._rng
        verb = rng.pick(("pause", rng.pick(self._faults)))
        span = rng.pick((self._span(30, 600), self._span(600), f"{rng.between(1_100, 2_400)}ms"))
        self._add(at_us, client, f"{verb} when={rng.pick(POINTS)} for={span}")

    def _expiry(self, at_us: int) -> None:
        """End a session while a transaction holds its ephemeral znode."""
        rng, (one, other) = self._rng, self._two_clients()
        cell, kept = f"e{self._group()}", rng.pick(self._kept)
        self._add(at_us, one, f"ephemeral {cell}")
        self._add(at_us, one, f"{rng.pick(('close', 'close', 'kill'))} in=40ms for=50ms")
        self._stall(at_us + 20 * MS, other)
        text = rng.pick((f"copy {cell} {kept}", f"both {cell} {kept}", f"both {kept} {cell}"))
        self._add(at_us + 20 * MS, other, text)
        reader = self._client()
        self._add(at_us + 60 * MS, reader, f"sync {cell}")
        self._add(at_us + 60 * MS, reader, f"sync {kept}")

    def _recreation(self, at_us: int) -> None:
        """Delete and create a znode between a transaction's read and its commit."""
        rng, (one, other) = self._rng, self._two_clients()
        cell, kept = rng.pick(self._volatile), rng.pick(self._kept)
        for after_us in (0, 25 * MS):
            self._add(at_us + after_us, one, f"delete {cell}")
            self._add(at_us + after_us, one, f"create {cell}")
        text = rng.pick((f"copy {cell} {kept}", f"update {cell}", f"toggle {cell} {kept}"))
        self._add(at_us + 15 * MS, other, f"{text} think=30ms")
        self._add(at_us + 25 * MS, one, f"sync {kept}")

    def _stalled_commit(self, at_us: int) -> None:
        """Let a burst meet the locks of a commit that has stopped."""
        client = self._client()
        self._stall(at_us, client)
        verbs = [verb for verb in self._verbs if verb in ("transfer", "copy", "both", "census")]
        self._add(at_us, client, self._calls(self._rng.pick(verbs))[0])
        self._burst(at_us + 10 * MS, 8)

    def _late_decide(self, at_us: int) -> None:
        """Hold back a decide until a supervisor has asked, but not until its session expires."""
        client = self._client()
        self._add(at_us, client, f"pause when=prepared for={self._rng.between(1_150, 1_400)}ms")
        self._add(at_us, client, f"both {' '.join(self._rng.some(self._kept, 2))}")

    def _observed_commit(self, at_us: int) -> None:
        """Write and read the cells of a commit that has stopped between its groups."""
        rng, (one, other) = self._rng, self._two_clients()
        first, second = rng.some(self._kept, 2)
        point, verb, look = rng.pick((("prepared", "copy", "set"), ("decided", "both", "get")))
        self._add(at_us, one, f"pause when={point} for=60ms")
        self._add(at_us, one, f"{verb} {first} {second}")
        for text in (f"{look} {first}", f"{rng.pick(('get', 'sync'))} {second}", f"get {first}"):
            self._add(at_us + 20 * MS, other, text)

    def _relay(self, at_us: int) -> None:
        """Pass news on through one group, before all nodes of another have applied its cause."""
        rng, (one, other) = self._rng, self._two_clients()
        for _ in range(3):
            first, second = rng.pick(self._kept), rng.pick(self._kept)
            if self._scenario.actions:
                self._add(at_us, other, f"starve group={first[1]} for=15ms")
            self._add(at_us, one, f"set {first}")
            self._add(at_us + 5 * MS, other, f"set {second}")
            self._add(at_us + 5 * MS, other, f"get {first}")
            at_us += 20 * MS


class LostOutcomePlan(_Plan):
    """In some runs, withholds the answer to a transfer's decide until the session has expired."""

    def draw(self) -> None:
        super().draw()
        if self._rng.chance(0.2):
            at_us, client = self._rng.draw(self._scenario.duration_us // 3), self._client()
            self._add(at_us, client, f"cut when=decide for={self._rng.between(1_800, 2_200)}ms")
            self._add(at_us, client, "transfer a1 a2 1")
