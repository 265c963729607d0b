"""One worker of a farm: a job and seeds come in on standard input, verdicts go out.

    in:   the job, then a seed in each line
    out:  a verdict in each line, in the same order

Standard output is kept for verdicts: what the code under test prints goes to standard error.

Invariant: it ends when its input ends; a run that takes too long is aborted and reported.
"""

from __future__ import annotations

import _thread
import gc
import importlib
import json
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from typing import Any, TextIO

from quorate.errors import UsageError
from quorate.fuzzing.farm import Job
from quorate.fuzzing.trial import Overdue, attempt, never_began
from quorate.simulation.model.host import WrapEngine

Around = Callable[[], AbstractContextManager[WrapEngine | None]]

_ALARM = getattr(signal, "SIGALRM", signal.SIGTERM)  # nobody can send SIGTERM on Windows


def around_named(where: str) -> Around:
    """Import the context manager that wraps each run.

    Raises:
        UsageError: there is nothing of that name.
    """
    if not where:
        return nullcontext
    module_name, _, name = where.rpartition(":")
    try:
        found = getattr(importlib.import_module(module_name), name)
    except (ImportError, AttributeError, ValueError) as error:
        raise UsageError(f"{where!r}: {error}") from error
    around: Around = found
    return around


class Worker:
    """A job with its imports resolved.

    Raises:
        UsageError: the job names something that does not exist.
    """

    def __init__(self, job: Job) -> None:
        self._job = job
        self._workload_of = job.workload_of()
        self._around = around_named(job.around)

    def answer(self, seed: int) -> dict[str, Any]:
        """Run one seed under the real-time limit; return the JSON object for the farm."""
        scenario = self._job.outline(seed)
        try:
            with _alarm(self._job.seconds_max):
                scenario = self._job.scenario(seed, self._workload_of)
                with self._around() as wrap_engine:
                    return attempt(
                        scenario, workload_of=self._workload_of, wrap_engine=wrap_engine
                    ).as_dict()
        except UsageError as error:
            return {"usage": str(error)}
        except Overdue as error:  # outside the run, e.g. in the user's command generator
            return never_began(scenario, error).as_dict()


@contextmanager
def _alarm(seconds: float) -> Iterator[None]:
    """Have the handler of ``_ALARM`` called if the block takes longer."""
    with ExitStack() as stack:
        if hasattr(signal, "setitimer"):
            signal.setitimer(signal.ITIMER_REAL, seconds)
            stack.callback(signal.setitimer, signal.ITIMER_REAL, 0)
        else:  # unlike a signal, this does not end a blocking call
            timer = threading.Timer(seconds, _thread.interrupt_main, [_ALARM])
            timer.start()
            stack.callback(timer.cancel)
        yield


def work(lines: TextIO, out: TextIO) -> None:
    """Read the job, then run seeds until the input ends."""
    first = lines.readline()
    if not first:
        return  # the farm was interrupted before it sent the job
    job = Job.from_json(first)
    try:
        worker, refusal = Worker(job), ""
    except UsageError as error:
        worker, refusal = None, str(error)
    for line in lines:
        found = worker.answer(int(line)) if worker is not None else {"usage": refusal}
        out.write(json.dumps(found) + "\n")
        out.flush()


def _overdue(*_: object) -> None:
    raise Overdue


def main() -> None:
    """Keep standard output for verdicts and work."""
    signal.signal(_ALARM, _overdue)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # on Windows, Ctrl-C reaches the workers too
    # Runs create many objects but few cycles; the default GC thresholds cost a tenth of the time.
    gc.freeze()
    gc.set_threshold(200_000, 20, 100)
    out = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)
    try:
        work(sys.stdin, out)
    except BrokenPipeError:  # the farm was killed
        os._exit(1)


if __name__ == "__main__":
    main()
