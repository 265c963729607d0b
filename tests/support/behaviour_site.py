"""What a test of the suite of behaviour is given. It is translated for the blocking client too."""

import inspect
import time
from functools import partial

from quorate import EventKind
from support.configurations import Moved
from support.harness import PATIENCE

WAIT_MS = PATIENCE * 1000


class Site:
    """One test's subtree of a shared cluster.

    Attributes:
        cluster: the ``Configuration``.
        root: the chroot of the test's clients; the test creates it.
        kind: of its clients, "asyncio" or "blocking".
        sleep: as in asyncio.
        in_thread: makes a call that blocks.
        result: waits for what ``start`` has returned.
    """

    def __init__(self, cluster, way):
        self.cluster, self.root, self._way = cluster, cluster.new_root(), way
        self.kind, self.sleep = way.kind, way.sleep
        self.in_thread, self.result = way.in_thread, way.result
        self._owes_move = isinstance(cluster, Moved)
        self._started = []

    async def play(self, scenario, fixtures):
        """Run a scenario with the clients that it names. Nobody waits for bob's session."""
        for user in inspect.signature(scenario).parameters:
            if user in ("ann", "bob"):
                fixtures[user] = await self.connect(user, is_late=user == "bob")
        await scenario(self, **fixtures)
        for each in self._started:  # also those whose result the test has not asked for
            if each.done() and not each.cancelled() and type(each.exception()) is AssertionError:
                raise each.exception()
        assert not self._owes_move, "call move() in the middle of the test"

    async def connect(self, user="ann", *, root=None, is_late=False, **options):
        """A further client, which is closed at the end."""
        hosts = self.cluster.hosts(self.root if root is None else root, user)
        return await self._way.connect(hosts, is_late, **{"session_timeout_ms": 20_000} | options)

    async def move(self, *watches, root=None):
        """Where there are two groups, move the data. Each of these watches must then say so."""
        if await self.in_thread(self.cluster.move, root or self.root):
            self._owes_move &= root is not None
            for watch in watches:
                assert (await watch.next(timeout_ms=WAIT_MS)).kind is EventKind.MISSED

    def start(self, call, *arguments, **options):
        """Begin a call in a task or a thread; returns its future."""
        self._started.append(self._way.start(partial(call, *arguments, **options)))
        return self._started[-1]

    async def together(self, *calls):
        """Make these calls at once; returns their results."""
        started = [self.start(call) for call in calls]
        return [await self.result(each) for each in started]

    async def until(self, condition):
        """Poll until a function gives something true; returns that."""
        end = time.monotonic() + PATIENCE
        while not (found := await self.result(condition())):
            assert time.monotonic() < end, "waited in vain"
            await self.sleep(0.01)
        return found

    async def queued(self, client, path, count):
        """Wait until a path has this many children."""

        async def has_them():
            await client.sync(path)
            stat = await client.exists(path)
            return (stat.num_children if stat else 0) == count

        await self.until(has_them)
