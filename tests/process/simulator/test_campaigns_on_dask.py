"""Campaigns on a real Dask cluster on loopback."""

from __future__ import annotations

import json
import socket
from importlib.util import find_spec

import pytest

from support.campaigns import CELLS, Dask, Programs, all_end, verdicts_in
from support.harness import PATIENCE, run_quorate, wait_until

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(not find_spec("distributed"), reason="needs the extra `dask`"),
]

SHOP = """
from dataclasses import dataclass
import quorate
from shop_rules import share

@dataclass
class Stock:
    left: int = 0

    @quorate.command
    def put(self, count: int) -> int:
        self.left += 1
        return share(self.left)
"""
STUCK = """
import os, time
from shop import Stock

if os.environ.get("IS_WORKER"):
    time.sleep(3600)
"""


@pytest.fixture
def programs(tmp_path):
    """For the caller's side."""
    with Programs(tmp_path) as started:
        yield started


def test_two_workers_of_which_one_is_killed_give_the_digest_of_a_local_run(programs, tmp_path):
    """It dies in a batch, whose process ends with it. Then the other dies, and the scheduler."""
    options, journal = (*CELLS, "--seeds", 12), tmp_path / "night.jsonl"
    with Dask(tmp_path / "cluster") as dask:
        victim, survivor = dask.worker(), dask.worker()
        victim.wait_for("Registered to")
        survivor.wait_for("Registered to")
        campaign = programs.campaign(*options, "--on", dask.url, "--journal", journal, "--json")
        batch = wait_until(victim.descendants, PATIENCE, "the worker runs a batch")
        victim.kill()
        assert verdicts_in(journal) < 12
        all_end(batch)
        campaign.ends_with(0)
        assert "has 2 workers with 2 threads" in campaign.err
        remote, local = json.loads(campaign.out), programs.report(*options, "--jobs", 1)
        assert remote["tried"] == verdicts_in(journal) == 12
        assert (remote["digest"], remote["runs"]) == (local["digest"], local["runs"])

        longer = programs.campaign(*CELLS, "--seeds", 9999, "--on", dask.url, "--journal", journal)
        longer.wait_for("has 1 worker")
        survivor.kill()
        longer.wait_for("has no worker; the campaign waits")
        dask.scheduler.kill()
        longer.ends_with(3)
        assert "lost the connection to the Dask scheduler" in longer.err
        assert "seeds (of 9,999), no violation" in longer.out


def test_a_users_class_runs_over_tls_on_a_worker_that_has_other_files(programs, tmp_path):
    """A violation or SIGTERM cancels the batches. A worker without quorate is named, and lives."""
    (tmp_path / "app").mkdir()
    (tmp_path / "app/shop.py").write_text(SHOP)
    (tmp_path / "app/stuck.py").write_text(STUCK)
    (tmp_path / "app/shop_rules.py").write_text("def share(n):\n    return 6 // (n - 2)\n")
    (tmp_path / "old/quorate").mkdir(parents=True)
    (tmp_path / "old/quorate/__init__.py").touch()
    tls = tls_configuration(tmp_path / "certs")
    options = ("--machine", "app/shop.py:Stock", "--duration", "1s", "--seeds", 9999)
    with Dask(tmp_path / "cluster", "tls", **tls) as dask:
        old = dask.worker(PYTHONPATH=str(tmp_path / "old"))
        refused = programs.campaign(*CELLS, "--on", dask.url, **tls)
        refused.ends_with(3)
        assert f"worker on {socket.gethostname()} runs no seed: it has no quorate" in refused.err
        assert old.process.poll() is None
        old.kill()

        campaign = programs.campaign(*options, "--on", dask.url, **tls)
        campaign.wait_for("has no worker")
        (tmp_path / "app/shop_rules.py").write_text("def share(n):\n    return n\n")  # not as sent
        worker = dask.worker(IS_WORKER="1")
        campaign.ends_with(1)
        assert "scheduler at tls://" in campaign.err
        assert "ZeroDivisionError" in campaign.out
        assert "shop_rules.py:2" in campaign.out
        assert len(list(tmp_path.glob("quorate-*.scenario"))) == 1
        wait_until(lambda: not worker.descendants(), PATIENCE, "the batches have ended")

        stuck = programs.campaign("--machine", "app/stuck.py:Stock", "--on", dask.url, **tls)
        batch = wait_until(worker.descendants, PATIENCE, "the worker runs a batch")
        stuck.process.terminate()
        stuck.ends_with(143)
        all_end(batch)
        assert worker.process.poll() is None


def tls_configuration(directory):
    """Dask's variables for one certificate in all roles."""
    done = run_quorate("certs", "dev", "--dir", str(directory), "--nodes", "1")
    assert done.returncode == 0, done.stderr
    found = {"CA_FILE": directory / "ca.pem"}
    for role in ("SCHEDULER", "WORKER", "CLIENT"):
        found[f"{role}__CERT"] = directory / "node-1.pem"
        found[f"{role}__KEY"] = directory / "node-1-key.pem"
    return {f"DASK_DISTRIBUTED__COMM__TLS__{name}": str(path) for name, path in found.items()}
