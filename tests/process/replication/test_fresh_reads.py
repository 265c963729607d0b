"""A leader that stood still does not know that it was replaced. What does it answer?"""

import signal
from pathlib import Path

import pytest
from clients import Client

from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, get, set_data
from support.harness import PATIENCE, Cluster, Node, SteadyCluster, wait_until

pytestmark = pytest.mark.process


def is_stale_after_standing_still(cluster: Cluster, value: bytes) -> bool:
    """Stop the leader, write through the next one, ask the old one, and let it go on."""
    old = cluster.leader()
    client = Client(old.client_port)
    client.ask(get(OpCode.GET_DATA, b"/x"))
    others = [node for node in cluster.nodes.values() if node is not old]
    old.send(signal.SIGSTOP)
    try:
        new = wait_until(lambda: next(filter(_leads, others), None), PATIENCE, "another one leads")
        elsewhere = Client(new.client_port)
        elsewhere.pipeline([set_data(b"/x", value)])
        elsewhere.close()
        client.send([get(OpCode.GET_DATA, b"/x")])  # lies in its socket until it goes on
    finally:
        old.send(signal.SIGCONT)
    answer = client.reply().data()
    client.close()
    wait_until(lambda: not _leads(old), PATIENCE, "the old one steps down")
    cluster.wait_serving()
    return answer != value


def _leads(node: Node) -> bool:
    page = node.status() or {}
    return bool(page.get("role") == "leader" and page["serving"])


@pytest.mark.parametrize("reads", ["linearizable", "lease"])
def test_ra_8_a_leader_that_stood_still_answers_with_the_newest(tmp_path: Path, reads: str) -> None:
    """RA-8: what was written under its successor is in the answer, whatever its clocks showed."""
    with SteadyCluster(tmp_path, 3, ["--reads", reads], election_seconds=2) as cluster:
        cluster.start()
        client = Client(cluster.leader().client_port)
        client.ask(create(b"/x", b"old"))
        client.close()
        for number in range(3):
            assert not is_stale_after_standing_still(cluster, b"%d" % number)


def test_the_same_steps_with_local_reads_show_the_old(tmp_path: Path) -> None:
    """The counter-check: local reads promise less, and the difference can be seen."""
    with SteadyCluster(tmp_path, 3, ["--reads", "local"], election_seconds=2) as cluster:
        cluster.start()
        client = Client(cluster.leader().client_port)
        client.ask(create(b"/x", b"old"))
        client.close()
        assert any(is_stale_after_standing_still(cluster, b"%d" % number) for number in range(30))
