"""Real nodes on links that need several election timeouts for one value."""

import os
import time
from contextlib import closing

import pytest

import quorate
from quorate.testing.relay import Link, Relay
from support.harness import HOST, Cluster

BYTES_PER_SECOND = 500_000


class SlowLink(Link):
    def sent(self, chunk):
        time.sleep(len(chunk) / BYTES_PER_SECOND)
        return chunk


class SlowCluster(Cluster):
    """All data that goes to a node shares one slow line."""

    members = ""

    def slow_down(self, relays):
        addresses = {}
        for (number, node), relay in zip(self.nodes.items(), relays, strict=True):
            addresses[number] = f"{HOST}:{relay.forward(node.peer_port, SlowLink)}"
            node.options += ["--peer-address", addresses[number]]
        for node in self.nodes.values():
            node.cluster = ",".join(f"{number}={each}" for number, each in addresses.items())


@pytest.mark.long
@pytest.mark.process
def test_large_values_are_written_at_every_node(tmp_path):
    """Each needs two seconds on each link that it crosses."""
    with (
        closing(Relay()) as one,
        closing(Relay()) as two,
        closing(Relay()) as three,
        SlowCluster(tmp_path, 3) as cluster,
    ):
        cluster.slow_down([one, two, three])
        cluster.start()
        for number, node in cluster.nodes.items():
            with quorate.connect_sync(node.server, session_timeout_ms=20_000) as client:
                value = os.urandom(1_000_000)
                client.create(f"/{number}", value)
                assert client.get(f"/{number}").data == value
