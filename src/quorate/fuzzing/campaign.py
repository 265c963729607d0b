"""Runs the seeds of a campaign on this machine's cores; ``executors.py`` runs them elsewhere."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from typing import Any, NamedTuple, TypeAlias

from quorate.fuzzing.pool import ProcessFailed, as_they_end
from quorate.fuzzing.trial import Verdict, verdict_of


class NoVerdict(NamedTuple):
    """A seed that kills its worker again and again, or raises an error that is no violation."""

    seed: int
    cause: str


Answers: TypeAlias = Generator[Verdict | NoVerdict, None, None]
"""One for each seed, as the seeds end. Closing the generator cancels the rest."""
RunSeed: TypeAlias = Callable[[Any, int], dict[str, Any]]
"""A module's function from options that fit into JSON and a seed to a verdict's ``as_dict``."""


def on_cores(run_seed: RunSeed, options: Any, seeds: Iterable[int], jobs: int) -> Answers:
    """Run seeds in ``jobs`` processes."""
    with closing(as_they_end(run_seed, ((options, seed) for seed in seeds), jobs)) as ended:
        for (_, seed), result in filter(None, ended):
            is_failed = isinstance(result, ProcessFailed)
            yield NoVerdict(seed, str(result)) if is_failed else verdict_of(result)
