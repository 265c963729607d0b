"""Runs one task of ``cluster/`` against scripted peers, on a clock that only its waits advance."""

import json

from quorate.cluster import steps
from quorate.errors import NoQuorum
from quorate.protocol.peer import Hello

PEER = Hello("c1" * 16, 1, "01" * 16, 1, 1, "a:1")


class Script:
    """A runner.

    Args:
        peers: by address, a function from a request to its answer; other addresses are down.
        caller: the hello of a node that dials whenever the task listens.
    """

    def __init__(self, peers=None, caller=None):
        self.peers = peers or {}
        self.caller = caller
        self.hellos = {}  # by address, if not PEER
        self.seconds = 0.0
        self.asked = []  # (address, request)
        self.events = []  # (name, fields)
        self.spawned = []

    def run(self, task):
        """Return the task's result."""
        result = None
        try:
            while True:
                step = task.throw(result) if isinstance(result, NoQuorum) else task.send(result)
                result = self._perform(step)
        except StopIteration as end:
            return end.value

    def run_for(self, task, seconds):
        """Run a task that never ends, up to its first wait after this long."""
        end, result = self.seconds + seconds, None
        while True:
            step = task.throw(result) if isinstance(result, NoQuorum) else task.send(result)
            if isinstance(step, steps.Wait) and (self.seconds >= end or not step.timeout_seconds):
                return
            result = self._perform(step)

    def _perform(self, step):
        assert self.seconds < 3_600, "the task waits for ever"
        match step:
            case steps.Ask(address, _, request):
                self.asked.append((address, json.loads(json.dumps(request))))
                if address not in self.peers:
                    return NoQuorum(f"{address} cannot be reached")
                return steps.Reply(
                    self.hellos.get(address, PEER), self.peers[address](self.asked[-1][1])
                )
            case steps.Wait(_, seconds):
                self.seconds += seconds
                return False
            case steps.Gather(tasks):
                return [self.run(task) for task in tasks]
            case steps.Spawn(task):
                return self.spawned.append(task)
            case steps.Listen():
                if self.caller is not None:
                    step.dialled(self.caller)
                return self.run(step.task)
            case steps.InThread(work):
                return work()
            case steps.Now():
                return self.seconds
            case steps.Random(count):
                return b"r" * count
            case steps.Log(event, fields):
                return self.events.append((event.name, fields))
