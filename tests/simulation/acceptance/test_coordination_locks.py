"""The client's locks on simulated nodes: virtual time shows exactly how long they last."""

import pytest

from quorate.client.core import requests
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.errors import NoNode
from support.ensemble import SimulatedClient
from support.ensemble_stories import started

SESSION_MS = 10_000
SLACK_MS = 100  # for a few round trips


def wait_ms(ensemble, condition):
    """Run until the condition holds and return how long it took."""
    start_ms = ensemble.world.now_ms
    ensemble.run_until(condition, 60_000_000)
    return ensemble.world.now_ms - start_ms


def contended(delay_ms=0):
    """Ann holds a lock, and Bob waits for it."""
    ensemble = started(1)
    ann, bob = (SimulatedClient(ensemble, name, timeout_ms=SESSION_MS) for name in "ab")
    ann.wait(ann.create("/data"))
    hold, waiter = ContenderCore("/l", delay_ms=delay_ms), ContenderCore("/l")
    ann.act(ann.core.enter, hold)
    wait_ms(ensemble, lambda: hold.was_granted)
    bob.act(bob.core.enter, waiter)
    ensemble.world.run(500_000)
    assert not waiter.was_granted
    return ensemble, ann, bob, hold, waiter


def write_under(client, hold, data):
    write = requests.set_data(b"/data", "/data", data, None)
    return client.ask(requests.Multi([hold.guard(), write]))


def test_ch_5_a_released_lock_is_free_at_once():
    """CH-5: the delay that the holder chose does not apply to a release."""
    ensemble, ann, _, hold, waiter = contended(delay_ms=30_000)
    ann.act(ann.core.leave, hold)
    assert wait_ms(ensemble, lambda: waiter.was_granted) < SLACK_MS


@pytest.mark.sampled
@pytest.mark.parametrize("delay_ms", [0, 2_000, 7_000])
def test_ch_5_a_dead_holders_lock_is_withheld_for_exactly_its_delay(delay_ms):
    """CH-5: the holder falls silent for good, and the delay begins when its session has expired."""
    ensemble, ann, _, hold, waiter = contended(delay_ms)
    ann.die(hangs_up=False)
    tree = ensemble.hosts[ensemble.leader()].core.service.tree
    assert wait_ms(ensemble, lambda: hold.path.encode() not in tree.znodes) > SESSION_MS / 2
    assert delay_ms <= wait_ms(ensemble, lambda: waiter.was_granted) < delay_ms + SLACK_MS


def test_ch_8_a_hold_survives_an_outage_shorter_than_its_lease():
    """CH-8: after three seconds without any node the holder still writes, and nobody else holds."""
    ensemble, ann, _, hold, waiter = contended()
    for node in ensemble.hosts:
        ensemble.crash(node)
    ensemble.world.run(3_000_000)
    for node in ensemble.hosts:
        ensemble.restart(node)
    ensemble.world.run(2_000 * SESSION_MS)
    assert (hold.is_sure(ensemble.world.now_ms), waiter.was_granted) == (True, False)
    write_under(ann, hold, b"ann")
    assert ann.get("/data").data == b"ann"


def test_ch_8_after_a_longer_outage_the_hold_is_lost_and_no_write_under_it_happens():
    """CH-8: the lease ends before the next grant, and a new session does not revive the hold."""
    ensemble, ann, bob, hold, waiter = contended()
    ann.strike("pause", ensemble.world.now_us + 1_500 * SESSION_MS)
    wait_ms(ensemble, lambda: waiter.was_granted)
    assert not hold.is_sure(ensemble.world.now_ms)
    write_under(bob, waiter, b"bob")
    wait_ms(ensemble, lambda: not ann.is_paused)
    ensemble.world.run(3_000_000)
    assert hold.lost
    with pytest.raises(NoNode):
        write_under(ann, hold, b"late")
    assert ann.get("/data").data == b"bob"
