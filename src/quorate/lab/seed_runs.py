"""Campaigns from Python: many seeds, on this machine's cores or an executor.

See docs/guides/campaigns.md.
"""

import faulthandler
from collections.abc import Iterable
from concurrent.futures import Executor
from dataclasses import asdict
from datetime import timedelta
from functools import cache
from typing import Any

from quorate.errors import UsageError
from quorate.lab.campaigns.campaign import Answers, Job, on_cores
from quorate.lab.campaigns.executors import Workers, on_executor
from quorate.lab.campaigns.pool import cores
from quorate.lab.campaigns.trial import SECONDS_MAX, WorkloadOf, attempt_seed
from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.lab.user_classes.loading import load_machine_test
from quorate.lab.user_classes.workload import workload_of_test

STUCK_SECONDS = 30
"""A run that ignores its time limit, in C code for example, loses its process this much later."""


def run_seeds(
    seeds: Iterable[int],
    options: ScenarioOptions,
    *,
    executor: Executor | Workers | None = None,
    jobs: int | None = None,
    seconds_max: float | timedelta = SECONDS_MAX,
) -> Answers:
    """Yield an ``Outcome``, a ``Failure`` or a ``NoVerdict`` for each seed, as the seeds end.

    Closing the generator cancels the other seeds. The executor stays open.

    Args:
        seeds: each gives one run.
        options: its ``workload`` may name a class of yours: ``MODULE:NAME`` or ``FILE.py:NAME``.
        executor: where the seeds run; by default, in new processes on this machine.
        jobs: how many processes, or how many batches the executor has at a time.
        seconds_max: a run that takes longer in real time is a ``Failure``.

    Raises:
        UsageError: the arguments are invalid, or the state machine cannot be loaded.
        CampaignFailed: a worker has other code than this process, or the executor has ended.
    """
    if isinstance(seconds_max, timedelta):
        seconds_max = seconds_max.total_seconds()
    if (jobs is not None and jobs < 1) or not seconds_max > 0:
        raise UsageError("jobs and seconds_max must be positive")
    state_machine = options.workload if ":" in options.workload else ""
    job = Job(_run_seed, [asdict(options), seconds_max, seconds_max + STUCK_SECONDS], state_machine)
    if executor is None:
        return on_cores(job, seeds, jobs or cores())
    workload_of(state_machine)
    workers = executor if isinstance(executor, Workers) else Workers(executor)
    return on_executor(job, seeds, workers, jobs)


def workload_of(state_machine: str | None) -> WorkloadOf:
    """The factory for the built-in workloads, or for a user's state machine.

    Raises:
        UsageError: there is no such state machine.
    """
    if not state_machine:
        return workload_named
    test = load_machine_test(state_machine)
    return workload_of_test(test, test.processes())


_load_in_worker = cache(workload_of)


def _run_seed(given: list[Any], state_machine: str, seed: int) -> dict[str, Any]:
    fields, seconds_max, stuck_seconds = given
    faults = fields["faults"]
    options = ScenarioOptions(**fields | {"faults": None if faults is None else tuple(faults)})
    faulthandler.dump_traceback_later(stuck_seconds, exit=True)
    try:
        return attempt_seed(seed, options, _load_in_worker(state_machine), seconds_max).as_dict()
    finally:
        faulthandler.cancel_dump_traceback_later()
