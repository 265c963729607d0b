"""Campaigns on one machine keep what they have found, whatever happens to them or their workers."""

import json
import os
import re
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate.lab import seed_runs
from quorate.lab.campaigns import batch
from quorate.testing.campaigns import CampaignFailed, Failure, ScenarioOptions, run_seeds
from support import ROOT
from support.campaigns import CELLS, Programs, all_end, verdicts_in
from support.harness import PATIENCE, quorate_command, wait_until

pytestmark = pytest.mark.process

POOLS = """
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing import get_context

threads = ThreadPoolExecutor(1)

def processes():
    return ProcessPoolExecutor(1, get_context("fork"))
"""
# A lambda of the main program is not run in further interpreters, which makes seeds cheap.
CLASSES = """
import os, signal, threading
from quorate.lab.user_classes.specification import MachineTest

class Quiet:
    def __init__(self, _=None): self.count = 0
    def apply(self, command, context): self.count += 1; return b""
    def digest(self): return self.count
    def snapshot(self): return b"%d" % self.count
    def restore(self, data): self.count = int(data)

class Raising(Quiet):
    def apply(self, command, context): return 1 / 0

def made(kind, lock=threading.Lock()):
    return lambda: kind(lock)

def hang(rng):
    open(os.path.join(os.path.dirname(__file__), "hanging"), "w").close()
    threading.Event().wait()

BAD = MachineTest(made(Raising), commands=lambda rng: b"x")
KILLER = MachineTest(made(Quiet), commands=lambda rng: os._exit(9))
DEAF = MachineTest(made(Quiet), commands=lambda rng: (signal.alarm(0), threading.Event().wait()))
ENDLESS = MachineTest(made(Quiet), commands=hang)
"""
BAD = ("--machine", "classes.py:BAD", "--duration", "1s")
MANY = ("--seeds", 100_000)


@pytest.fixture
def programs(tmp_path):
    """In a directory with the files above."""
    (tmp_path / "pools.py").write_text(POOLS)
    (tmp_path / "classes.py").write_text(CLASSES)
    with Programs(tmp_path, TMPDIR=str(tmp_path)) as started:
        yield started


def test_a_killed_campaign_resumes_elsewhere_with_the_digest_of_a_whole_one(programs, tmp_path):
    """Meanwhile a second campaign is refused. The killed one leaves no worker of its pool."""
    journal = tmp_path / "night.jsonl"
    options = (*CELLS, "--journal", journal)
    first = programs.campaign(*options, *MANY, "--on", "pools.py:processes")
    wait_until(lambda: verdicts_in(journal) >= 4, PATIENCE, "a batch has ended")
    second = programs.campaign(*options, *MANY)
    second.ends_with(2)
    assert "another campaign is writing" in second.err
    below = first.descendants()
    first.kill()
    all_end(below)
    journal.write_bytes(b"".join(journal.read_bytes().splitlines(keepends=True)[:5])[:-9])
    resumed = programs.report(*options, "--seeds", 6, "--on", "pools:threads")
    assert resumed["resumed"] == 3
    assert verdicts_in(journal) == 6
    whole = programs.report(*CELLS, "--seeds", 6, "--jobs", 1)
    assert (resumed["digest"], resumed["runs"]) == (whole["digest"], whole["runs"])


def test_violations_are_printed_when_found_and_outlast_a_dead_worker_and_sigterm(programs):
    """The seed of the dead worker runs again, and the journal reports all of them once more."""
    options = (*BAD, *MANY, "--journal", "night.jsonl")
    campaign = programs.campaign(*options, "--keep-going", "--jobs", 1)
    campaign.wait_for("quorate-0.html")
    os.kill(campaign.descendants()[0], signal.SIGKILL)
    campaign.wait_for("VIOLATION in seed 3:")
    below = campaign.descendants()
    campaign.process.terminate()
    campaign.ends_with(143)
    all_end(below)
    seeds = re.findall(r"VIOLATION in seed (\d+):", campaign.out)
    assert seeds == list(map(str, range(len(seeds))))
    assert f"{len(seeds)} seeds (of 100,000), {len(seeds)} with a violation" in campaign.out
    assert "seeds with a violation, reported above: 0, 1, 2, 3" in campaign.out
    scenarios = list(programs.directory.glob("*.scenario"))
    assert len(scenarios) == len(seeds)
    again = programs.campaign(*options, "--out", "again")
    again.ends_with(1)
    assert re.findall(r"VIOLATION in seed (\d+):", again.out) == seeds
    assert len(list(programs.directory.glob("again/*.scenario"))) == len(seeds)


def test_a_seed_that_kills_its_workers_is_no_violation(programs):
    """It is named, with an exit code of its own."""
    options = ("--machine", "classes.py:KILLER", "--duration", "1s", "--seeds", 5, "--jobs", 1)
    (lost,) = programs.report(*options, code=3)["no_verdict"]
    assert lost["seed"] == 0
    assert "its worker died 3 times" in lost["cause"]


def test_sighup_ends_a_thread_pool_in_an_endless_seed(programs, tmp_path):
    """The command does not wait for the seed, and leaves neither process nor file."""
    options = ("--machine", "classes.py:ENDLESS", "--on", "pools.py:threads")
    campaign = programs.campaign(*options, *MANY, "--json")
    wait_until((tmp_path / "hanging").exists, PATIENCE, "the seed hangs")
    below = campaign.descendants()
    campaign.process.send_signal(signal.SIGHUP)
    campaign.ends_with(129)
    assert json.loads(campaign.out)["tried"] == 0
    all_end(below)
    assert not list(tmp_path.glob("quorate-*"))


def test_ctrl_c_that_reaches_the_workers_of_a_process_pool_prints_no_traceback(programs):
    """A terminal signals the whole group."""
    arguments = ("simulate", "run", *CELLS, "--seeds", "999", "--on", "pools.py:processes")
    campaign = programs.start(["setsid", *quorate_command(*arguments)])
    wait_until(lambda: campaign.descendants()[1:], PATIENCE, "a batch")
    below = campaign.descendants()
    os.killpg(campaign.process.pid, signal.SIGINT)
    campaign.ends_with(130)
    all_end(below)


def test_a_process_pool_that_loses_its_worker_is_made_again(programs):
    """The seed of that worker has its verdict."""
    campaign = programs.campaign(*CELLS, "--seeds", 1, "--on", "pools.py:processes")
    worker, *below = wait_until(
        lambda: found if len(found := campaign.descendants()) > 1 else None, PATIENCE, "a batch"
    )
    os.kill(worker, signal.SIGKILL)
    campaign.ends_with(0)
    assert "1 seed, no violation" in campaign.out
    all_end(below)


def test_the_time_limit_of_a_seed_holds_in_a_thread(programs, monkeypatch):
    """The endless seed is a violation, and the executor stays usable."""
    monkeypatch.syspath_prepend(programs.directory)
    options = ScenarioOptions(workload=f"{programs.directory}/classes.py:ENDLESS")
    with ThreadPoolExecutor(1) as pool:
        (failure,) = run_seeds([7], options, executor=pool, seconds_max=0.2)
        assert pool.submit(int).result() == 0
    assert isinstance(failure, Failure)
    assert (failure.seed, failure.broken.name) == (7, "runs come to an end")


def test_a_seed_that_ignores_its_time_limit_loses_its_process(programs, monkeypatch, capfd):
    """The worker prints where it was."""
    monkeypatch.setattr(seed_runs, "STUCK_SECONDS", 0.2)
    options = ScenarioOptions(workload=f"{programs.directory}/classes.py:DEAF")
    monkeypatch.setattr("quorate.lab.campaigns.pool.TRIES", 1)
    (lost,) = run_seeds([7], options, seconds_max=0.2)
    assert "its worker died" in lost.cause
    assert "most recent call first" in capfd.readouterr().err


def test_an_installed_state_machine_of_another_version_is_refused(tmp_path, monkeypatch):
    """It is not sent, so here the worker finds a file that has changed meanwhile."""
    file = tmp_path / "site-packages" / "installed_classes.py"
    file.parent.mkdir()
    file.write_text(CLASSES)
    monkeypatch.syspath_prepend(file.parent)
    submit = batch.submit

    def upgrade_and_submit(*arguments):
        file.write_text(CLASSES + "# newer\n")
        return submit(*arguments)

    monkeypatch.setattr(batch, "submit", upgrade_and_submit)
    options = ScenarioOptions(workload="installed_classes:BAD", duration_us=1_000_000)
    wrong = pytest.raises(CampaignFailed, match="another version of installed_classes:BAD")
    with ThreadPoolExecutor(1) as pool, wrong:
        list(run_seeds([0], options, executor=pool))


def test_an_executor_on_this_machine_finds_the_data_files_of_a_state_machine(programs, tmp_path):
    """Without its file this state machine is correct, and the campaign would hide the violation."""
    chosen = 'from pathlib import Path\nKIND = Raising if Path("bad").exists() else Quiet\n'
    made = 'DEPENDS = MachineTest(made(KIND), commands=lambda rng: b"x")\n'
    (tmp_path / "depends.py").write_text(CLASSES + chosen + made)
    (tmp_path / "bad").touch()
    options = ("--machine", "depends.py:DEPENDS", "--duration", "1s", "--on", "pools.py:threads")
    programs.campaign(*options).ends_with(1)


def test_a_state_machine_that_exits_when_it_is_imported_is_refused(programs, tmp_path):
    """Its exit code of 0 would say that all seeds have passed."""
    (tmp_path / "script.py").write_text("raise SystemExit(0)")
    programs.campaign("--machine", "script.py:X", "--seeds", 2).ends_with(2)


def test_the_python_example_of_the_guide_runs(capsys):
    """It prints a digest for each seed."""
    page = (ROOT / "docs" / "guides/campaigns.md").read_text(encoding="utf-8")
    exec(re.findall(r"```python\n(.*?)```", page, re.DOTALL)[-1], {})
    assert sorted(line[0] for line in capsys.readouterr().out.splitlines()) == list("0123")
