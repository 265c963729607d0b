"""Fibers that never end, as when a worker stops during an outage."""

import gc
import sys
import weakref

import pytest

from quorate.client.core.actors.fibers import Fibers


@pytest.mark.parametrize("is_answered", [False, True])
def test_an_abandoned_fiber_is_freed_without_a_message(monkeypatch, is_answered):
    """The middle generator is the oldest, so the collector closes it first."""

    def inner(request):
        yield request.append

    def middle(requests):
        yield from inner(requests.pop())

    def outer(steps):
        yield from steps

    gc.collect(0)
    printed, request = [], []
    monkeypatch.setattr(sys, "unraisablehook", printed.append)
    fibers, steps = Fibers(printed.append), outer(middle([request]))
    fibers.advance(steps)
    fibers.is_stopped = True
    if is_answered:
        request[0]()
    reference = weakref.ref(steps)
    del steps, request
    gc.collect(0)
    assert (reference(), printed) == (None, [])
