"""Replace all nodes of a cluster one at a time under load, and see what clients notice.

A new node joins (``quorate serve --join``), catches up and is promoted. Then an old one is removed
(``quorate cluster remove``), until none is left, not even the leader. Sessions leave a node before
it is removed, as behind a load balancer. Exit code 1 if an acknowledged write is lost, a session
sees an error, or no write is acknowledged for half a second.
"""

import tempfile
import time
from pathlib import Path

from command_line import parser

from faults.workloads.steady import SteadyWrites, steady_writes
from support.harness import Cluster
from support.kazoo_client import client

GAP_MS_MAX = 500


def replace_all(cluster: Cluster, load: SteadyWrites, settle_seconds: float) -> float:
    """Replace each node by a new one; return the longest gap in milliseconds."""
    gaps = []

    def measure(step: str) -> None:
        time.sleep(settle_seconds)
        load.wait_answers(1)  # a gap counts when it has ended
        print(f"{step}: {load.summary()}", flush=True)
        gaps.append(load.gap_ms)
        load.mark()

    load.mark()
    measure("before")
    for old in list(cluster.nodes.values()):
        new = cluster.newcomer(max(cluster.nodes) + 1)
        new.start()
        cluster.wait_member(new, seconds=120)
        load.add_server(new.server)
        measure(f"node {new.node_id} added")
        role = "the leader" if cluster.leader() is old else "a follower"
        load.remove_server(old.server)
        done = cluster.quorate("remove", str(old.node_id))
        assert done.returncode == 0, done.stderr
        assert old.wait() == 7, "a node that was removed stops with its own exit code"
        measure(f"node {old.node_id} ({role}) removed")
        del cluster.nodes[old.node_id]
    return max(gaps)


def main() -> int:
    made = parser(__doc__)
    made.add_argument("--sessions", type=int, default=64)
    made.add_argument("--window", type=int, default=16)
    made.add_argument("--nodes", type=int, default=3)
    made.add_argument("--znodes", type=int, default=0, help="of 128 bytes, before it begins")
    made.add_argument("--snapshot-every", default="64MiB", help="small: newcomers need one")
    made.add_argument("--seconds", type=float, default=2.0, help="of load around each step")
    args = made.parse_args()
    with (
        tempfile.TemporaryDirectory(dir=args.dir) as directory,
        Cluster(Path(directory), args.nodes, ["--snapshot-every", args.snapshot_every]) as cluster,
    ):
        cluster.start()
        with client(cluster.servers) as zk:
            for first in range(0, args.znodes, 1000):
                numbers = range(first, min(first + 1000, args.znodes))
                for answer in [zk.create_async(f"/filler-{n}", bytes(128)) for n in numbers]:
                    answer.get(20)
        with steady_writes(cluster.servers, args.sessions, args.window) as load:
            gap_ms = replace_all(cluster, load, args.seconds)
    print(f"longest gap {gap_ms:.1f} ms; errors {load.errors}")
    return 1 if gap_ms > GAP_MS_MAX or load.errors else 0
