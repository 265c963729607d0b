"""The ``locks`` workload on nodes that number znodes as ZooKeeper does with a spent counter."""

import pytest

from quorate.lab.mutants.catalogue import mutant_named
from quorate.lab.mutants.hunt import Caught, Survived, hunt
from quorate.protocol import recipe_layout as layout
from quorate.tree import requests

OPTIONS = mutant_named("writes-beside-readers").scenario_options(20_000_000)
NUMBERS = (2**31 - 1, 2**31 - 1, -(2**31), -(2**31) + 1)


@pytest.fixture(autouse=True)
def spent_counter(monkeypatch):
    def create_late(state, txn, path, data, acl, flags):
        if flags & 2:  # sequential
            path, flags = b"%b%d" % (path, NUMBERS[txn.zxid % len(NUMBERS)]), flags - 2
        return create(state, txn, path, data, acl, flags)

    create = requests.create
    monkeypatch.setattr(requests, "create", create_late)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 11))
def test_recipes_keep_their_promises(seed):
    """Locks, delays, semaphores, elections and barriers pass the same checkers as ever."""
    assert hunt(None, OPTIONS, seed, 1) == Survived("none", 1)


def test_the_numbers_alone_give_two_holders(monkeypatch):
    """So the runs above depend on the zxids."""
    monkeypatch.setattr(layout, "has_spent_number", lambda _names: False)
    found = hunt(None, OPTIONS, 1, 40)
    assert isinstance(found, Caught)
    assert found.kind == "safety"
