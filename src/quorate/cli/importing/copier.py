"""One-way synchronisation of a live znode tree to a target.

``compare`` walks the whole tree and repairs every difference; ``refresh`` does so for one path
after a watch event. Both are idempotent: they read the source's current state and make the target
match it. The caller prints progress and decides when to stop.

Copied: data, access control lists, and sequence counters, so that sequential names continue. Not
copied: ephemeral znodes (their owners must recreate them), versions, times and ``/zookeeper``.

Invariants:
    * the copier deletes only znodes that it copied to the target
    * a parent is written before its children, and deleted after them
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

from quorate.client import AclEntry, Client, NodeExists, NoNode, NotEmpty, Stat

CONCURRENCY_MAX: Final = 128
"""Maximum number of znodes copied concurrently."""

STEP: Final = 400
"""Maximum increase of a sequence counter per transaction."""

SYSTEM: Final = "/zookeeper"
_NUMBERED: Final = re.compile(r"\d{10}\Z")


@dataclass(slots=True)
class Tally:
    """Counters of one comparison."""

    seen: int = 0
    created: int = 0
    changed: int = 0
    deleted: int = 0
    size_bytes: int = 0
    ephemeral: int = 0  # skipped

    @property
    def differences(self) -> int:
        """How often the target had to be changed."""
        return self.created + self.changed + self.deleted


@dataclass(slots=True)
class Copier:
    """Copies from a source to a target; both are connected.

    Attributes:
        source: what is copied.
        target: where to.
        excluded: a path that is not copied, with all below it.
        copied: paths that this object wrote, or found equal.
        tally: since the last ``compare`` began.
    """

    source: Client
    target: Client
    excluded: str = SYSTEM
    copied: set[str] = field(default_factory=set)
    tally: Tally = field(default_factory=Tally)
    _counters: dict[str, int] = field(default_factory=dict)  # of parents of numbered children

    async def compare(self) -> Tally:
        """Synchronise the whole tree; return the counts of what was done.

        Raises:
            QuorateError: one of the services refused or is unreachable. Another call resumes.
        """
        self.tally = Tally()
        seen: set[str] = set()
        level = ["/"]
        while level:
            found = await _copy_concurrently(level, self._copy)
            seen.update(path for path, names in zip(level, found, strict=True) if names is not None)
            level = [
                _join(path, name)
                for path, names in zip(level, found, strict=True)
                for name in names or ()
                if _join(path, name) != self.excluded
            ]
        for path in sorted(self.copied - seen, key=len, reverse=True):
            await self._delete(path)
        counters, self._counters = self._counters, {}
        for path, number in counters.items():
            await self._raise_counter(path, number)
        return self.tally

    async def refresh(self, path: str) -> None:
        """Synchronise one path after a watch event on the source."""
        if self.excluded and f"{path}/".startswith(f"{self.excluded}/"):
            return
        if await self._copy(path) is not None or path not in self.copied:
            return
        if not await self._delete(path):  # a deleted subtree; its other events are still to come
            below = [each for each in self.copied if each.startswith(f"{path}/")]
            for each in (*sorted(below, key=len, reverse=True), path):
                await self._delete(each)

    # ---- one znode -----------------------------------------------------------------------------

    async def _copy(self, path: str) -> list[str] | None:
        """Make one znode equal; returns its children's names, None when there is none to copy."""
        try:
            data, stat = await self.source.get(path)
            if stat.is_ephemeral:
                self.tally.ephemeral += 1
                return None
            entries = (await self.source.get_acl(path)).entries
            names = await self.source.children(path)
        except NoNode:
            return None
        self.tally.seen += 1
        self.tally.size_bytes += len(data)
        try:
            await self._write(path, data, entries)
        except NoNode:  # the parent is not copied yet, or was deleted at the target
            if path == "/":
                raise
            self.copied.discard(path)
            parent = path[: path.rfind("/")] or "/"
            if await self._copy(parent) is None:
                return None
            await self._write(path, data, entries)
        self.copied.add(path)
        if any(_NUMBERED.search(name) for name in names):
            self._counters[path] = creates(stat)
        return names

    async def _write(self, path: str, data: bytes, entries: tuple[AclEntry, ...]) -> None:
        """Create or change one znode at the target."""
        if path not in self.copied and path != "/":
            try:
                await self.target.create(path, data, acl=entries)
            except NodeExists:
                pass
            else:
                self.tally.created += 1
                return
        there = await self.target.get(path)
        if there.data != data:
            await self.target.set(path, data)
        acl = await self.target.get_acl(path)
        if acl.entries != entries:
            await self.target.set_acl(path, entries)
        self.tally.changed += there.data != data or acl.entries != entries

    async def _delete(self, path: str) -> bool:
        """Delete a copied znode from the target; False if it has children."""
        try:
            await self.target.delete(path, missing_ok=True)
        except NotEmpty:
            return False
        self.copied.discard(path)
        self.tally.deleted += 1
        return True

    async def _raise_counter(self, path: str, number: int) -> None:
        """Advance the target's sequence counter of ``path`` to the source's value.

        A counter only rises when a child is created, so a child is created and deleted repeatedly.
        """
        stat = await self.target.exists(path)
        by = number - creates(stat) if stat is not None else 0
        self.tally.changed += by > 0
        name = _join(path, "quorate-import")
        while by > 0:
            step = min(by, STEP)
            async with self.target.transaction() as transaction:
                for _ in range(step):
                    transaction.create(name)
                    transaction.delete(name)
            by -= step


def creates(stat: Stat) -> int:
    """How many children were ever created below a znode: the number of its next sequential one.

    ``cversion`` counts both creations and deletions.
    """
    return (stat.cversion + stat.num_children) // 2


def _join(path: str, name: str) -> str:
    return f"{path.rstrip('/')}/{name}"


async def _copy_concurrently(
    paths: Iterable[str], copy: Callable[[str], Awaitable[list[str] | None]]
) -> list[list[str] | None]:
    """Copy paths with bounded concurrency; return the results in order."""
    bound = asyncio.Semaphore(CONCURRENCY_MAX)

    async def one(path: str) -> list[str] | None:
        async with bound:
            return await copy(path)

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(one(path)) for path in paths]
    return [task.result() for task in tasks]
