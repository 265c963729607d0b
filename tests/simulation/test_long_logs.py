"""Logs that do not fit into memory, under faults: whoever lags is served from virtual disks."""

from dataclasses import replace

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.storage.store import Store
from support.tiers import sweep

SECOND = 1_000_000
FAULTS = ("crash", "partition", "links", "damage")


@pytest.mark.long
@pytest.mark.parametrize("workload", ["cells", "tree"])
def test_ra_6_nothing_is_lost_with_next_to_no_log_in_memory(workload, monkeypatch, pytestconfig):
    """All properties hold, and entries are really read back."""
    read = []
    original = Store.read_log

    def note(self, first, last, bytes_max):
        entries = original(self, first, last, bytes_max)
        read.extend(entries)
        return entries

    monkeypatch.setattr(Store, "read_log", note)
    for seed in sweep(pytestconfig, range(16), lambda: len(read) > 200):
        options = ScenarioOptions(duration_us=12 * SECOND, faults=FAULTS, workload=workload)
        run = Run(draw_scenario(seed, options, workload_named))
        made = run.workload
        if workload == "cells":
            made._engine_settings = replace(made._engine_settings, log_memory_bytes=300)
        else:
            usual = made._settings(None)
            small = replace(usual, engine=replace(usual.engine, log_memory_bytes=300))
            made._settings = lambda _host, small=small: small
        run.run()
    assert len(read) > 200
