"""Runs kazoo's own test-suite in a subprocess, and compares the outcome with what must pass.

The subprocess gets its own pytest settings, temporary directory and process group: kazoo's tests
are written for other settings than ours, and whatever happens to them, nothing stays running.
``kazoo_plugin`` is what happens inside. The whole run is killed after ``SECONDS_MAX``.
"""

import importlib.util
import json
import os
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from support.harness import environment
from support.services import STABLE_LEADER_VARIABLES

HERE = Path(__file__).parent
EXPECTED = HERE / "kazoo_expected.txt"
REQUIRED_MODULES = ("kazoo", "OpenSSL", "jks", "gevent", "eventlet", "objgraph", "puresasl")
TEST_SECONDS_MAX = 180
SECONDS_MAX = 540
FAILURES_MAX = 3  # each may have waited for a minute

PARTS = {
    "connections": ("test_connection.py", "test_sasl.py"),
    "handlers": ("test_eventlet_handler.py", "test_gevent_handler.py"),
    "recipes": ("test_lock.py", "test_partitioner.py", "test_watchers.py"),
    "rest": (),
}
"""kazoo's files, in parts that take similar times. Each part has a cluster of its own."""


@dataclass(frozen=True)
class Outcome:
    """How one test ended: ``passed``, ``failed``, ``skipped`` or ``did not end``, and why."""

    outcome: str
    seconds: float
    why: str


@dataclass(frozen=True)
class SuiteRun:
    """What a run of the suite left: outcomes by test name, exit code and the last output lines."""

    outcomes: dict[str, Outcome]
    returncode: int
    output: str


def missing_modules() -> list[str]:
    """Modules of the extra ``conformance`` that are not installed here."""
    return [name for name in REQUIRED_MODULES if importlib.util.find_spec(name) is None]


def read_expected() -> list[str]:
    """The names of the tests that must pass."""
    return [line for line in EXPECTED.read_text().splitlines() if not line.startswith("#")]


def part_of(name: str) -> str:
    """The part that runs this test."""
    return next((part for part, files in PARTS.items() if name.startswith(files)), "rest")


def run_suite(directory: Path, names: list[str]) -> SuiteRun:
    """Run these tests, with all logs in ``directory``; never raises if they fail or hang."""
    report, chosen = directory / "outcomes.jsonl", directory / "expected.txt"
    chosen.write_text("\n".join(names))
    settings = directory / "pytest.ini"
    settings.write_text("[pytest]\n")
    # With CI set, kazoo sleeps longer and does not ask for the server's version.
    variables = {k: v for k, v in environment().items() if k != "CI" and "PYTEST" not in k}
    variables |= {k: v for k, v in os.environ.items() if k == "QUORATE_ENGINE"}
    variables |= STABLE_LEADER_VARIABLES | {
        "PYTHONPATH": str(HERE.parent),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "QUORATE_PYTHON": os.environ.get("QUORATE_PYTHON", sys.executable),
        "KAZOO_SUITE_EXPECTED": str(chosen),
        "KAZOO_SUITE_REPORT": str(report),
        "TMPDIR": str(directory),
    }
    command = [sys.executable, "-m", "pytest", "-q", "-c", str(settings), "--tb=short"]
    command += ["-p", "conformance.kazoo_plugin", "-p", "pytest_timeout", "-p", "no:cacheprovider"]
    command += ["--rootdir", str(directory), "--maxfail", str(FAILURES_MAX)]
    # This method ends the process; after an exception, kazoo's tearDown would join a stuck thread.
    command += ["--timeout", str(TEST_SECONDS_MAX), "--timeout-method", "thread"]
    command += ["--pyargs", "kazoo.tests"]
    # Collecting a file rewrites its assertions, which is slow.
    command += ["-o", "python_files=" + " ".join({name.partition("::")[0] for name in names})]
    log = directory / "kazoo.log"
    with log.open("wb") as out:
        suite = subprocess.Popen(
            command,
            cwd=directory,
            env=variables,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            returncode = suite.wait(SECONDS_MAX)
        except subprocess.TimeoutExpired:
            returncode = -signal.SIGKILL
        finally:
            _kill_group(suite.pid)
            suite.wait()
    return SuiteRun(read_outcomes(report), returncode, log.read_text(errors="replace")[-6000:])


def _kill_group(group: int) -> None:
    """End whatever the suite left running: its servers share its group."""
    try:
        os.killpg(group, signal.SIGKILL)
    except ProcessLookupError:
        return


def read_outcomes(report: Path) -> dict[str, Outcome]:
    """Outcomes by test; of several records of one test, the first failure or else the last."""
    outcomes: dict[str, Outcome] = {}
    text = report.read_text(encoding="utf-8") if report.exists() else ""
    for line in text.splitlines():
        record = json.loads(line)
        known = outcomes.get(record["test"])
        if known is None or known.outcome != "failed":
            outcomes[record["test"]] = Outcome(record["outcome"], record["seconds"], record["why"])
    return outcomes


def complaint(expected: list[str], run: SuiteRun) -> str:
    """Empty if every expected test passed; else its first line names the first that did not."""
    lost = {name: found for name, found in run.outcomes.items() if found.outcome != "passed"}
    lines = [
        f"{name}: {found.outcome}: {_last_line(found.why)}"
        for name, found in lost.items()  # in the order of the run: later ones may be consequences
    ]
    if absent := [name for name in expected if name not in run.outcomes]:
        lines.append(f"{absent[0]}: did not run ({len(absent)} tests did not)")
    if not lines and run.returncode == 0:
        return ""
    lines.append(f"kazoo's suite ended with code {run.returncode}")
    first = next((found.why for found in lost.values()), "")
    return "\n".join([*lines, first or run.output])


def _last_line(text: str) -> str:
    return text.strip().rpartition("\n")[2][:200]
