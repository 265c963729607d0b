"""What happens to the nodes while clients work: chosen by a seed, mended before the next one comes.

Real signals to real processes, through the harness of the process tests. When ``Nemesis`` has
stopped, every node runs, nobody stands still, and liveness can be asked for.
"""

from __future__ import annotations

import contextlib
import http.client
import random
import signal
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Collection

from faults.mixed.arena import Arena
from support.harness import Cluster, Node

WEIGHTS = {
    "kill a node": 4,
    "kill the leader": 3,
    "kill two": 1,
    "kill all": 1,
    "stop a node": 3,
    "stop the leader": 2,
    "stop all": 1,
    "hand over": 3,
    "cut connections": 4,
}
"""How often each fault is drawn."""


class Nemesis(threading.Thread):
    """Injects one fault after the other until told to stop.

    Args:
        cluster: whom.
        arena: whose connections are cut.
        rng: what, when and how long.
        calm_seconds: pause between two faults, on average.
        names: which faults there are.
    """

    def __init__(
        self,
        cluster: Cluster,
        arena: Arena,
        rng: random.Random,
        calm_seconds: float,
        names: Collection[str],
    ) -> None:
        super().__init__(name="nemesis")
        self.injected: Counter[str] = Counter()
        self._cluster, self._arena, self._rng = cluster, arena, rng
        self._calm_seconds = calm_seconds
        self._weights = {name: weight for name, weight in WEIGHTS.items() if name in names}
        self._stop_asked = threading.Event()

    def run(self) -> None:
        """Whatever ends it early is a finding: without faults a round shows nothing."""
        try:
            self._strike_on()
        except Exception:
            self._arena.report(f"no more faults: {traceback.format_exc(limit=-4)}")

    def _strike_on(self) -> None:
        faults: dict[str, Callable[[], None]] = {
            "kill a node": lambda: self._kill([self._anybody()]),
            "kill the leader": lambda: self._kill([self._leader()]),
            "kill two": lambda: self._kill(self._some(2)),
            "kill all": lambda: self._kill(self._some(len(self._nodes))),
            "stop a node": lambda: self._stand_still([self._anybody()]),
            "stop the leader": lambda: self._stand_still([self._leader()]),
            "stop all": lambda: self._stand_still(self._some(len(self._nodes))),
            "hand over": self._transfer,
            "cut connections": lambda: self._arena.cut_some(self._rng),
        }
        while not self._stop_asked.wait(self._rng.uniform(0.3, 1.7) * self._calm_seconds):
            # Each kind once before any recurs, so that a short round leaves none out.
            unused = [name for name in self._weights if not self.injected[name]]
            names = unused or list(self._weights)
            (name,) = self._rng.choices(names, [self._weights[name] for name in names])
            faults[name]()
            self.injected[name] += 1

    def finish(self) -> None:
        """No more faults; the last one is mended."""
        self._stop_asked.set()
        self.join(120)
        assert not self.is_alive()

    @property
    def _nodes(self) -> list[Node]:
        return list(self._cluster.nodes.values())

    def _anybody(self) -> Node:
        return self._rng.choice(self._nodes)

    def _some(self, count: int) -> list[Node]:
        return self._rng.sample(self._nodes, count)

    def _leader(self) -> Node:
        try:
            return self._cluster.leader(2)
        except TimeoutError:  # none yet, after what happened before
            return self._anybody()

    def _kill(self, victims: list[Node]) -> None:
        for victim in victims:
            victim.send(signal.SIGKILL)
            time.sleep(self._rng.choice((0.0, 0.0, 0.05)))
        for victim in victims:
            victim.wait()
        time.sleep(self._rng.uniform(0, 3))
        for victim in victims:
            victim.start()

    def _stand_still(self, victims: list[Node]) -> None:
        try:
            for victim in victims:
                victim.send(signal.SIGSTOP)
            time.sleep(self._rng.uniform(0.1, 4))
        finally:
            for victim in victims:
                victim.send(signal.SIGCONT)

    def _transfer(self) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):  # it was told; whether it
            self._leader().post("/cluster/transfer")  # could is not our business here
