"""A leader whose transfer fails goes on as before, whatever shared the transfer's first turn."""

import pytest

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import DiskSpace, TransferLeadership
from quorate.consensus.registry import ENGINES
from quorate.protocol.zookeeper_client import create
from quorate.replication.controls import LinkClosed, LinkOpened
from quorate.service.server import ServerSettings
from support.ensemble import SimulatedEnsemble
from support.ensemble_stories import started
from support.mutants import catches, must_fail
from support.virtual_client import Client

MUTANT = "proposes-as-a-transfer-begins"
SECOND = 1_000_000


def with_leader(engine):
    ensemble = started(1, settings=ServerSettings(engine_name=engine))
    return ensemble, ensemble.leader()


@pytest.mark.parametrize("engine", ENGINES)
def test_a_write_that_arrives_with_the_request_is_committed(engine):
    """The target has just stopped, and the leader still counts it as active."""
    ensemble, leader = with_leader(engine)
    host, target = ensemble.hosts[leader], leader % 3 + 1
    client = Client(ensemble, leader, timeout_ms=30_000)
    client.ready()
    ensemble.hosts[target].pause()
    ensemble.world.run(SECOND // 50)
    host.pause()
    first = client.send(create(b"/first"))
    host.control(TransferLeadership(target))
    ensemble.world.run(SECOND // 50)
    host.resume()
    assert not host.replica.leadership.established
    assert client.wait(first).error == client.wait(client.send(create(b"/second"))).error == 0
    assert ensemble.leader() == leader


@pytest.mark.parametrize("engine", ENGINES)
def test_no_transfer_begins_while_the_targets_connection_is_closed(engine):
    """Its clients need the leader at once, to keep their locks."""
    ensemble, leader = with_leader(engine)
    host, target = ensemble.hosts[leader], leader % 3 + 1
    host.control(LinkClosed(target))
    host.control(TransferLeadership(target))
    assert host.replica.leadership.established
    host.control(LinkOpened(target))
    host.control(TransferLeadership(target))
    ensemble.run_until(lambda: ensemble.leader() == target, SECOND)


@pytest.mark.parametrize("engine", ENGINES)
def test_a_new_leader_begins_no_transfer_to_its_dead_predecessor(engine):
    """It saw the connection close as a follower. An answer counts as a new connection."""
    ensemble, old = with_leader(engine)
    ensemble.hosts[old].pause()
    others = [host for node, host in ensemble.hosts.items() if node != old]
    for host in others:
        host.control(LinkClosed(old))
    ensemble.run_until(lambda: any(host.replica.leadership.established for host in others))
    (host,) = [host for host in others if host.replica.leadership.established]
    host.control(TransferLeadership(old))
    assert host.replica.leadership.established
    ensemble.hosts[old].resume()
    ensemble.world.run(SECOND)
    host.control(TransferLeadership(old))
    ensemble.run_until(lambda: ensemble.leader() == old, SECOND)


def test_the_write_is_lost_without_the_rule():
    """The engine drops it, and the proposer takes each resend for a duplicate."""
    must_fail(MUTANT, lambda: test_a_write_that_arrives_with_the_request_is_committed("raft"))


@catches(MUTANT)
def test_a_note_that_is_due_with_the_request_is_committed():
    """A note corrects the date; here each tick shares a turn with a transfer."""
    ensemble, leader = with_leader("raft")
    replica, target = ensemble.hosts[leader].replica, leader % 3 + 1
    tick, state = replica.tick, replica.engine.state

    def tick_in_a_transfer(*times):
        state.leading.transfer.target = target
        state.leading.transfer.deadline_ms = times[0] + 1
        tick(*times)
        state.leading.transfer.target = 0

    replica.tick = tick_in_a_transfer
    for host in ensemble.hosts.values():
        host.clock.jump(60_000)
    ensemble.world.run(15 * SECOND)
    assert replica.log_state.offset_ms == 0
    replica.tick = tick
    ensemble.run_until(lambda: replica.log_state.offset_ms > 50_000)


def test_sessions_expire_although_the_preferred_member_declines_every_transfer():
    """Its disk is full. With space again, it leads."""
    ensemble = SimulatedEnsemble(1)
    ensemble._configuration = Configuration(voters=(1, 2, 3), priorities=((1, 10),))
    ensemble.start()
    ensemble.run_until(lambda: ensemble.leader() == 1)
    ensemble.hosts[1].control(DiskSpace(True))
    ensemble.run_until(lambda: ensemble.leader() > 1)
    tree = ensemble.hosts[ensemble.leader()].core.service.tree
    Client(ensemble, ensemble.leader(), 8_000).ready().connection.close()
    assert tree.sessions
    ensemble.run_until(lambda: not tree.sessions, 24 * SECOND)
    ensemble.hosts[1].control(DiskSpace(False))
    ensemble.run_until(lambda: ensemble.leader() == 1, 24 * SECOND)
