"""Wrong clocks and mixed releases in virtual time: dates, TTLs, sessions and the feature level."""

from dataclasses import replace

import pytest

from quorate.errors import ReleaseTooOld
from quorate.lab.simulation.model.clocks import WALL_ORIGIN_MS
from quorate.protocol.zookeeper import TTL_OWNER, OpCode
from quorate.protocol.zookeeper_client import create, get, set_data
from quorate.replication import timekeeper
from quorate.replication.log_clock import LogClock
from quorate.replication.log_state import LEVEL_MIN
from quorate.replication.turn import ReplicaSettings
from quorate.service.server import ServerSettings
from quorate.tree.tree import Tree
from support.ensemble import SimulatedEnsemble
from support.virtual_client import Client

DAY_MS = 86_400_000
TTL_MS = 3_000
BOUND_US = 30_000_000
OLD, NEW = LEVEL_MIN, LEVEL_MIN + 1
"""The levels of two releases."""
SETTINGS = ServerSettings(replica=ReplicaSettings(digest_interval=8))


def started(nodes, level=LEVEL_MIN):
    ensemble = SimulatedEnsemble(5, nodes=nodes, settings=with_level(level))
    ensemble.start()
    ensemble.run_until(lambda: ensemble.leader() != 0)
    ensemble.world.run(200_000)
    return ensemble


def with_level(level):
    """Settings of a release that can apply this feature level."""
    return replace(
        SETTINGS, replica=replace(SETTINGS.replica, level_max=level, level_offered=level)
    )


def date_error_ms(ensemble, client, path):
    """How far the date of a znode that is created now is off."""
    client.call(create(path))
    now_ms = ensemble.world.now_us // 1000
    return abs(client.call(get(OpCode.EXISTS, path)).stat().ctime - WALL_ORIGIN_MS - now_ms)


def lifetime_ms(ensemble, client, path):
    """How long a new znode with a TTL lives."""
    client.call(create(path, b"", 5, opcode=OpCode.CREATE_TTL, ttl_ms=TTL_MS))
    begin_us = ensemble.world.now_us

    def is_gone():
        client.ping()
        return client.call(get(OpCode.EXISTS, path)).error != 0

    ensemble.run_until(is_gone, BOUND_US)
    return (ensemble.world.now_us - begin_us) // 1000


def live_through_a_wrong_clock(nodes, wrong_us):
    """The leader's clock is 400 days ahead for a while; all that users may count on is checked."""
    ensemble = started(nodes)
    leader = ensemble.leader()
    client = Client(ensemble, leader).ready()
    client.call(create(b"/kept", b"", 5, opcode=OpCode.CREATE_TTL, ttl_ms=3_600_000))
    clock = ensemble.hosts[leader].clock
    clock.jump(400 * DAY_MS)
    end_us = ensemble.world.now_us + wrong_us
    client.call(create(b"/counter"))
    while ensemble.world.now_us < end_us:
        client.call(set_data(b"/counter", b""))
        ensemble.world.run(min(500_000, wrong_us))
    assert client.call(get(OpCode.EXISTS, b"/kept")).error == 0, "ended early"
    if nodes > 1:
        assert date_error_ms(ensemble, client, b"/meanwhile") < 1_000, "a minority set the date"
    assert lifetime_ms(ensemble, client, b"/short") >= TTL_MS, "ended early"
    clock.jump(-400 * DAY_MS)
    corrected_us = ensemble.world.now_us
    number = 0
    while date_error_ms(ensemble, client, b"/after-%d" % number) > 1_000:
        assert ensemble.world.now_us - corrected_us < BOUND_US, "the date stays wrong"
        client.ping()
        ensemble.world.run(500_000)
        number += 1
    assert lifetime_ms(ensemble, client, b"/short") >= TTL_MS, "ended early"
    assert client.call(get(OpCode.EXISTS, b"/kept")).error == 0, "ended early"


@pytest.mark.sampled
@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("wrong_us", [500_000, 40_000_000])
def test_after_a_leaders_wrong_clock_all_is_well_again(nodes, wrong_us):
    """No TTL ends early, one of three seconds ends, and the date is right within the bound."""
    live_through_a_wrong_clock(nodes, wrong_us)


def counts_by_the_wall_clock(self, now_ms, wall_ms, applied_ms):
    """The time of entries is the leader's clock, or the last time if that is later."""
    self.now_ms, self.wall_ms = now_ms, wall_ms
    self.time_ms = max(wall_ms, applied_ms)


def counts_from_the_date(self, path, time_ms, **_):
    """A TTL counts from the date that people see."""
    znode = self._state.znodes.get(path)
    return znode is not None and time_ms - znode.mtime > znode.ephemeral_owner - TTL_OWNER


def believes_the_latest_clock(clocks, _voters):
    """One node is enough to move the date."""
    return max(clocks)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("where", "name", "mutant", "nodes", "missed"),
    [
        (LogClock, "tick", counts_by_the_wall_clock, 1, "ended early"),
        (LogClock, "tick", counts_by_the_wall_clock, 3, "ended early"),
        (Tree, "_is_reapable", counts_from_the_date, 1, "did not come true in time"),
        (timekeeper, "agreed_clock", believes_the_latest_clock, 3, "a minority set the date"),
    ],
)
def test_each_rule_is_missed(monkeypatch, where, name, mutant, nodes, missed):
    """Without it the test above fails: it can."""
    monkeypatch.setattr(where, name, mutant)
    with pytest.raises(AssertionError, match=missed):
        live_through_a_wrong_clock(nodes, 40_000_000)


# ---- the feature level ---------------------------------------------------------------------------


def change_release(ensemble, node, level):
    """Stop a node, and start it with a release that can apply this level."""
    ensemble.crash(node)
    ensemble.settings = with_level(level)
    ensemble.restart(node)
    ensemble.run_until(lambda: ensemble.leader() != 0)
    ensemble.world.run(5_000_000)


def levels(ensemble):
    return [host.core.replica.log_state.level for host in ensemble.hosts.values()]


def write_some(ensemble, name):
    """Enough entries for nodes to compare their digests."""
    client = Client(ensemble, ensemble.leader()).ready()
    for number in range(20):
        assert client.call(create(b"/%b-%d" % (name, number))).error == 0
    ensemble.world.run(1_000_000)


@pytest.mark.long
def test_the_level_rises_with_the_last_upgrade_and_can_be_taken_back_until_then():
    """One node after the other, in any order, with writes and comparisons of digests between."""
    ensemble = started(3)
    steps = [(1, NEW), (3, NEW), (1, OLD), (2, NEW), (1, OLD), (3, OLD), (3, NEW), (1, NEW)]
    for count, (node, level) in enumerate(steps):
        assert levels(ensemble) == [OLD] * 3
        write_some(ensemble, b"step-%d" % count)
        change_release(ensemble, node, level)
    assert levels(ensemble) == [NEW] * 3
    write_some(ensemble, b"after")
    for host in ensemble.hosts.values():
        assert host.core.status()["digest_agreed_index"] > host.core.status()["applied_index"] - 30
    assert len({host.core.replica.digest() for host in ensemble.hosts.values()}) == 1


@pytest.mark.parametrize("with_snapshot", [False, True])
def test_after_that_an_older_release_refuses_to_start(with_snapshot):
    """It finds the level in its log, or in its snapshot, and names the release it needs."""
    ensemble = started(3, NEW)
    write_some(ensemble, b"some")
    host = ensemble.hosts[2]
    if with_snapshot:
        host.core.ask_for_snapshot()
        ensemble.world.run(3_000_000)
        assert host.core.status()["snapshots_saved"] == 1
    host.is_harmed = True  # a node that refuses to start is a violation otherwise
    ensemble.crash(2)
    ensemble.settings = with_level(OLD)
    ensemble.restart(2)
    assert f"feature level is {NEW}" in host.retired
    assert f"can apply {OLD} at most" in host.retired
    write_some(ensemble, b"without-it")


def test_a_level_that_one_member_cannot_apply_stops_it(monkeypatch):
    """Why all are asked: without that rule the upgrade above fails."""

    def highest_of_levels(*values, **default):
        return max(*values) if default else min(values)

    monkeypatch.setattr(timekeeper, "min", highest_of_levels, raising=False)
    ensemble = started(3)
    with pytest.raises(ReleaseTooOld):
        change_release(ensemble, 1, NEW)
