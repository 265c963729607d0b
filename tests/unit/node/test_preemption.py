"""When the event loop's scheduling policy changes."""

import os
from itertools import accumulate

import pytest

from quorate.node.preemption import BUSY_CHUNKS, CALM_CHUNKS, Preemption


@pytest.fixture
def policies(monkeypatch):
    """All policies that the thread has had."""
    had = [os.SCHED_OTHER]
    monkeypatch.setattr(os, "sched_getscheduler", lambda _: had[-1])
    monkeypatch.setattr(os, "sched_setscheduler", lambda _, policy, __: had.append(policy))
    return had


def test_the_policy_follows_the_load(policies):
    """A load between the two limits changes nothing."""
    preemption, seen = Preemption(), []
    for chunks in accumulate([CALM_CHUNKS, BUSY_CHUNKS, CALM_CHUNKS, CALM_CHUNKS - 1]):
        preemption.check(chunks)
        seen.append(policies[-1])
    assert seen == [os.SCHED_OTHER, os.SCHED_BATCH, os.SCHED_BATCH, os.SCHED_OTHER]


@pytest.mark.parametrize("chosen", [os.SCHED_FIFO, os.SCHED_BATCH, os.SCHED_OTHER])
def test_an_operators_policy_stays(policies, chosen):
    """Under load, and after it. The normal one is chosen with ``--batch-scheduling off``."""
    policies[:] = [chosen]
    preemption = Preemption(is_allowed=chosen != os.SCHED_OTHER)
    for chunks in accumulate([BUSY_CHUNKS, 0]):
        preemption.check(chunks)
    assert policies == [chosen]


def test_a_refused_call_is_not_repeated(policies, monkeypatch):
    """The node serves on with the policy that it has."""

    def refuse(*_):
        policies.append("refused")
        raise PermissionError

    monkeypatch.setattr(os, "sched_setscheduler", refuse)
    preemption = Preemption()
    for chunks in accumulate([BUSY_CHUNKS, BUSY_CHUNKS]):
        preemption.check(chunks)
    assert policies == [os.SCHED_OTHER, "refused"]
