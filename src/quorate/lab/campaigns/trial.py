"""Runs one scenario and returns an Outcome or a Failure instead of raising.

The shrinker, the mutants, the command line and the pytest plugin all use it.

Invariant: a Failure holds the scenario that reproduces it.
"""

import _thread
import signal
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias

from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.properties import Kind, Property, Violation, liveness
from quorate.lab.simulation.run import Outcome, Run
from quorate.lab.simulation.scenario import Scenario, format_scenario, parse_scenario
from quorate.lab.simulation.units import format_duration
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.lab.simulation.workloads.workload import Workload

SECONDS_MAX = 300
"""A run that takes longer in real time counts as one that never ends."""
SEEN_LINES_MAX = 40
FRAMES_SHOWN = 4
WorkloadOf: TypeAlias = Callable[[str], Workload]


@dataclass(frozen=True, slots=True)
class Failure:
    """A run in which a property did not hold.

    Attributes:
        scenario: of the run.
        broken: the property.
        detail: what was seen.
        at_us: when, in virtual time.
        events: how much had happened by then.
        trace: checksum over everything that happened: equal runs, equal traces.
        nodes: that the violation concerns.
        entries: the indexes that it concerns.
    """

    scenario: Scenario
    broken: Property
    detail: str
    at_us: int
    events: int
    trace: str
    nodes: tuple[int, ...] = ()
    entries: tuple[int, ...] = ()

    @property
    def seed(self) -> int:
        """Seed of the run."""
        return self.scenario.seed

    @property
    def digest(self) -> str:
        """Identifies the run, like ``Outcome.digest``."""
        return f"{self.trace}-{self.broken.name.replace(' ', '_')}"

    def describe(self) -> str:
        """Which property, what it claims, what was seen and when, in a few lines."""
        broken = self.broken
        what = f"{broken.name} ({broken.kind.value}; {broken.source})"
        return (
            f"VIOLATION in seed {self.seed}: {what}\n"
            f"  claim    {broken.claim}\n"
            f"  seen     {_below(self.detail)}\n"
            f"  when     {self.moment()}, {self.events:,} events"
        )

    def moment(self) -> str:
        """The time of the violation, as text."""
        late_us = self.at_us - self.scenario.duration_us
        if late_us < 0 or not self.scenario.actions:
            return f"after {format_duration(self.at_us)}"
        return (
            f"{format_duration(late_us)} after the faults had stopped" if late_us else "at the end"
        )

    def to_file(self, about: str) -> str:
        """The scenario file, with the violation as a leading comment."""
        head = [f"{self.broken.name}: {self.broken.claim}"]
        head += self.detail.splitlines()[:SEEN_LINES_MAX]
        return format_scenario(self.scenario, "\n".join([*head, about]))

    def as_dict(self) -> dict[str, Any]:
        """The failure as a JSON object; ``failure_of`` reads it back."""
        return {
            "seed": self.seed,
            "property": self.broken.name,
            "kind": self.broken.kind.value,
            "claim": self.broken.claim,
            "source": self.broken.source,
            "detail": self.detail,
            "nodes": list(self.nodes),
            "entries": list(self.entries),
            "at_us": self.at_us,
            "events": self.events,
            "trace": self.trace,
            "digest": self.digest,
            "scenario": format_scenario(self.scenario),
        }


def _below(text: str) -> str:
    """Indent continuation lines, and truncate long text."""
    lines = text.splitlines()
    if len(lines) > SEEN_LINES_MAX:
        lines = [*lines[:SEEN_LINES_MAX], f"... and {len(lines) - SEEN_LINES_MAX} more lines"]
    return "\n           ".join(lines)


def failure_of(fields: dict[str, Any]) -> Failure:
    """Read back what ``Failure.as_dict`` wrote."""
    broken = Property(fields["property"], Kind(fields["kind"]), fields["claim"], fields["source"])
    scenario = parse_scenario(fields["scenario"], "failure")
    at_us, events, trace = fields["at_us"], fields["events"], fields["trace"]
    nodes, entries = tuple(fields["nodes"]), tuple(fields["entries"])
    return Failure(scenario, broken, fields["detail"], at_us, events, trace, nodes, entries)


Verdict: TypeAlias = Outcome | Failure


def verdict_of(fields: dict[str, Any]) -> Verdict:
    """Read back what ``as_dict`` of either kind wrote."""
    return failure_of(fields) if "property" in fields else Outcome(**fields)


class Overdue(BaseException):
    """A run exceeded its real-time limit. Not an Exception, so that no handler swallows it."""


class TimeoutChecker:
    """Reports runs that time out."""

    @liveness("the simulator's bound on real time")
    def runs_come_to_an_end(self, how_far: str) -> str | None:
        """A run ends within its real-time limit."""
        return f"aborted {how_far}"


def attempt(
    scenario: Scenario,
    *,
    workload_of: WorkloadOf = workload_named,
    watch: Callable[[Run], None] | None = None,
) -> Verdict:
    """Run a scenario.

    Args:
        scenario: what happens.
        workload_of: makes the scenario's workload by name.
        watch: gets the run before it begins.

    ``Overdue``, raised by a signal for example, aborts the run and makes it a Failure.

    Raises:
        UsageError: the scenario is invalid; nothing was run.
    """
    run = Run(scenario, workload=workload_of(scenario.workload))
    if watch is not None:
        watch(run)
    world = run.world
    try:
        try:
            return run.run()
        except Overdue:
            TimeoutChecker().runs_come_to_an_end(
                f"after {world.events} events, at {world.now_us / 1e6:.3f} s of virtual time"
            )
            raise
    except Violation as error:
        broken, detail, trace = error.property, error.detail, f"{world.trace:08x}"
        return Failure(
            scenario, broken, detail, world.now_us, world.events, trace, error.nodes, error.entries
        )


def attempt_seed(
    seed: int,
    options: ScenarioOptions,
    workload_of: WorkloadOf = workload_named,
    seconds_max: float = SECONDS_MAX,
) -> Verdict:
    """Draw the scenario of a seed and run it, within a limit of real time; in the main thread."""
    workload = options.workload or "cells"
    scenario = Scenario(seed, workload, clients=options.clients, duration_us=options.duration_us)
    try:
        with time_limit(seconds_max):
            scenario = draw_scenario(seed, options, workload_of)
            return attempt(scenario, workload_of=workload_of)
    except Overdue as error:  # outside the run, for example in the user's command generator
        return _never_began(scenario, error)


@contextmanager
def time_limit(seconds: float) -> Iterator[None]:
    """Raise ``Overdue`` in the block if it takes longer; in the main thread."""

    def on_alarm(*_: object) -> None:
        raise Overdue

    alarm = getattr(signal, "SIGALRM", signal.SIGTERM)  # nobody can send SIGTERM on Windows
    with ExitStack() as stack:
        stack.callback(signal.signal, alarm, signal.signal(alarm, on_alarm))
        if hasattr(signal, "setitimer"):
            signal.setitimer(signal.ITIMER_REAL, seconds)
            stack.callback(signal.setitimer, signal.ITIMER_REAL, 0)
        else:  # unlike a signal, this does not end a blocking call
            timer = threading.Timer(seconds, _thread.interrupt_main, [alarm])
            timer.start()
            stack.callback(timer.cancel)
        yield


def _never_began(scenario: Scenario, error: Overdue) -> Failure:
    frames = traceback.extract_tb(error.__traceback__)[-FRAMES_SHOWN:-1]  # omit the signal handler
    where = " > ".join(f"{Path(frame.filename).name}:{frame.lineno}" for frame in frames)
    try:
        TimeoutChecker().runs_come_to_an_end(f"before it began, in {where}")
    except Violation as violation:
        return Failure(scenario, violation.property, violation.detail, 0, 0, f"{0:08x}")
    raise AssertionError("the checker has only one answer")
