"""The client's locks on simulated nodes: virtual time shows exactly how long they last."""

from __future__ import annotations

import pytest

from quorate.client.core import requests
from quorate.client.core.contender import ContenderCore
from quorate.client.errors import NoNode
from support.ensemble_stories import started
from support.virtual_session import VirtualSession

SESSION_MS = 10_000
STEP_MS = 10
SLACK_MS = 100  # for a few round trips, each of which takes at least one step


def wait_ms(ensemble, clients, condition):
    """Run until the condition holds and return how long it took; other clients stand still."""
    for waited_ms in range(0, 60_000, STEP_MS):
        for client in clients:
            client.poll()
        if condition():
            return waited_ms
        ensemble.world.run(STEP_MS * 1_000)
    raise AssertionError("the condition did not come true in a minute")


def pass_time(ensemble, clients, duration_ms):
    end_us = ensemble.world.now_us + duration_ms * 1_000
    wait_ms(ensemble, clients, lambda: ensemble.world.now_us >= end_us)


def contended(delay_ms=0):
    """Ann holds a lock, and Bob waits for it."""
    ensemble = started(1)
    ann, bob = (VirtualSession(ensemble, name=name, timeout_ms=SESSION_MS) for name in "ab")
    ann.wait(ann.create("/data"))
    hold, waiter = ContenderCore("/l", delay_ms=delay_ms), ContenderCore("/l")
    ann.core.enter(hold, ann.now_ms)
    wait_ms(ensemble, [ann, bob], lambda: hold.was_granted)
    bob.core.enter(waiter, bob.now_ms)
    pass_time(ensemble, [ann, bob], 500)
    assert not waiter.was_granted
    return ensemble, ann, bob, hold, waiter


def write_under(client, hold, data):
    write = requests.set_data(b"/data", "/data", data, None)
    return client.wait(client.submit(requests.Multi([hold.guard(), write])))


def test_ch_5_a_released_lock_is_free_at_once():
    """CH-5: the delay that the holder chose does not apply to a release."""
    ensemble, ann, bob, hold, waiter = contended(delay_ms=30_000)
    ann.core.leave(hold, ann.now_ms)
    assert wait_ms(ensemble, [ann, bob], lambda: waiter.was_granted) < SLACK_MS


@pytest.mark.parametrize("delay_ms", [0, 2_000, 7_000])
def test_ch_5_a_dead_holders_lock_is_withheld_for_exactly_its_delay(delay_ms):
    """CH-5: the holder falls silent for good, and the delay begins when its session has expired."""
    ensemble, _, bob, hold, waiter = contended(delay_ms)
    tree = ensemble.hosts[ensemble.leader()].core.service.tree
    assert wait_ms(ensemble, [bob], lambda: hold.path.encode() not in tree.znodes) > SESSION_MS / 2
    assert delay_ms <= wait_ms(ensemble, [bob], lambda: waiter.was_granted) < delay_ms + SLACK_MS


def test_ch_8_a_hold_survives_an_outage_shorter_than_its_lease():
    """CH-8: after three seconds without any node the holder still writes, and nobody else holds."""
    ensemble, ann, bob, hold, waiter = contended()
    for node in ensemble.hosts:
        ensemble.crash(node)
    pass_time(ensemble, [ann, bob], 3_000)
    for node in ensemble.hosts:
        ensemble.restart(node)
    pass_time(ensemble, [ann, bob], 2 * SESSION_MS)
    assert (hold.is_sure(ann.now_ms), waiter.was_granted) == (True, False)
    write_under(ann, hold, b"ann")
    assert ann.wait(ann.get("/data")).data == b"ann"


def test_ch_8_after_a_longer_outage_the_hold_is_lost_and_no_write_under_it_happens():
    """CH-8: the lease ends before the next grant, and a new session does not revive the hold."""
    ensemble, ann, bob, hold, waiter = contended()
    wait_ms(ensemble, [bob], lambda: waiter.was_granted)
    assert not hold.is_sure(ann.now_ms)
    write_under(bob, waiter, b"bob")
    pass_time(ensemble, [ann, bob], 3_000)
    assert hold.lost
    with pytest.raises(NoNode):
        write_under(ann, hold, b"late")
    assert ann.wait(ann.get("/data")).data == b"bob"
