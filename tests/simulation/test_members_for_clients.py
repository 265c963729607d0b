"""Clients read and change the members of a simulated ensemble, while its leaders die."""

from functools import partial
from struct import pack

import pytest

from quorate.protocol.jute import encode_buffer
from quorate.protocol.members_text import decode_members
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import Part, create, get
from quorate.service.controls import NodeAddresses
from quorate.service.server import ServerSettings
from quorate.service.settings import ServiceSettings
from support.ensemble import SimulatedEnsemble
from support.virtual_client import Client

CONFIG = b"/zookeeper/config"
SETTINGS = ServerSettings(
    service=ServiceSettings(super_digest="super:D/InIHSb7yEEbrWz8b9l71RjZJU=", read_only=True)
)


def reconfig(joining):
    body = encode_buffer(joining) + encode_buffer(None) * 2
    return Part(OpCode.RECONFIG, body + pack(">q", -1))


class Ensemble(SimulatedEnsemble):
    """Three nodes that know where clients reach them."""

    def __init__(self, seed):
        super().__init__(seed, settings=SETTINGS, is_founded=True)
        self.start()
        self.run_until(lambda: self.leader() and len(self.cluster.living()) == 3)
        for node in self.hosts:
            self.introduce(node)

    def introduce(self, node):
        for other in self.hosts:
            self.hosts[node].call(partial(_introduce, other=other))

    def texts(self):
        """What each living node says about the members, and whether that is all the same."""
        cores = [host.core for host in self.hosts.values() if host.alive]
        return {core.service.tree.znodes[CONFIG].data for core in cores}

    def are_members_told(self):
        """Whether all nodes say who belongs, as the leader knows it."""
        if not self.leader() or len(self.texts()) != 1:
            return False
        configuration = self.hosts[self.leader()].core.configuration()
        lines, _ = decode_members(*self.texts())
        told = {line.node_id: line.is_observer for line in lines}
        return not configuration.is_changing and told == {
            node: not configuration.is_voter(node) for node in configuration.members
        }


def _introduce(core, other):
    core.control(NodeAddresses(other, f"10.0.0.{other}:2281", f"n{other}:2181"))


def superuser(ensemble, node):
    client = Client(ensemble, node).ready()
    body = pack(">i", 0) + encode_buffer(b"digest") + encode_buffer(b"super:test")
    client.connection.send(Part(OpCode.AUTH, body).frame(-4))
    return client


def test_a_reconfiguration_through_a_follower():
    """Its answer is the new text, in its place among the client's requests; watches fire."""
    ensemble = Ensemble(5)
    ensemble.run_until(ensemble.are_members_told)
    follower, other = (node for node in ensemble.hosts if node != ensemble.leader())
    watcher = Client(ensemble, other).ready()
    before = watcher.call(get(OpCode.GET_DATA, CONFIG, watch=True))
    client = superuser(ensemble, follower)
    line = b"server.%d=10.0.0.%d:2281:2282:observer;n%d:2181" % ((other,) * 3)
    xids = [client.send(create(b"/a")), client.send(reconfig(line)), client.send(create(b"/b"))]
    client.wait(xids[-1])
    assert client.order == xids
    answer = client.replies[xids[1]]
    assert line in answer.data()
    ensemble.run_until(ensemble.are_members_told)
    assert answer.data() in ensemble.texts()
    watcher.poll()
    assert len(watcher.events) == 1
    assert decode_members(answer.data())[1] > decode_members(before.data())[1]


@pytest.mark.parametrize("seed", range(12))
def test_a_leader_that_dies_meanwhile_costs_a_connection_at_worst(seed):
    """An answer is true, whoever leads; without one nobody was told anything. The text follows."""
    ensemble = Ensemble(seed)
    ensemble.run_until(ensemble.are_members_told)
    leader = ensemble.leader()
    follower, other = (node for node in ensemble.hosts if node != leader)
    client = superuser(ensemble, follower)
    line = b"server.%d=10.0.0.%d:2281:2282:observer;n%d:2181" % ((other,) * 3)
    xid = client.send(reconfig(line))
    ensemble.world.run(500 + seed * 1_500)
    ensemble.crash(leader)

    def ended():
        client.poll()
        return xid in client.replies or client.connection.closed

    ensemble.world.run(2_000_000)
    ensemble.restart(leader)
    ensemble.introduce(leader)
    ensemble.run_until(ended)
    ensemble.run_until(ensemble.are_members_told)
    if xid in client.replies:
        assert client.replies[xid].error == 0
        assert line in client.replies[xid].data()
        assert line in next(iter(ensemble.texts()))


@pytest.mark.parametrize("led", [False, True])
def test_a_node_without_a_quorum_is_read_until_the_quorum_is_back(led):
    """Read-only mode, with whole nodes: who asked for it reads; later it is let go."""
    ensemble = Ensemble(3)
    survivor = next(node for node in ensemble.hosts if (node == ensemble.leader()) is led)
    Client(ensemble, survivor).ready().call(create(b"/a", b"data"))
    others = [node for node in ensemble.hosts if node != survivor]
    for node in others:
        ensemble.crash(node)
    core = ensemble.hosts[survivor].core
    ensemble.run_until(lambda: core.mode() == "read-only")
    connection = ensemble.connect(survivor)
    hello = pack(">iqiq", 0, 0, 10_000, 0) + encode_buffer(bytes(16)) + b"\1"
    connection.send(encode_buffer(hello) + get(OpCode.GET_DATA, b"/a").frame(1))
    ensemble.run_until(lambda: b"data" in connection.received)
    ensemble.restart(others[0])
    ensemble.run_until(lambda: connection.closed)
    assert core.mode() != "read-only"
    ensemble.run_until(core.is_serving)
    assert Client(ensemble, survivor).ready().call(create(b"/b")).error == 0
