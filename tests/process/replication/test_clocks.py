"""Real nodes with wrong wall clocks: dates become right again, TTLs and sessions notice nothing.

Nobody sets the machine's clock: ``QUORATE_TEST_CLOCK`` names a file that says how far a node's own
is ahead (``node/clock.py``).
"""

import time
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate.node.clock import CLOCK_VARIABLE
from quorate.replication.log_clock import HOLD_MS
from quorate.replication.timekeeper import ASK_EVERY_MS
from support.harness import PATIENCE, Cluster, Node, SteadyCluster, wait_until

pytestmark = pytest.mark.process

DAY_MS = 86_400_000
TTL_MS = 3_000
BOUND_SECONDS = 30.0
"""Within this after the clocks are right, dates are, and a TTL of three seconds ends."""


def set_clock(node: Node, ahead_ms: int) -> None:
    """The node's wall clock is so far ahead from its next tick on."""
    path = Path(node.environ[CLOCK_VARIABLE])
    new = path.with_suffix(".new")
    new.write_text(str(ahead_ms), encoding="ascii")
    new.rename(path)


def with_clocks(cluster: Cluster) -> Cluster:
    """Give each node a clock that can be set."""
    for node in cluster.nodes.values():
        node.environ[CLOCK_VARIABLE] = str(cluster.directory / f"clock-{node.node_id}")
    return cluster


def date_error_ms(client: Any, path: str) -> float:
    """How far the date of a znode that is created now lies outside the time of the call."""
    before_ms = time.time() * 1000
    date_ms = client.create(path, b"").stat.ctime
    return max(0, before_ms - date_ms, date_ms - time.time() * 1000)


def age_at_end(client: Any, path: str, seconds: float) -> float:
    """How long a new znode with a TTL lives, in seconds."""
    begin = time.monotonic()
    client.create(path, b"", ttl_ms=TTL_MS)
    wait_until(lambda: not client.exists(path), seconds, f"{path} is gone")
    return time.monotonic() - begin


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize(
    "wrong_seconds", [0.5, (HOLD_MS + 2 * ASK_EVERY_MS) / 1000], ids=["brief", "long"]
)
def test_after_a_leaders_wrong_clock_all_is_well_again(
    tmp_path: Path, size: int, wrong_seconds: float
) -> None:
    """400 days ahead, for a moment or for longer: no TTL ends early, soon all dates are right."""
    with with_clocks(SteadyCluster(tmp_path, size)) as cluster:
        cluster.start()
        leader = cluster.leader()
        with quorate.connect_sync(cluster.servers) as client:
            assert date_error_ms(client, "/before") < 1_000
            client.create("/mine", b"", ephemeral=True)
            client.create("/kept", b"", ttl_ms=3_600_000)
            set_clock(leader, 400 * DAY_MS)
            end = time.monotonic() + wrong_seconds
            number = 0
            while time.monotonic() < end:
                number += 1
                client.create(f"/meanwhile-{number}", b"")
                time.sleep(0.1)
            lived = age_at_end(client, "/short", BOUND_SECONDS)
            assert lived >= TTL_MS / 1000
            set_clock(leader, 0)
            corrected = time.monotonic()
            wait_until(
                lambda: date_error_ms(client, f"/after-{time.monotonic_ns()}") < 1_000,
                BOUND_SECONDS,
                "new znodes carry the right date",
            )
            right_seconds = time.monotonic() - corrected
            lived = age_at_end(client, "/short", BOUND_SECONDS)
            assert lived >= TTL_MS / 1000
            print(f"right after {right_seconds:.1f} s; a TTL of 3 s lasted {lived:.1f} s")
            assert client.exists("/kept")
            assert client.exists("/mine")
        if size > 1 and wrong_seconds > 5:
            message = f"the clock of node {leader.node_id} is 400 d ahead of the cluster's date"
            leader.wait_logged(message)
            assert leader.log.count(message) == 1
            wait_until(
                lambda: "agrees with the cluster's date again" in leader.log,
                PATIENCE,
                "it is logged",
            )


@pytest.mark.parametrize("size", [1, 3])
def test_a_log_that_is_400_days_ahead_heals(tmp_path: Path, size: int) -> None:
    """All clocks were wrong when the cluster was founded, and are right at its next start."""
    with with_clocks(SteadyCluster(tmp_path, size)) as cluster:
        for node in cluster.nodes.values():
            set_clock(node, 400 * DAY_MS)
        cluster.start()
        with quorate.connect_sync(cluster.servers) as client:
            assert date_error_ms(client, "/poisoned") > 399 * DAY_MS
            client.create("/short", b"", ttl_ms=TTL_MS)
        for node in cluster.nodes.values():
            assert node.terminate() == 0
            set_clock(node, 0)
        cluster.start()
        restarted = time.monotonic()
        with quorate.connect_sync(cluster.servers) as client:
            wait_until(
                lambda: date_error_ms(client, f"/after-{time.monotonic_ns()}") < 1_000,
                BOUND_SECONDS,
                "new znodes carry the right date",
            )
            wait_until(lambda: not client.exists("/short"), BOUND_SECONDS, "/short is gone")
            print(f"all is well {time.monotonic() - restarted:.1f} s after the start")
            assert client.get("/poisoned").stat.ctime > (time.time() * 1000 + 399 * DAY_MS)
