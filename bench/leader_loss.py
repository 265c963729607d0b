"""Write downtime when the leader is lost: quorate, ZooKeeper and etcd.

One client for each of the three nodes writes one value after the other, connects again after 5 ms
when its connection ends, and otherwise waits. The gap is the longest time between two answered
writes on any of them. All systems have their default settings, and the client retries almost
immediately; real clients add their own backoff.

  kill      kill -9
  stop      SIGSTOP: connections stay open, so only a timeout detects it
  term      SIGTERM, a planned stop: quorate and etcd hand leadership over before they end
  transfer  leadership moves on request, and the leader goes on as a follower (quorate)
"""

import http.client
import signal
import sys
import threading
import time

from clients import CONNECT
from command_line import Progress, begin, cluster, comparison, finish, names
from systems import Quorate, System

from support.harness import wait_until

WAYS = {"kill": signal.SIGKILL, "stop": signal.SIGSTOP, "term": signal.SIGTERM, "transfer": None}
AGAIN_SECONDS = 0.005
STEADY_SECONDS = 1.0


class Writers:
    """A client for each node, and when a write was answered last on any of them."""

    def __init__(self, system: System, pause_seconds: float = 0.0) -> None:
        self._pause_seconds = pause_seconds
        self._connect = CONNECT[system.protocol]
        self._lock = threading.Lock()
        self._stop = threading.Event()
        self._last = time.monotonic()
        self.gap_seconds = 0.0
        self.writes = 0
        for number in system.numbers:
            port = system.ports[number][0]
            threading.Thread(target=self._run, args=(port,), daemon=True).start()

    def _run(self, port: int) -> None:
        while not self._stop.is_set():
            try:
                write, close = self._connect(port)
                try:
                    while not self._stop.is_set():
                        write()
                        self._answered()
                        if self._pause_seconds:
                            time.sleep(self._pause_seconds)
                finally:
                    close()
            except OSError, http.client.HTTPException:
                self._stop.wait(AGAIN_SECONDS)

    def _answered(self) -> None:
        with self._lock:
            now = time.monotonic()
            self.gap_seconds = max(self.gap_seconds, now - self._last)
            self._last = now
            self.writes += 1

    def forget(self) -> None:
        """Begin a new gap."""
        with self._lock:
            self.gap_seconds = 0.0

    def write_on(self, seconds: float = 60.0) -> None:
        """Wait until writes are answered again, and then a while more."""
        wanted = self.writes + 1
        wait_until(lambda: self.writes >= wanted, seconds, "a write succeeds")
        time.sleep(STEADY_SECONDS)

    def stop(self) -> None:
        """No further writes; a client that waits for a dead node is left behind."""
        self._stop.set()


def lose_leader(system: System, way: str) -> float:
    """Take the leader away once; the gap in milliseconds. It is back at the end."""
    leader = system.leader()
    writers = Writers(system)
    try:
        writers.write_on()
        writers.forget()
        if signal_number := WAYS[way]:
            system.send(leader, signal_number)
        else:
            assert isinstance(system, Quorate)
            system.transfer(leader)
        survivors = [number for number in system.numbers if number != leader]
        wait_until(lambda: system.leader_among(survivors), 60, "another node leads")
        writers.write_on()
        gap = writers.gap_seconds * 1000
    finally:
        writers.stop()
        if way == "stop":
            system.send(leader, signal.SIGCONT)
    if way in ("kill", "term"):
        system.processes[leader].wait(30)
        system.spawn(leader)
    system.wait_settled()
    return gap


def main() -> None:
    parser = comparison(__doc__, ("quorate", "zookeeper", "etcd"))
    parser.add_argument("--times", type=int, default=5, help="trials per fault (default: 5)")
    parser.add_argument("--ways", type=names(WAYS), default=list(WAYS), metavar="A,B")
    args = parser.parse_args()
    if "redis" in args.systems:
        print("Redis has no fail-over of its own: left out", file=sys.stderr)
        args.systems.remove("redis")
    results = begin(args, "failover")
    plan = [(n, way) for n in args.systems for way in args.ways if n == "quorate" or WAYS[way]]
    progress = Progress(len(plan) * args.times, len(plan) * args.times * 7.0)
    for name in args.systems:
        with cluster(name, args.dir) as system:
            system.start()
            for turn in range(args.times):
                for way in [way for other, way in plan if other == name]:
                    progress.step(f"{system.title}: {way}, {turn + 1} of {args.times}")
                    results.add(system=name, way=way, gap_ms=lose_leader(system, way))
    progress.done()
    finish(args, results)
