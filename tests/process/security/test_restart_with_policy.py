"""A node that starts without a quorum has only its snapshot, which may precede the policy."""

import pytest

from support.harness import PATIENCE, SteadyCluster, run_quorate, wait_until
from support.teams import digest_id


@pytest.mark.process
def test_the_admin_address_stays_closed_across_a_restart(tmp_path):
    """Otherwise any program on the machine could download that snapshot."""
    with SteadyCluster(tmp_path, 2, ("--super-digest", digest_id("super"))) as cluster:
        cluster.start(PATIENCE)
        node = cluster.nodes[1]
        assert node.page("/locks")[0] == 200
        done = run_quorate("access", "enable", "--servers", node.server, "--auth", "super:pw-super")
        assert done.returncode == 0, done.stderr
        wait_until(lambda: any(node.directory.rglob("access.q")), PATIENCE, "it is noted")
        cluster.kill_all()
        node.start()
        wait_until(lambda: "applied_index" in str(node.page("/status")), PATIENCE, "it runs")
        assert [node.page(path)[0] for path in ("/locks", "/snapshot")] == [403, 403]
