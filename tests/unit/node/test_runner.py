"""The node's runner, on a real peer port."""

import asyncio

import pytest

from quorate.cluster import steps
from quorate.cluster.addresses import Address
from quorate.errors import DiskFailed
from quorate.node.runner import Runner
from quorate.node.security.security import PeerSecurity
from support.ports import free_ports
from support.tasks import PEER


def test_a_disk_failure_while_answering_ends_the_start():
    """A founder that went on would retry a failed fsync, or run with a cluster id that is lost."""
    address = Address("127.0.0.1", free_ports(1)[0])

    def answer(_):
        yield from ()
        raise DiskFailed("fsync failed")

    task = steps.listening(PEER, answer, "starts", steps.ask(str(address), PEER, {}, 30.0))
    with pytest.raises(DiskFailed, match="fsync failed"):
        asyncio.run(Runner(PeerSecurity(), address).run(task))
