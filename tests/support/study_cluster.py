"""Steps for scripted clusters of the Multi-Paxos and ZAB engines."""

from collections import Counter

from quorate.consensus.engine import Received
from quorate.consensus.settings import EngineSettings
from support.raft_cluster import RaftCluster


def led_by_1(engine, **settings):
    """Three nodes; node 1 leads, and all have its first entry."""
    cluster = RaftCluster(engine=engine, settings=EngineSettings(**settings))
    cluster.elect(1)
    return cluster


def restart(cluster, *nodes):
    for node in nodes:
        cluster.crash(node)
        cluster.start(node)


def take_over(cluster, node, other, lose=lambda _message: False):
    """Two nodes restart, cut off from the third, and the first one campaigns."""
    cluster.network.clear()
    restart(cluster, node, other)
    cluster.isolate([node, other])
    cluster.drop_if = lambda letter: lose(letter.message)
    cluster.campaign(node)
    cluster.settle()
    cluster.drop_if = lambda _: False


def propose_to(cluster, group, *payloads):
    """The first node of the group proposes, and reaches only the group."""
    cluster.isolate(group)
    cluster.propose(group[0], *payloads)
    cluster.settle()


def answers(cluster, sender, node, message):
    """What a node sends at once when it receives this message."""
    cluster.network.clear()
    cluster.step(node, Received(sender, message))
    return sent(cluster)


def sent(cluster):
    return [letter.message for letter in cluster.network]


def kinds(cluster):
    """Messages by kind since the last call, in the order of their first delivery."""
    counted = Counter(type(message).__name__ for message in cluster.delivered)
    cluster.delivered.clear()
    return counted
