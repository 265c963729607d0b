"""An application that keeps working, and fails at any error or wrong answer.

``test_upgrade.py`` runs it with the last release, beside a copy of ``stored_club.py``. It works
once on its queue, prints how many jobs it has taken, and begins after a line of input. For each
further line it waits until every activity has been acknowledged twice more, and prints a line. The
line ``hand over`` first ends its worker. At the end of input it stops, and prints how often each
activity was acknowledged.
"""

import asyncio
import json
import sys
from collections import Counter

from club import Patron, Till, Visits

import quorate
from quorate.objects.shipped import SharedQueue

PAUSE_SECONDS = 0.3
HOLD_SECONDS = 0.1
PATIENCE_MS = 60_000
DAY_MS = 86_400_000
DELAYED, BURST = 5_000, 80
"""Each ``take`` looks at all delayed jobs, so that the nodes throttle a burst of them."""


class Load:
    """Each activity gets the number of its turn, from 1."""

    def __init__(self, first, second, visits):
        self.first, self.second, self.visits = first, second, visits
        self.counts, self.progress = Counter(), asyncio.Event()
        self.stopped = asyncio.get_running_loop().create_future()
        self.is_held, self.fence, self.dues = False, 0, []

    async def write(self, turn):
        assert (await self.first.set("/near", b"%d" % turn)).version == turn

    async def transact(self, turn):
        async def add(change):
            for path in ("/left", "/far/right"):
                assert int((await change.get(path)).data) == turn - 1
                change.set(path, b"%d" % turn)

        await self.second.transact(add)

    async def lock(self, turn):
        await asyncio.gather(self._hold(self.first), self._hold(self.second))

    async def _hold(self, client):
        async with client.lock("/far/lock") as hold:
            assert not self.is_held
            assert hold.fence > self.fence
            self.is_held, self.fence = True, hold.fence
            await self._pause(HOLD_SECONDS)
            self.is_held = False

    async def ring(self, turn):
        assert await self.first.object("/far/till", Till).call(Till.ring, 1) == turn

    async def queue(self, turn):
        queue = self.second.object("/far/queue", SharedQueue)
        ids = await asyncio.gather(*(queue.put(b"%d" % turn) for _ in range(BURST)))
        assert ids == [DELAYED + (turn - 1) * BURST + number + 1 for number in range(BURST)]
        jobs = await asyncio.gather(*(queue.take(lease_ms=DAY_MS) for _ in ids))
        assert sorted(job.receipt for job in jobs) == [(each, 1) for each in ids]
        await asyncio.gather(*(queue.ack(job.receipt) for job in jobs))

    async def call(self, turn):
        patron = self.second.actor("called", Patron, timeout_ms=PATIENCE_MS)
        assert await patron.add(1) == turn

    async def send(self, turn):
        await self.second.send(self.second.actor("mailed", Patron).mail, str(turn))

    async def merge(self, turn):
        self.visits.state.count.add()
        assert (await self.visits.settled()).count.so_far() == turn

    async def job(self, run):
        self.dues.append(run.due)
        self._count("job")

    async def repeat(self, name):
        while not self.stopped.done():
            await getattr(self, name)(self.counts[name] + 1)
            self._count(name)
            await self._pause(PAUSE_SECONDS)

    async def advance(self, names):
        before = self.counts.copy()
        while any(self.counts[name] < before[name] + 2 for name in names):
            self.progress.clear()
            await self.progress.wait()

    async def _pause(self, seconds):
        await asyncio.wait([self.stopped], timeout=seconds)

    def _count(self, name):
        self.counts[name] += 1
        self.progress.set()


async def main(servers):
    options = {"session_timeout_ms": PATIENCE_MS, "request_timeout_ms": PATIENCE_MS}
    # A killed node resets a busy connection. The client of 0.3.0 then gives up its holds unless
    # another node answers within this timeout, and a busy machine takes more than its 500 ms.
    options["hangup_timeout_ms"] = PATIENCE_MS // 2
    names = ("write", "transact", "lock", "ring", "queue", "call", "send", "merge")
    lines, loop = asyncio.StreamReader(), asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async with (
        quorate.connect(servers, **options) as first,
        quorate.connect(servers, **options) as second,
    ):
        await first.place("/far", group=2)
        for path in ("/near", "/left", "/far/right"):
            await first.create(path, b"0", make_parents=True)
        load = Load(first, second, first.merging("/far/visits", Visits))
        queue = first.object("/far/queue", SharedQueue)
        await asyncio.gather(*(queue.put(b"", delay_ms=DAY_MS) for _ in range(DELAYED)))
        await load.queue(1)
        load.counts["queue"] = 1
        print(BURST, flush=True)
        await lines.readline()
        async with (
            load.visits,
            quorate.worker(first, [Patron]) as worker,
            first.lock("/far/kept"),  # raises if it is ever lost
            first.job("/job", load.job, every_ms=300),
            second.job("/job", load.job, every_ms=300),
            asyncio.TaskGroup() as tasks,
        ):
            for name in names:
                tasks.create_task(load.repeat(name))
            while line := await lines.readline():
                if line == b"hand over\n":
                    await worker.close()
                await asyncio.wait_for(load.advance([*names, "job"]), PATIENCE_MS / 1000)
                print(quorate.__file__, flush=True)
            load.stopped.set_result(None)
    assert load.dues == sorted(set(load.dues))
    print(
        json.dumps(dict(load.counts) | {"delayed": DELAYED, "jobs": load.counts["queue"] * BURST})
    )


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
