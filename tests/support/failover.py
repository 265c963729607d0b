"""Take the leader away while a client writes through a follower: the longest gap, time by time."""

from __future__ import annotations

from pathlib import Path

from support.harness import PATIENCE, Node, SteadyCluster, wait_until
from support.workloads import FailoverWriter

_WRITES_BETWEEN = 50

WAYS = ("kill", "transfer")


def measure_failovers(
    directory: Path, times: int, election_seconds: int, way: str = "kill"
) -> tuple[list[float], list[str]]:
    """Take ``times`` leaders away in a row; returns the longest gap of each in ms, and errors."""
    assert way in WAYS, way
    gaps: list[float] = []
    errors: list[str] = []
    with SteadyCluster(directory, election_seconds=election_seconds) as cluster:
        cluster.start()
        for _ in range(times):
            leader = cluster.leader()
            survivor = cluster.followers()[0]
            with FailoverWriter(survivor.server) as writer:
                _write_on(writer)
                writer.reset()
                _take_away(leader, way)
                _write_on(writer)
                gaps.append(writer.longest_gap_ms)
            errors += writer.errors
            cluster.start()
    return gaps, errors


def _take_away(leader: Node, way: str) -> None:
    if way == "kill":
        leader.kill()
    else:
        assert leader.post("/cluster/transfer") == 200


def _write_on(writer: FailoverWriter) -> None:
    wanted = writer.writes + _WRITES_BETWEEN
    wait_until(lambda: writer.writes >= wanted, PATIENCE, "the client goes on writing")
