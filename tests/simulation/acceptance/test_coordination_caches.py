"""Caches on simulated nodes: virtual time shows exactly who waits for whom."""

import pytest

from quorate.client.core import requests
from quorate.client.core.recipes import cache as rules
from quorate.client.core.recipes.cache import CacheCore, Writer, lock_of
from quorate.client.errors import NoAuth
from quorate.client.values import AclEntry
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.caches import STEPS
from quorate.lab.simulation.workloads.catalogue import workload_named
from support.ensemble import SimulatedClient
from support.ensemble_stories import started
from support.mutants import catches

SESSION_MS = 2_000
SLACK_MS = 150  # for a few round trips
AT = (b"/a", "/a")


class Program(SimulatedClient):
    def __init__(self, ensemble, name):
        super().__init__(ensemble, name, timeout_ms=SESSION_MS)
        self.cache = CacheCore("/a")
        self.act(self.core.enter, self.cache)

    @property
    def has_copy(self):
        return bool(self.cache.copy and self.cache.copy.is_valid(self.ensemble.world.now_ms))

    def read(self):
        ticket = self.cache.want(self.enter, self.ensemble.world.now_ms)
        self.act(self.core.wake, self.cache)
        assert self.wait_ms(lambda: self.cache.answered >= ticket) < SLACK_MS
        return getattr(self.cache.answer, "data", self.cache.answer)

    def queue(self):
        self.writer = Writer(AT[0], lock_of(AT[0]), b"", self.enter)
        self.act(self.core.enter, self.writer)

    def set(self, data):
        """Return how long it has waited for its turn."""
        waited_ms = self.wait_ms(lambda: self.writer.was_granted)
        self.ask(requests.Multi([self.writer.guard(), requests.set_data(*AT, data, None)]))
        self.act(self.core.leave, self.writer)
        return waited_ms

    def wait_ms(self, condition):
        start_ms = self.ensemble.world.now_ms
        self.ensemble.run_until(condition)
        return self.ensemble.world.now_ms - start_ms


def cached():
    """Ann has a copy."""
    ensemble = started(1)
    ann, bob, eve = (Program(ensemble, name) for name in "abe")
    ann.wait(ann.create("/a", b"old"))
    assert (ann.read(), ann.has_copy) == (b"old", True)
    return ensemble, ann, bob, eve


def test_ch_6_a_lease_only_grows_and_an_invalidation_waits_for_no_renewal():
    """CH-6: renewals and pushed events stand in place of a KeepAlive that is held back."""
    ensemble, ann, bob, _ = cached()
    ends_ms = []
    for _ in range(60):
        ensemble.world.run(50 * SESSION_MS)
        assert ann.has_copy
        ends_ms.append(ann.core.lease.until_ms)
    assert ends_ms == sorted(ends_ms)
    ann.wait_ms(lambda: ann.core.lease.until_ms > ends_ms[-1])
    bob.queue()
    assert bob.set(b"new") < SLACK_MS


def test_ch_7_a_write_waits_for_a_silent_cache_and_reads_do_not():
    """CH-7: meanwhile nobody gets a copy, and afterwards copies are read again, not updated."""
    ensemble, ann, bob, eve = cached()
    eve.read()
    ann.strike("pause", ensemble.world.now_us + 5_000 * SESSION_MS)
    bob.queue()
    assert eve.wait_ms(lambda: not eve.has_copy) < SLACK_MS
    assert (eve.read(), bob.read(), eve.has_copy, bob.has_copy) == (b"old", b"old", False, False)
    assert ann.wait_ms(lambda: not ann.has_copy) > SESSION_MS / 2
    assert not bob.writer.was_granted
    assert bob.set(b"new") < SESSION_MS / 2
    ensemble.world.run(1_000 * SLACK_MS)
    assert not eve.has_copy
    assert (eve.read(), eve.has_copy) == (b"new", True)


def test_ch_9_a_new_leader_honours_the_leases_of_the_old_one():
    """CH-9: sessions live on, and a silent cache's hold goes a full timeout after the election."""
    ensemble, ann, bob, _ = cached()
    session = bob.core.session
    ann.die(hangs_up=False)
    ensemble.world.run(500 * SESSION_MS)
    ensemble.crash(ensemble.leader())
    bob.queue()
    ensemble.run_until(ensemble.leader)
    assert SESSION_MS - SLACK_MS < bob.set(b"new") < 2 * SESSION_MS
    assert (bob.core.session, bob.read()) == (session, b"new")


def keeps_what_it_read_before_its_grant(patches):
    patches.put(CacheCore, "_may_keep", lambda *_: True)


@catches(keeps_what_it_read_before_its_grant)
def test_a_read_that_began_before_the_grant_is_not_kept():
    """As in groups, the hold is in another session than the read, whose answer comes late."""
    ensemble, ann, bob, eve = cached()
    bob.queue()
    bob.wait_ms(lambda: bob.writer.was_granted)
    ann.act(eve.cache.want, ann.enter)
    eve.wait_ms(lambda: eve.cache.reader.was_blocked)
    eve.act(eve.core.wake, eve.cache)
    while not eve.cache.watched_paths():
        ensemble.world.run(10)
    eve.strike("pause", ensemble.world.now_us + 400_000)
    ensemble.world.run(100_000)
    bob.set(b"new")
    seen = []
    eve.cache.observers.append(lambda: seen.append((eve.cache.answer.data, eve.has_copy)))
    eve.wait_ms(lambda: seen)
    assert (eve.cache.reader.was_granted, seen) == (True, [(b"old", False)])


def ignores_a_changed_acl(patches):
    patches.put(rules, "_is_unchanged", lambda *_: True)


@catches(ignores_a_changed_acl)
def test_a_client_that_loses_read_loses_its_copy():
    """No watch fires for an ACL."""
    ensemble, ann, bob, _ = cached()
    bob.ask(requests.set_acl(*AT, [AclEntry.digest("bob", "secret")], None))
    ensemble.world.run(1_000 * SESSION_MS)
    assert isinstance(ann.read(), NoAuth)


@pytest.mark.parametrize("seed", range(10))
def test_ch_7_no_cached_read_is_stale_in_random_runs(seed):
    """With or without faults of the cluster, copies are served and every property holds."""
    faults = {"faults": ("none",)} if seed % 2 else {}
    options = ScenarioOptions(workload="caches", duration_us=5_000_000, **faults)
    figures = Run(draw_scenario(seed, options, workload_named)).run().figures
    assert figures["misses"]
    assert not faults or (figures["hits"] and figures["writes"])


@pytest.mark.parametrize("step", ["lock /a", "get wait=1s", "set soon"])
def test_a_wrong_step_is_refused(step):
    """The error says what is allowed."""
    with pytest.raises(
        ValueError, match=r"known: .*get, reopen, depose, set, delete|no option .*; write [gs]et"
    ):
        STEPS(step.split())
