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
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Final, TypeVar

from quorate.client import AclEntry, Client, NoAuth, NodeExists, NoNode, NotEmpty, Stat
from quorate.errors import UsageError

CONCURRENCY_MAX: Final = 128
"""Maximum number of znodes copied concurrently."""

STEP: Final = 400
"""Maximum increase of a sequence counter per transaction."""

_T = TypeVar("_T")

SYSTEM: Final = "/zookeeper"
_HIDDEN_HASH: Final = "x"
_PAIR_BYTES_MAX: Final = 128  # a create and a delete in a transaction, without their paths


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
        target_root: the chroot of ``target``, which counts towards the size of its requests.
        hash_lengths: for each length of hash in digest ACLs, the first path that has one.
        copied: paths that this object wrote, or found equal.
        tally: since the last ``compare`` began.
    """

    source: Client
    target: Client
    excluded: str = SYSTEM
    target_root: str = ""
    hash_lengths: dict[int, str] = field(default_factory=dict)
    copied: set[str] = field(default_factory=set)
    tally: Tally = field(default_factory=Tally)
    _counters: dict[str, int] = field(default_factory=dict)  # that may be behind at the target

    async def compare(self) -> Tally:
        """Synchronise the whole tree; return the counts of what was done.

        Raises:
            QuorateError: one of the services refused or is unreachable. Another call resumes.
        """
        self.tally = Tally()
        seen: set[str] = set()
        level = ["/"]
        while level:
            found = await _concurrently(level, self._copy)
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
        await _concurrently(counters, lambda path: self._raise_counter(path, counters[path]))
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
        self._check_hashes(path, entries)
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
        except UsageError as error:
            raise UsageError(f"{error}; raise request_max on the target's nodes") from None
        self.copied.add(path)
        if creates(stat):  # even without children now: an empty queue must not reuse its numbers
            self._counters[path] = creates(stat)
        return names

    def _check_hashes(self, path: str, entries: tuple[AclEntry, ...]) -> None:
        """Refuse an ACL with hidden hashes: its copy would lock its users out."""
        for hashed in (each.id.rpartition(":")[2] for each in entries if each.scheme == "digest"):
            if hashed == _HIDDEN_HASH:
                raise NoAuth(f"{path}: reading the hashes in its ACL needs admin permission", path)
            self.hash_lengths.setdefault(len(hashed), path)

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
        pair_bytes = _PAIR_BYTES_MAX + 2 * len((self.target_root + name).encode())
        while by > 0:
            step = min(by, STEP, max(1, self.target.request_bytes_max // pair_bytes))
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


async def _concurrently(paths: Iterable[str], call: Callable[[str], Awaitable[_T]]) -> list[_T]:
    """Process paths with bounded concurrency; return the results in order."""
    bound = asyncio.Semaphore(CONCURRENCY_MAX)

    async def one(path: str) -> _T:
        async with bound:
            return await call(path)

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(one(path)) for path in paths]
    return [task.result() for task in tasks]
