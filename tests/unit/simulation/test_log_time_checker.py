"""How much drift the check of the log's time allows when the leader changes."""

import pytest

from quorate.consensus.entry import Entry, EntryKind
from quorate.lab.simulation.checks.log_time import LogTimeChecker
from quorate.lab.simulation.properties import Violation
from quorate.lab.simulation.world import World


def test_two_clocks_may_drift_apart_since_the_old_leaders_election():
    """By 10 % each, but not before: the new leader's time comes from the old one."""
    world = World(0)
    checker = LogTimeChecker(world)
    world.drift_ppm, world.now_us = 100_000, 5_000_000
    checker.on_elected(0)
    world.now_us += 1_000_000
    entry = Entry(1, 1, EntryKind.BATCH, b"")
    checker.log_time_never_runs_ahead(entry, 200, 0)
    with pytest.raises(Violation):
        checker.log_time_never_runs_ahead(entry, 210, 0)
