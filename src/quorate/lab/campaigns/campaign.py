"""What a campaign runs and what it gets back, and a campaign on this machine's cores.

``executors.py`` runs the same job elsewhere.
"""

from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from typing import Any, NamedTuple, TypeAlias

from quorate.errors import QuorateError
from quorate.lab.campaigns.pool import ProcessFailed, as_they_end
from quorate.lab.campaigns.trial import Verdict, verdict_of


class Job(NamedTuple):
    """How any process runs a seed.

    Attributes:
        run_seed: a module's function from the next two and a seed to a verdict's ``as_dict``.
        options: they fit into JSON.
        state_machine: the user's, as ``MODULE:NAME`` or ``FILE.py:NAME``, already loaded; or "".
    """

    run_seed: Callable[[Any, str, int], dict[str, Any]]
    options: Any
    state_machine: str


class NoVerdict(NamedTuple):
    """A seed that kills its worker again and again, or raises an error that is no violation."""

    seed: int
    cause: str


class CampaignFailed(QuorateError):
    """No further seed can run, for a reason outside the simulation. Earlier verdicts are valid."""


Answers: TypeAlias = Generator[Verdict | NoVerdict]
"""One for each seed, as the seeds end. Closing the generator cancels the rest."""


def on_cores(job: Job, seeds: Iterable[int], jobs: int) -> Answers:
    """Run seeds in ``jobs`` processes."""
    calls = ((job.options, job.state_machine, seed) for seed in seeds)
    with closing(as_they_end(job.run_seed, calls, jobs)) as ended:
        for (*_, seed), result in filter(None, ended):
            is_failed = isinstance(result, ProcessFailed)
            yield NoVerdict(seed, str(result)) if is_failed else verdict_of(result)
