"""Mutation testing campaign: all mutants in parallel, then the unmutated code as a control.

Each mutant gets its own worker process, because patches are process-wide; the threads here only
wait. The control uses the same workloads and faults, with as many seeds as the hardest mutant of
each kind needed.

Invariant: what is found does not depend on the number of jobs.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass, field
from threading import Lock
from typing import NamedTuple

from quorate.fuzzing.farm import Farm, Job, cores
from quorate.fuzzing.trial import Failure
from quorate.mutants.around import path_of
from quorate.mutants.hunt import UNMUTATED, Caught, Found, Survived, caught
from quorate.mutants.mutant import Mutant
from quorate.simulation.faults.plan import ScenarioOptions

SECONDS_MAX = 60


class CampaignBudget(NamedTuple):
    """The budget of a campaign.

    Attributes:
        duration_us: how long faults act in a run.
        seeds: how many per mutant, at most.
        first_seed: where to begin.
        jobs: how many processes; 0: one for each core.
    """

    duration_us: int = 20_000_000
    seeds: int = 500
    first_seed: int = 1
    jobs: int = 0


@dataclass(slots=True)
class CampaignProgress:
    """Progress of a campaign.

    Attributes:
        found: by name of the mutant, in the order in which hunts ended.
        runs: so far.
        unmutated: result of the control; Caught means a real bug.
    """

    found: dict[str, Found] = field(default_factory=dict)
    runs: int = 0
    unmutated: Found | None = None

    @property
    def survivors(self) -> list[str]:
        """Mutants that nothing caught."""
        return [name for name, found in self.found.items() if isinstance(found, Survived)]

    @property
    def is_good(self) -> bool:
        """Whether every mutant was caught and the unmutated code passed."""
        return not self.survivors and isinstance(self.unmutated, Survived)


class _Aborted(Exception):
    """The campaign was aborted."""


class Campaign:
    """Runs mutants and tracks progress.

    Args:
        mutants: the mutants to run.
        effort: the budget.
        watch: called after every run, by one thread at a time.
    """

    def __init__(
        self,
        mutants: Sequence[Mutant],
        effort: CampaignBudget,
        watch: Callable[[CampaignProgress], None],
    ) -> None:
        self._mutants = mutants
        self._effort = effort
        self._watch = watch
        self._lock = Lock()
        self._is_aborted = False
        self.standing = CampaignProgress()

    def run(self) -> CampaignProgress:
        """Run the mutants, then the unmutated code.

        Raises:
            FarmFailed: a worker died.
        """
        with ThreadPoolExecutor(self._effort.jobs or cores()) as pool:
            hunts = [pool.submit(self._hunt, each) for each in self._mutants]
            try:
                for done in as_completed(hunts):
                    done.result()
            except BaseException:  # Ctrl-C, or a worker died: the pool would go on to the end
                self._is_aborted = True
                pool.shutdown(cancel_futures=True)
                raise
        self.standing.unmutated = self._run_unmutated()
        return self.standing

    def _hunt(self, mutant: Mutant) -> None:
        options = mutant.scenario_options(self._effort.duration_us)
        job = Job(options, around=path_of(mutant), seconds_max=SECONDS_MAX)
        found = self._try(mutant.name, job, self._effort.seeds, jobs=1)
        with self._lock:
            self.standing.found[mutant.name] = found
            self._watch(self.standing)

    def _run_unmutated(self) -> Found:
        seeds: dict[ScenarioOptions, int] = {}
        for mutant in self._mutants:
            options = mutant.scenario_options(self._effort.duration_us)
            needed = self.standing.found[mutant.name].seeds
            seeds[options] = max(seeds.get(options, 0), needed)
        for options, count in seeds.items():
            found = self._try(UNMUTATED, Job(options), count, jobs=self._effort.jobs)
            if isinstance(found, Caught):
                return found
        return Survived(UNMUTATED, sum(seeds.values()))

    def _try(self, name: str, job: Job, seeds: int, *, jobs: int) -> Found:
        """Try seeds until one fails; report the lowest failing seed."""
        first_seed = self._effort.first_seed
        failure: Failure | None = None
        with Farm(job, jobs) as farm:
            for verdict in farm.run(range(first_seed, first_seed + seeds)):
                if self._is_aborted:
                    raise _Aborted
                if isinstance(verdict, Failure):
                    farm.stop()
                    if failure is None or verdict.seed < failure.seed:
                        failure = verdict
                    if jobs == 1:
                        break
                with self._lock:
                    self.standing.runs += 1
                    self._watch(self.standing)
        return Survived(name, seeds) if failure is None else caught(name, failure, first_seed)
