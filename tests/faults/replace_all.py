"""Replace all nodes of a cluster one at a time under load, and see what clients notice.

A new node joins (``quorate serve --join``), catches up and is promoted; then an old one is removed
(``quorate cluster remove``), the leader among them; until no node of the first cluster is left.
Sessions of a node that is to go move away first, as a load balancer would have them do. Nothing
acknowledged may be lost, no session may see an error, and the longest time without any acknowledged
write must stay below half a second; exits with 1 otherwise.
"""

from __future__ import annotations

from command_line import cluster, parser
from systems import Quorate

from support.replacing import SteadyLoad, replace_all
from support.workloads import client

GAP_MS_MAX = 500


def main() -> int:
    made = parser(__doc__)
    made.add_argument("--sessions", type=int, default=64)
    made.add_argument("--window", type=int, default=16)
    made.add_argument("--nodes", type=int, default=3)
    made.add_argument("--znodes", type=int, default=0, help="of 128 bytes, before it begins")
    made.add_argument("--snapshot-every", default="64MiB", help="small: newcomers need one")
    made.add_argument("--seconds", type=float, default=2.0, help="of load around each step")
    args = made.parse_args()
    gaps = []

    def tell(words: str) -> None:
        print(words, flush=True)
        gaps.append(float(words.partition("longest gap ")[2].partition(" ms")[0]))

    options = ["--snapshot-every", args.snapshot_every]
    with cluster("quorate", args.dir, args.nodes, options) as system:
        assert isinstance(system, Quorate)
        system.start()
        nodes = system.cluster
        with client(nodes.servers) as zk:
            for first in range(0, args.znodes, 1000):
                numbers = range(first, min(first + 1000, args.znodes))
                for answer in [zk.create_async(f"/filler-{n}", bytes(128)) for n in numbers]:
                    answer.get(20)
        with SteadyLoad(nodes.servers, args.sessions, args.window) as load:
            last = replace_all(nodes, load, tell, args.seconds)
    print(f"longest gap {max(gaps)} ms; problems {last['problems']}; lost {last['lost']}")
    return 1 if max(gaps) > GAP_MS_MAX or last["problems"] or last["lost"] else 0
