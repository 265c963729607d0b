"""Pools of real processes: the same verdicts as in one process, and nothing is left behind."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.errors import UsageError
from quorate.lab.campaigns.pool import ProcessFailed, in_forks, in_interpreters
from quorate.lab.campaigns.trial import attempt_seed
from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.lab.user_classes.loading import load_machine_test
from support import ROOT
from support.harness import PATIENCE, is_alive, wait_until

pytestmark = pytest.mark.process

BANK = str(ROOT / "examples" / "bank" / "test_bank.py")
# A shell's background jobs ignore it, and so would everything that they start.
HEARING_CTRL_C = ("env", "--default-signal=INT")


def quorate(*arguments, **options):
    """Start the command line."""
    environment = os.environ | {"PYTHONPATH": str(ROOT / "src"), **options.pop("env", {})}
    return subprocess.Popen(
        [*HEARING_CTRL_C, sys.executable, "-m", "quorate", "simulate", *map(str, arguments)],
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        **options,
    )


def children(pid):
    """Processes whose parent this is."""
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                fields = (entry / "stat").read_text().rpartition(")")[2].split()
            except OSError:
                continue
            if int(fields[1]) == pid and fields[0] != "Z":
                found.append(int(entry.name))
    return found


def test_interpreters_are_reused_and_end_with_their_results():
    """Six calls take two processes, which are gone after the last answer."""
    pids = set(in_interpreters(os.getpid, [("call", ())] * 6, 2))
    assert len(pids) == 2
    assert not any(map(is_alive, pids))


def test_what_an_interpreter_prints_is_no_answer(capfd):
    """It goes to standard error."""
    assert list(in_interpreters(print, [("call", ["noise"])], 1)) == [None]
    assert capfd.readouterr() == ("", "noise\n")


def test_an_interpreter_that_dies_is_an_error():
    """The error names the call that got no answer."""
    with pytest.raises(ProcessFailed, match="seed 7: the process ended"):
        list(in_interpreters(os._exit, [("seed 7", [3]), ("seed 8", [3])], 1))


def test_a_users_mistake_in_an_interpreter_stays_one():
    """It is not reported as a failure of the process."""
    with pytest.raises(UsageError, match="gremlins"):
        list(in_interpreters(load_machine_test, [("call", ["gremlins:TEST"])], 1))


def test_ctrl_c_ends_cleanly(tmp_path):
    """A line on how far it came, exit code 130, no traceback, no worker left."""
    process = quorate("run", "--seeds", 10_000, "--duration", "1s", cwd=tmp_path)
    wait_until(lambda: children(process.pid), PATIENCE, "a worker runs")
    workers = children(process.pid)
    assert process.stdout.readline().startswith("quorate simulate run --first-seed 0")
    process.send_signal(signal.SIGINT)
    out, err = process.communicate(timeout=PATIENCE)
    assert process.returncode == 130, err
    assert "interrupted after" in err
    assert "Traceback" not in out + err
    assert not any(map(is_alive, workers))


def test_ctrl_c_ends_a_campaign_against_mutants(tmp_path):
    """All hunts end, not only the present ones before the next begin."""
    process = quorate("mutants", "--jobs", 1, "--duration", "1s", cwd=tmp_path)
    wait_until(lambda: children(process.pid), PATIENCE, "a worker runs")
    workers = children(process.pid)
    process.send_signal(signal.SIGINT)
    out, err = process.communicate(timeout=PATIENCE)
    assert process.returncode == 130, err
    assert "Traceback" not in out + err
    assert not any(map(is_alive, workers))


def test_workers_end_with_the_caller_even_if_it_is_killed(tmp_path):
    """Nobody is left although nobody stops them, and none prints a traceback."""
    process = quorate("run", "--seeds", 10_000, "--duration", "1s", cwd=tmp_path)
    wait_until(lambda: children(process.pid), PATIENCE, "a worker runs")
    workers = children(process.pid)
    process.kill()
    _, err = process.communicate()  # until the workers have closed it, too
    assert "Traceback" not in err
    wait_until(lambda: not any(map(is_alive, workers)), PATIENCE, "no worker is left")


def test_pl_9_th_10_the_same_line_gives_the_same_digest_in_another_process(tmp_path):
    """Neither the process, nor its hash seed, nor the number of workers changes a run."""
    arguments = ("run", "--seeds", 4, "--duration", "10s", "--json")
    found = []
    for jobs, hash_seed in ((1, "1"), (2, "77")):
        process = quorate(
            *arguments, "--jobs", jobs, cwd=tmp_path, env={"PYTHONHASHSEED": hash_seed}
        )
        out, err = process.communicate(timeout=2 * PATIENCE)
        assert process.returncode == 0, err
        found.append(json.loads(out))
    assert found[0]["digest"] == found[1]["digest"]
    assert found[0]["runs"] == found[1]["runs"]
    options = ScenarioOptions(duration_us=10_000_000, engine="", is_aimed=True)
    here = [attempt_seed(seed, options) for seed in range(4)]
    assert [run["digest"] for run in found[0]["runs"]] == [outcome.digest for outcome in here]


def test_a_users_state_machine_runs_in_workers(tmp_path):
    """Workers import it from a file; what fails there is written, and replays here."""
    state_machine = ("--machine", f"{BANK}:FORGETFUL")
    process = quorate("run", *state_machine, "--seeds", 200, "--duration", "10s", cwd=tmp_path)
    out, err = process.communicate(timeout=3 * PATIENCE)
    assert process.returncode == 1, err
    file, *_ = sorted(tmp_path.glob("quorate-*.scenario"))
    assert f"VIOLATION in seed {file.stem.removeprefix('quorate-')}: " in out
    again = quorate("replay", file.name, *state_machine, cwd=tmp_path)
    out, err = again.communicate(timeout=2 * PATIENCE)
    assert again.returncode == 1, err
    assert "VIOLATION in seed" in out


def test_too_many_jobs_are_a_usage_error(monkeypatch):
    """A machine without file descriptors must not look like a violation."""

    def refuse():
        raise OSError(24, "Too many open files")

    monkeypatch.setattr("socket.socketpair", refuse)
    with pytest.raises(UsageError, match=r"cannot run 16 jobs at once: .* open files"):
        list(in_forks([("one", int)], 16))
