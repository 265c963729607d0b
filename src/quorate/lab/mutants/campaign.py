"""Mutation testing campaign: all mutants in parallel, then the unmutated code as a control.

A worker process applies a mutant for one run at a time. Every mutant gets its first seed before any
gets its second. The control uses the same workloads and faults, with as many seeds as the hardest
mutant of each kind needed.

Invariant: what is found does not depend on the number of jobs.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, nullcontext
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from quorate.lab.campaigns.pool import cores, in_interpreters
from quorate.lab.campaigns.trial import SECONDS_MAX, Failure, Verdict, attempt_seed, verdict_of
from quorate.lab.mutants.catalogue import mutant_named
from quorate.lab.mutants.hunt import UNMUTATED, Found, Survived, caught
from quorate.lab.mutants.mutant import Mutant
from quorate.lab.simulation.faults.plan import ScenarioOptions

MUTATED_SECONDS_MAX = 60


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


class Campaign:
    """Runs mutants and tracks progress.

    Args:
        mutants: the mutants to run; of the catalogue.
        budget: how far to go.
        watch: called after every run.
    """

    def __init__(
        self,
        mutants: Sequence[Mutant],
        budget: CampaignBudget,
        watch: Callable[[CampaignProgress], None],
    ) -> None:
        self._mutants = mutants
        self._budget = budget
        self._watch = watch
        self._seeds = range(budget.first_seed, budget.first_seed + budget.seeds)
        self._progress = CampaignProgress()

    def run(self) -> CampaignProgress:
        """Run the mutants, then the unmutated code.

        Raises:
            ProcessFailed: a worker died.
        """
        self._run_mutants()
        self._progress.unmutated = self._run_unmutated()
        return self._progress

    def _run_mutants(self) -> None:
        found = self._progress.found
        names = [mutant.name for mutant in self._mutants]
        runs = ((name, seed) for seed in self._seeds for name in names if name not in found)
        for name, verdict in self._verdicts(runs, is_mutated=True):
            if name in found:
                continue  # this run started before an earlier seed had caught it
            if isinstance(verdict, Failure):
                found[name] = caught(name, verdict, self._seeds[0])
            elif verdict.seed == self._seeds[-1]:
                found[name] = Survived(name, len(self._seeds))
            self._count_run()

    def _run_unmutated(self) -> Found:
        hardest: dict[ScenarioOptions, Found] = {}
        for mutant in self._mutants:
            options = mutant.scenario_options(self._budget.duration_us)
            found = self._progress.found[mutant.name]
            hardest[options] = max(hardest.get(options, found), found, key=lambda each: each.seeds)
        runs = [(one.mutant, seed) for one in hardest.values() for seed in self._seeds[: one.seeds]]
        for _, verdict in self._verdicts(runs, is_mutated=False):
            self._count_run()
            if isinstance(verdict, Failure):
                return caught(UNMUTATED, verdict, self._seeds[0])
        return Survived(UNMUTATED, len(runs))

    def _verdicts(
        self, runs: Iterable[tuple[str, int]], *, is_mutated: bool
    ) -> Iterator[tuple[str, Verdict]]:
        """Run each seed with the scenario options of its mutant."""
        duration_us, jobs = self._budget.duration_us, self._budget.jobs or cores()
        calls = (
            (f"{name}, seed {seed}", (name, seed, duration_us, is_mutated)) for name, seed in runs
        )
        with closing(in_interpreters(_run_seed, calls, jobs)) as answers:
            for name, fields in answers:
                yield name, verdict_of(fields)

    def _count_run(self) -> None:
        self._progress.runs += 1
        self._watch(self._progress)


def _run_seed(name: str, seed: int, duration_us: int, is_mutated: bool) -> tuple[str, Any]:
    mutant = mutant_named(name)
    options = mutant.scenario_options(duration_us)
    seconds_max = MUTATED_SECONDS_MAX if is_mutated else SECONDS_MAX
    with mutant.applied() if is_mutated else nullcontext():
        return name, attempt_seed(seed, options, seconds_max=seconds_max).as_dict()
