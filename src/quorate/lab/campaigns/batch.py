"""The task that an executor's worker runs: a batch of seeds, as JSON text in and out.

The seeds run in an interpreter of their own. A worker may call its tasks in threads, where no
signal can end an endless run, and it must not keep one campaign's modules for the next.

A batch ends early after a violation, so that the caller hears of it at once, and when its time is
over. The caller submits the other seeds again.
"""

import json
import multiprocessing
import os
import pkgutil
import sys
import threading
import time
from concurrent.futures import Executor, Future
from contextlib import closing, suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from quorate import __version__
from quorate.errors import UsageError
from quorate.lab.campaigns.campaign import Job
from quorate.lab.campaigns.pool import ProcessFailed, as_they_end
from quorate.lab.campaigns.sources import UserCode, quorate_hash, user_code

BATCH_SECONDS = 20.0
"""Long beside the start of an interpreter, and short enough to lose with a worker."""
STOP_FILE = "stop"
"""In the campaign's directory. An executor cannot cancel a task that has begun; this can."""

# A Dask worker exits if it cannot unpickle a task, so a task names nothing of ours until it runs.
_TASK = """
import json, socket
try:
    from quorate.lab.campaigns.batch import run_batch
    answer = run_batch(request)
except ImportError as error:
    answer = {"error": f"it has no quorate, or another version ({error}); install the same one"}
except Exception as error:
    answer = {"error": str(error) or repr(error)}
answer = json.dumps({"host": socket.gethostname(), **answer})
"""


def request_of(job: Job, directory: str) -> dict[str, Any]:
    """What the batches of a campaign have in common; the campaign owns ``directory``."""
    code = user_code(job.state_machine)
    return {
        "quorate": quorate_hash(),
        "function": f"{job.run_seed.__module__}:{job.run_seed.__name__}",
        "options": job.options,
        "state_machine": job.state_machine,
        "files": {} if code.is_installed else code.files,
        "roots": code.roots,
        "cwd": str(Path.cwd()),
        "installed": code.hash if code.is_installed else "",
        "directory": directory,
        "pid": os.getpid(),
    }


def submit(executor: Executor, request: dict[str, Any], seeds: list[int]) -> Future[str]:
    """Submit a batch. The result has ``host``, and ``error`` or what ``run_batch`` returns."""
    scope = {"task": _TASK, "request": json.dumps(request | {"seeds": seeds})}
    return executor.submit(eval, "exec(task, globals()) or answer", scope)


def run_batch(text: str) -> dict[str, Any]:
    """On a worker: the ``verdicts``, seed and cause of those that ``failed``, and the ``seconds``.

    Raises:
        UsageError: this worker has other code than the caller, or cannot load the state machine.
    """
    request = json.loads(text)
    _check_quorate(request["quorate"])
    _exit_with(request["pid"])
    seeds, files, directory = request.pop("seeds"), request.pop("files"), request["directory"]
    start = time.monotonic()
    verdicts: list[dict[str, Any]] = []
    failed: list[tuple[int, str]] = []
    # On the caller's machine, the caller removes the files of a worker that is killed.
    parent = directory if Path(directory).is_dir() else None
    with TemporaryDirectory(prefix="quorate-", dir=parent, ignore_cleanup_errors=True) as folder:
        # The originals have the user's data files beside them, and the copies do not.
        is_here = UserCode(files, roots=request["roots"]).is_here()
        for name, source in () if is_here else files.items():
            Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
            Path(folder, name).write_bytes(source.encode("latin-1"))
        setup = json.dumps(request | {"folder": "" if is_here else folder})
        with closing(as_they_end(_run_seed, ((setup, seed) for seed in seeds), 1)) as ended:
            while not _is_cancelled(directory) and len(verdicts) < len(seeds):
                if (found := next(ended)) is None:
                    continue
                (_, seed), result = found
                if isinstance(result, ProcessFailed):
                    failed.append((seed, str(result)))
                    break
                verdicts.append(result)
                if "property" in result or time.monotonic() - start > BATCH_SECONDS:
                    break
    return {"verdicts": verdicts, "failed": failed, "seconds": time.monotonic() - start}


def _check_quorate(wanted: str) -> None:
    if quorate_hash() != wanted:
        raise UsageError(
            f"it has another quorate ({__version__} with hash {quorate_hash()}, not {wanted}); "
            "install the same one, and restart the worker"
        )


def _is_cancelled(directory: str) -> bool:
    """Dask does not tell a running task that nobody wants its result, but its worker knows."""
    with suppress(KeyError, ValueError, AttributeError):  # not in a task of Dask
        worker = sys.modules["distributed"].get_worker()
        if worker.state.tasks[worker.get_current_task()].state == "cancelled":
            return True
    return Path(directory, STOP_FILE).exists()


@cache
def _exit_with(caller: int) -> None:
    """The workers of a process pool would wait for ever after their caller is killed."""
    parent = multiprocessing.parent_process()
    if parent is None or parent.pid != caller:
        return

    def watch() -> None:
        parent.join()
        os._exit(1)

    threading.Thread(target=watch, daemon=True).start()


# ---- in the interpreter --------------------------------------------------------------------------


def _run_seed(setup: str, seed: int) -> Any:
    request = _prepare(setup)
    run_seed = pkgutil.resolve_name(request["function"])
    verdict = run_seed(request["options"], request["state_machine"], seed)
    if request["installed"]:
        _check_installed(request["state_machine"], request["installed"])  # the seed has loaded it
    return verdict


@cache
def _prepare(setup: str) -> Any:
    request = json.loads(setup)
    _check_quorate(request["quorate"])  # it may have been replaced since the worker started
    if request["folder"]:
        sys.path[:] = [request["folder"], *sys.path, ""]  # before a stale module of this worker
        where, _, name = request["state_machine"].rpartition(":")
        if where.endswith(".py"):
            file = Path(request["folder"], where.replace("\\", "/").rpartition("/")[2])
            request["state_machine"] = f"{file}:{name}"
    elif request["state_machine"]:
        with suppress(OSError):  # an installed state machine, on another host
            os.chdir(request["cwd"])
        if not request["installed"]:
            sys.path[:0] = request["roots"]
    return request


@cache
def _check_installed(state_machine: str, wanted: str) -> None:
    if user_code(state_machine).hash != wanted:
        raise UsageError(f"it has another version of {state_machine}; install the same one")
