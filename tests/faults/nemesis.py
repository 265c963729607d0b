"""The faults of real nodes. Each is a context manager, and lasts as long as its block.

The block begins when the victims have ended or stand still, or their links are cut. It does not
wait until other nodes notice, because these runs check what clients do in that time.
"""

import http.client
import random
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress

from quorate.testing import Fault
from support.harness import PATIENCE, Cluster, Node, wait_until
from support.signals import send_signal

TARGETS = ("a node", "the leader", "a follower", "two", "two followers", "all")


def pause(process: subprocess.Popen) -> Fault:
    """Suspend a process until the fault ends."""
    if process.poll() is None:
        send_signal(process.pid, signal.SIGSTOP)
    return Fault(lambda: process.send_signal(signal.SIGCONT))


class Nemesis:
    """Injects faults by name.

    A name is "transfer leadership", "cut connections", or one of "kill", "terminate", "stop" and
    "cut off" followed by one of ``TARGETS``, unless the victim is given.

    Args:
        cluster: the nodes.
        seed: of the victims and the times.
        cut_off: separates the node with this id from its peers.
        cut_connections: breaks some connections of clients.
        leader_seconds: how long to wait for a leader before any node is taken instead.

    Attributes:
        injected: how often each fault was injected.
    """

    def __init__(
        self,
        cluster: Cluster,
        seed: int | str = 0,
        *,
        cut_off: Callable[[int], Fault] | None = None,
        cut_connections: Callable[[random.Random], None] | None = None,
        leader_seconds: float | None = None,
    ) -> None:
        self.cluster, self.rng = cluster, random.Random(seed)
        self.injected: Counter[str] = Counter()
        self._cut_off, self._cut_connections = cut_off, cut_connections
        self._leader_seconds = leader_seconds

    @contextmanager
    def fault(self, name: str, victim: Node | None = None) -> Iterator[None]:
        """Inject a fault. After the block all nodes run again, but they may not serve yet."""
        self.injected[name] += 1
        target = next((each for each in TARGETS if name.endswith(f" {each}")), "")
        action = name.removesuffix(target).strip()
        victims = [victim] if victim else self._choose(target)
        with ExitStack() as stack:
            match action:
                case "kill":
                    for node in victims:
                        node.process.kill()
                        time.sleep(self.rng.choice((0.0, 0.0, self.rng.uniform(0, 0.05))))
                    for node in victims:
                        node.wait()
                case "terminate":
                    for node in victims:
                        node.send(signal.SIGTERM)
                        node.wait()
                case "stop":
                    for node in victims:
                        stack.enter_context(pause(node.process))
                case "cut off":
                    for node in victims:
                        stack.enter_context(self._cut_off(node.node_id))
                    is_felt = lambda: not any(node.is_serving() for node in victims)
                    stack.callback(wait_until, is_felt, 20, "the cut takes effect")
                case "transfer leadership":
                    with suppress(OSError, http.client.HTTPException):  # a transfer may fail
                        self._leader().post("/cluster/transfer")
                case "cut connections":
                    self._cut_connections(self.rng)
                case _:
                    raise ValueError(f"there is no fault {name!r}")
            yield
        # Not after an exception: a program that is ending must start no node.
        for node in victims if action in ("kill", "terminate") else ():
            node.start()

    def inject_one_of(self, weights: Mapping[str, int]) -> None:
        """Draw a fault and its duration. None recurs before all were drawn, for short runs."""
        names = [name for name in weights if not self.injected[name]] or list(weights)
        (name,) = self.rng.choices(names, [weights[name] for name in names])
        seconds = {"kill": (0, 3), "stop": (0.1, 4)}.get(name.split()[0], (0, 0))
        with self.fault(name):
            time.sleep(self.rng.uniform(*seconds))

    def _choose(self, target: str) -> list[Node]:
        if target == "the leader":
            return [self._leader()]
        nodes = self.cluster.followers() if "follower" in target else [*self.cluster.nodes.values()]
        count = {"": 0, "a": 1, "two": 2, "all": len(nodes)}[target.partition(" ")[0]]
        return self.rng.sample(nodes, count)

    def _leader(self) -> Node:
        try:
            return self.cluster.leader(self._leader_seconds or PATIENCE)
        except TimeoutError:
            if self._leader_seconds is None:
                raise
            return self._choose("a node")[0]
