"""Small versions of faults/scale.py, checked by counts: none lost, notified twice or closed."""

from pathlib import Path

import pytest

from faults.crowd import Crowd
from support.harness import PATIENCE, SteadyCluster, wait_until
from support.kazoo_client import client

pytestmark = pytest.mark.process
SESSIONS, TIMEOUT_MS = 600, 8_000


def test_zk_6_zk_7_a_crowd_lives_by_its_pings_and_each_is_notified_once(tmp_path: Path) -> None:
    """ZK-6, ZK-7: sessions that only ping outlive their timeout; a watch of each fires once.

    Then their node dies: all that were there go elsewhere with their sessions.
    """
    with SteadyCluster(tmp_path, 3, ["--session-timeout-min", "8s"], election_seconds=2) as cluster:
        cluster.start()
        victim, other = cluster.followers()
        with client(other.server) as kazoo:  # before the crowd, which must not wait for long
            kazoo.create("/watched")
            crowd = Crowd(cluster.servers.split(","), SESSIONS, TIMEOUT_MS)
            for number in range(2):
                crowd.watch_all(b"/watched", number + 1)
                crowd.run(TIMEOUT_MS / 1000 * 0.6)
                kazoo.set("/watched", b"%d" % number)
                crowd.wait_events(SESSIONS * (number + 1))
            crowd.run(0.2)
        assert crowd.events == 2 * SESSIONS
        assert crowd.pings >= SESSIONS
        assert crowd.moves == 0
        victim.kill()
        crowd.wait_moves(SESSIONS // 3)
        crowd.wait_open(SESSIONS)  # a session that had ended would say so
        assert crowd.moves == SESSIONS // 3
        crowd.close()

        def sessions() -> int:
            lines = cluster.leader().word("mntr").splitlines()
            return sum(int(line.split("\t")[1]) for line in lines if "global_sessions" in line)

        wait_until(
            lambda: sessions() == 0, PATIENCE, "the sessions of the crowd end when it is gone"
        )
