"""How often a killed holder keeps its lock for the session timeout, and not the hang-up timeout.

    python tests/faults kills [--rounds 100]

That happens if its socket has an unread reply, because the kernel then resets the connection. Each
round starts a process that takes a lock of its own and works, and kills it at a random moment. Only
one holder lives at a time. The node has default settings.

Exit code 1 if more than a tenth of the idle holders kept their locks.
"""

import random
import subprocess
import sys
import tempfile
import time
from itertools import product
from pathlib import Path

from command_line import parser

import quorate
from support.harness import Cluster, environment

LOADS = {"idle": 0, "reading": 1, "writing": 1, "8 writes": 8}
"""How many requests a holder has in flight."""

_HOLDERS = {
    "asyncio": """
async def main():
    async def work():
        while True:
            await (client.get("/data") if load == "reading" else client.set("/data", b"1"))
    async with quorate.connect(hosts, session_timeout_ms=40_000) as client, client.lock(path):
        print(flush=True)
        await asyncio.gather(asyncio.sleep(60), *(work() for _ in range(int(count))))
asyncio.run(main())
""",
    "blocking": """
def work():
    while True:
        client.get("/data") if load == "reading" else client.set("/data", b"1")
with quorate.connect_sync(hosts, session_timeout_ms=40_000) as client, client.lock(path):
    for _ in range(int(count)):
        threading.Thread(target=work, daemon=True).start()
    print(flush=True)
    time.sleep(60)
""",
}
_HEAD = "import asyncio, sys, threading, time, quorate\nhosts, path, load, count = sys.argv[1:]"
_PASSED_ON_SECONDS = 1.0


def count_kept(observer: quorate.SyncClient, hosts: str, kind: str, load: str, rounds: int) -> int:
    """How many holders still had their locks a second after they were killed."""
    rng, killed, kept = random.Random(0), [], 0
    for number in range(rounds):
        path = f"/{kind}-{load}-{number}"
        words = [sys.executable, "-c", _HEAD + _HOLDERS[kind], hosts, path, load, str(LOADS[load])]
        with subprocess.Popen(words, env=environment(), stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout.readline(), "the holder has failed"
                time.sleep(rng.uniform(0.02, 0.1))
            finally:
                process.kill()
        killed.append((time.monotonic() + _PASSED_ON_SECONDS, path))
        while killed and (number == rounds - 1 or killed[0][0] < time.monotonic()):
            due, path = killed.pop(0)
            time.sleep(max(due - time.monotonic(), 0))
            stat = observer.exists(path)
            kept += stat is not None and stat.num_children > 0
    return kept


def main() -> int:
    made = parser(__doc__)
    made.add_argument("--rounds", type=int, choices=range(1, 1001), default=100, metavar="N")
    args = made.parse_args()
    is_bad = False
    with (
        tempfile.TemporaryDirectory(dir=args.dir) as directory,
        Cluster(Path(directory), size=1) as cluster,
    ):
        cluster.start()
        with quorate.connect_sync(cluster.servers) as observer:
            observer.create("/data")
            print("client    holder    killed  kept the lock", flush=True)
            for kind, load in product(_HOLDERS, LOADS):
                kept = count_kept(observer, cluster.servers, kind, load, args.rounds)
                print(f"{kind:9} {load:9} {args.rounds:6} {kept:14}", flush=True)
                is_bad |= load == "idle" and kept > args.rounds / 10
    return int(is_bad)
