"""Runs and shrinks scenarios so that no run sees what another left in the process.

A state machine that keeps state in a global would otherwise fail in a scenario only because an
earlier one ran. Each run gets a fork, and a new interpreter confirms the result of shrinking.
"""

import random
import signal
import time
import traceback
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from types import FrameType
from typing import Any, NamedTuple

from quorate.errors import QuorateError, UsageError
from quorate.lab.campaigns.pages import ENDLESS
from quorate.lab.campaigns.pool import ProcessFailed, in_fork, in_forks
from quorate.lab.campaigns.shrink import RUNS_MAX, BudgetSpent, Shrunk, shrink
from quorate.lab.campaigns.trial import (
    SECONDS_MAX,
    Failure,
    Verdict,
    WorkloadOf,
    attempt,
    time_limit,
    verdict_of,
)
from quorate.lab.simulation.run import Outcome
from quorate.lab.simulation.scenario import Scenario, format_scenario, parse_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.lab.user_classes.instance_checker import InstanceChecker
from quorate.lab.user_classes.specification import MachineTest
from quorate.lab.user_classes.user_code import Stuck
from quorate.lab.user_classes.workload import workload_of_test
from quorate.platforms import IS_POSIX

STUCK_CPU_S = 3.0


class Smallest(NamedTuple):
    """The result of shrinking.

    Attributes:
        shrunk: the scenario and its failure.
        doubt: why it is not known to fail in a new process; "" if it is.
    """

    shrunk: Shrunk
    doubt: str


class IsolatedRuns:
    """Runs scenarios of a user's state machine, or without one those of the built-in workloads."""

    def __init__(self, test: MachineTest | None) -> None:
        # An empty run imports the engine, which every fork would otherwise do again.
        attempt(Scenario(0, "cells", nodes=1, duration_us=0, calm_us=0))
        self._test = test
        self._processes = None if test is None else test.processes()
        self.workload_of: WorkloadOf = (
            workload_named if test is None else workload_of_test(test, self._processes)
        )

    def verdicts(self, scenarios: Iterable[Scenario], jobs: int) -> Generator[Verdict]:
        """Run scenarios, ``jobs`` at a time or with 0 in this process; yield verdicts in order."""
        if jobs < 0:
            raise UsageError(f"the number of jobs must be 0 or more, not {jobs}")
        if jobs == 0:
            yield from (attempt(each, workload_of=self.workload_of) for each in scenarios)
            return
        calls = ((f"seed {each.seed}", self._task(each)) for each in scenarios)
        with closing(in_forks(calls, jobs)) as answers:
            yield from map(verdict_of, answers)

    def _task(self, scenario: Scenario) -> Callable[[], Any]:
        if self._processes is not None:
            self._processes.prepare(scenario.seed)
        return partial(_attempt, scenario, self.workload_of)

    def gap(self, outcomes: list[Outcome]) -> str:
        """Why other processes have not applied the commands of these runs; "" if they have."""
        figures = [outcome.figures for outcome in outcomes]
        if self._processes is None or all(f["compared"] >= f["acknowledged"] for f in figures):
            return ""
        if not IS_POSIX:
            return "other hash seeds and clocks were not tested: that needs Linux or macOS"
        return (
            "other hash seeds and clocks were not tested, because the state machine does not "
            "run in a new process, without fixtures: "
            f"{self._processes.problem or 'apply raises there'}"
        )

    def minimise(
        self,
        failure: Failure,
        seconds_max: float | None,
        runs_max: int = RUNS_MAX,
        progress: Callable[[Shrunk], None] | None = None,
    ) -> Smallest:
        """Shrink a failure; the run in progress is stopped after ``seconds_max``."""
        began = time.monotonic()

        def fails(scenario: Scenario) -> Failure | None:
            if scenario is failure.scenario:
                return failure
            left_s = None if seconds_max is None else began + seconds_max - time.monotonic()
            if left_s is not None and left_s <= 0:
                raise BudgetSpent
            try:
                verdict = verdict_of(in_fork(self._task(scenario), left_s))
            except TimeoutError:
                raise BudgetSpent from None
            except ProcessFailed:
                return None
            return verdict if isinstance(verdict, Failure) else None

        small = shrink(failure.scenario, fails, runs_max=runs_max, progress=progress)
        try:
            for candidate in (small, Shrunk(failure.scenario, failure, small.runs)):
                if self._fails_in_new_process(candidate.failure):
                    return Smallest(candidate, "")
        except (QuorateError, OSError) as error:
            return Smallest(small, f"It could not be run in a new process: {error}")
        return Smallest(
            small, "It passes in a new process: it depends on fixtures, earlier tests or chance."
        )

    def _fails_in_new_process(self, failure: Failure) -> bool:
        if self._test is None or self._processes is None:
            return True  # the built-in workloads are deterministic
        if failure.broken.name in ("processes agree", "restarts change nothing"):
            return True  # new processes found it
        if failure.broken.name == ENDLESS:
            raise UsageError("it takes too long")
        text = format_scenario(failure.scenario)
        answer = self._processes.call(partial(_attempt_text, text, self._test.for_replay()))
        return "property" in answer


def _attempt_text(text: str, test: MachineTest) -> dict[str, Any]:
    return _attempt(parse_scenario(text, "scenario"), workload_of_test(test))


def _attempt(scenario: Scenario, workload_of: WorkloadOf) -> dict[str, Any]:
    with guarded_fork(scenario):
        return attempt(scenario, workload_of=workload_of).as_dict()


@contextmanager
def guarded_fork(scenario: Scenario) -> Iterator[None]:
    """Make ``random`` repeatable in this process, and interrupt calls and runs that do not end."""
    random.seed(scenario.seed)
    if not IS_POSIX:
        yield
        return
    calls: list[FrameType] = []

    def on_cpu_time(_: int, frame: FrameType | None) -> None:
        stack = traceback.walk_stack(frame)
        now = [each for each, _ in stack if each.f_code is InstanceChecker.guarded.__code__]
        if now and now == calls:
            raise Stuck(f"{STUCK_CPU_S:g} s of CPU time")
        calls[:] = now

    signal.signal(signal.SIGVTALRM, on_cpu_time)
    signal.setitimer(signal.ITIMER_VIRTUAL, STUCK_CPU_S / 3, STUCK_CPU_S)
    with time_limit(max(SECONDS_MAX, scenario.duration_us / 1e6)):
        yield
