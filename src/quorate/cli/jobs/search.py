"""Finds periodic jobs through the client port.

The search opens small directories first, so that one large directory hides nothing beside it.
"""

import asyncio
import time
from heapq import heappop, heappush
from typing import Any, Final

from quorate.client import Client, NoAuth, NoNode
from quorate.client.config.address import join
from quorate.protocol import job_record, job_status
from quorate.protocol.recipe_layout import EXCLUSIVE, queue

_AT_ONCE: Final = 200
_READS_MAX: Final = 3

Job = dict[str, Any]
"""As ``job_status.describe`` returns it."""


class Search:
    """One search, which looks at ``znodes_max`` znodes at most.

    Attributes:
        denied: paths that may not be read.
        is_truncated: some directories were too many or too large.
    """

    def __init__(self, client: Client, znodes_max: int) -> None:
        self.jobs: list[Job] = []
        self.denied: list[str] = []
        self.is_truncated = False
        self._client, self._budget = client, znodes_max
        self._waiting: list[tuple[int, str]] = []  # a heap, by the number of children

    async def run(self, path: str) -> None:
        """Open the client, search at and below ``path``, and close the client."""
        async with self._client:
            await self._client.sync()
            await self._look_at([path])
            while self._waiting and self._waiting[0][0] <= self._budget:
                listings = await asyncio.gather(*map(self._open, self._next_directories()))
                await self._look_at([child for listing in listings for child in listing])
        self.is_truncated = bool(self._waiting)
        self.jobs.sort(key=lambda job: job["path"])
        self.denied.sort()

    def _next_directories(self) -> list[str]:
        """The smallest ones. A larger one waits for what lies below these."""
        size_max, paths = max(self._waiting[0][0], 10), list[str]()
        while self._waiting and self._waiting[0][0] <= min(size_max, self._budget):
            size, path = heappop(self._waiting)
            self._budget -= size
            paths.append(path)
            if len(paths) == _AT_ONCE:
                break
        return paths

    async def _look_at(self, paths: list[str]) -> None:
        for first in range(0, len(paths), _AT_ONCE):
            await asyncio.gather(*map(self._measure, paths[first : first + _AT_ONCE]))

    async def _measure(self, path: str) -> None:
        try:
            stat = await self._client.exists(path)
        except NoAuth:
            self.denied.append(path)
        else:
            if stat is not None and stat.num_children:
                heappush(self._waiting, (stat.num_children, path))

    async def _open(self, path: str) -> list[str]:
        """Read the job at this path, if there is one; return the children to look at."""
        try:
            names = await self._client.children(path)
            if job_record.NAME in names:
                self.jobs.append(await read_job(self._client, path))
                own = {job_record.NAME, *(place.name for place in queue(names, EXCLUSIVE))}
                names = [name for name in names if name not in own]
        except NoNode:
            return []
        except NoAuth:
            self.denied.append(path)
            return []
        return [join(path, name) for name in names]


async def read_job(client: Client, path: str) -> Job:
    """Describe one job. The reads are not atomic: a run that ends between them looks dead."""
    for _ in range(_READS_MAX):
        data: bytes | None
        orders: list[str] = []
        try:
            data, stat = await client.get(at := join(path, job_record.NAME))
            if stat.num_children:
                orders = [join(job_record.NAME, name) for name in await client.children(at)]
        except NoAuth:
            data = None
        places = queue(await client.children(path), EXCLUSIVE)
        fences = await asyncio.gather(*(_fence(client, join(path, each.name)) for each in places))
        live = [fence for fence in fences if fence is not None]
        job = job_status.describe(path, data, live, time.time_ns() // 1_000_000, orders)
        if job["state"] != job_status.DIED:
            break
    return job


async def _fence(client: Client, path: str) -> int | None:
    """The fence of a live contender, which is 0 if it may not be read."""
    try:
        stat = await client.exists(path)
    except NoAuth:
        return 0
    return stat.fence if stat is not None and stat.is_ephemeral else None
