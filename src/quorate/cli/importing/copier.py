"""One-way synchronisation of a live znode tree to a target.

``compare`` walks the whole tree and repairs every difference; ``refresh`` does so for one path
after a watch event. Both are idempotent: they read the source's current state and make the target
match it. The caller prints progress and decides when to stop.

Copied: data, access control lists, and sequence counters, so that sequential names continue. Not
copied: ephemeral znodes (their owners must recreate them), versions, times and ``/zookeeper``.

Invariants:
    * the copier deletes only znodes that it copied to the target
    * a comparison without differences has read every counter on both sides
    * a parent is written before its children, and deleted after them
    * an ACL is postponed only if it lets everybody read, and only on a znode that is new or open
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Final, TypeVar

from quorate.cli.importing.counters import raise_counter, read_counter
from quorate.cli.importing.wrapped import whole_counter
from quorate.client import (
    OPEN_ACL,
    AclEntry,
    Client,
    NoAuth,
    NodeExists,
    NoNode,
    NotEmpty,
    Permission,
)
from quorate.client.address import join
from quorate.client.errors import shown_path
from quorate.errors import UsageError

CONCURRENCY_MAX: Final = 128
"""Maximum number of znodes copied concurrently."""

_T = TypeVar("_T")

SYSTEM: Final = "/zookeeper"
_HIDDEN_HASH: Final = "x"


@dataclass(slots=True)
class Tally:
    """Counters of one comparison."""

    seen: int = 0
    created: int = 0
    changed: int = 0
    deleted: int = 0
    size_bytes: int = 0
    ephemeral: int = 0  # skipped
    counters_ahead: int = 0  # higher at the target
    counters_unknown: int = 0  # may have wrapped at the source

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
        postpones_acls: keep znodes with restricting ``world`` ACLs open until ``finish``; a target
            client without credentials could not write below them, or open them again.
        postponed: the ACLs that ``finish`` sets, by path.
        unknown_counter: a path that counts in ``tally.counters_unknown``.
        hash_lengths: for each length of hash in digest ACLs, the first path that has one.
        copied: paths that this object wrote, or found equal.
        tally: since the last ``compare`` began.
    """

    source: Client
    target: Client
    excluded: str = SYSTEM
    postpones_acls: bool = False
    postponed: dict[str, tuple[AclEntry, ...]] = field(default_factory=dict)
    unknown_counter: str = ""
    hash_lengths: dict[int, str] = field(default_factory=dict)
    copied: set[str] = field(default_factory=set)
    tally: Tally = field(default_factory=Tally)
    _parents: set[str] = field(default_factory=set)  # paths that have had children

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
                join(path, name)
                for path, names in zip(level, found, strict=True)
                for name in names or ()
                if join(path, name) != self.excluded
            ]
        for path in sorted(self.copied - seen, key=len, reverse=True):
            await self._delete(path)
        parents, self._parents = self._parents & seen, set()
        await _concurrently(sorted(parents), self._copy_counter)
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

    async def finish(self) -> None:
        """Set the postponed ACLs, after the last comparison."""

        async def restrict(path: str) -> None:
            await self.target.set_acl(path, self.postponed[path])
            del self.postponed[path]

        await _concurrently(list(self.postponed), restrict)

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
            if "request_max" not in str(error):
                raise
            raise UsageError(f"{error}; raise request_max on the target's nodes") from None
        self.copied.add(path)
        # Even without children now: an empty queue must not reuse its numbers.
        if stat.cversion or stat.num_children or stat.pzxid != stat.czxid:
            self._parents.add(path)
        return names

    def _check_hashes(self, path: str, entries: tuple[AclEntry, ...]) -> None:
        """Refuse an ACL with hidden hashes: its copy would lock its users out."""
        for hashed in (each.id.rpartition(":")[2] for each in entries if each.scheme == "digest"):
            if hashed == _HIDDEN_HASH:
                raise NoAuth(
                    f"{shown_path(path)}: reading the hashes in its ACL needs admin permission",
                    path,
                )
            self.hash_lengths.setdefault(len(hashed), path)

    async def _write(self, path: str, data: bytes, entries: tuple[AclEntry, ...]) -> None:
        """Create or change one znode at the target."""
        may_wait = self.postpones_acls and _restricts_only_writes(entries)
        if path not in self.copied and path != "/":
            try:
                await self.target.create(path, data, acl=OPEN_ACL if may_wait else entries)
            except NodeExists:
                pass
            except NoAuth:  # comes before NodeExists, if an earlier run has closed the parent
                if await self.target.exists(path) is None:
                    raise
            else:
                self.tally.created += 1
                if may_wait:
                    self.postponed[path] = entries
                return
        there = await self.target.get(path)
        if there.data != data:
            await self.target.set(path, data)
        acl = await self.target.get_acl(path)
        if may_wait and acl.entries == OPEN_ACL:
            self.postponed[path], entries = entries, acl.entries
        else:
            if acl.entries != entries:
                await self.target.set_acl(path, entries)
            self.postponed.pop(path, None)
        self.tally.changed += there.data != data or acl.entries != entries

    async def _delete(self, path: str) -> bool:
        """Delete a copied znode from the target; False if it has children."""
        try:
            await self.target.delete(path, missing_ok=True)
        except NotEmpty:
            return False
        self.copied.discard(path)
        self.postponed.pop(path, None)
        self.tally.deleted += 1
        return True

    async def _copy_counter(self, path: str) -> None:
        """Raise the target's sequence counter to the source's; a counter is never lowered."""
        try:
            names = await self.source.children(path)
            shown = await read_counter(self.source, path)
            wanted = whole_counter(shown, names)
            if wanted is None:
                self.tally.counters_unknown += 1
                self.unknown_counter, wanted = path, shown
            present = await read_counter(self.target, path)
            if present < wanted:
                await raise_counter(self.target, path, present, wanted)
        except NoNode:  # deleted meanwhile: the next comparison sees to it
            self.tally.changed += 1
        else:
            self.tally.changed += present < wanted
            self.tally.counters_ahead += present > wanted


def _restricts_only_writes(entries: tuple[AclEntry, ...]) -> bool:
    """Whether everybody has the same permissions: to read, but not all."""
    return (
        all(each.scheme == "world" for each in entries)
        and any(each.permissions & Permission.READ for each in entries)
        and all(each.permissions != Permission.ALL for each in entries)
    )


async def _concurrently(paths: Iterable[str], call: Callable[[str], Awaitable[_T]]) -> list[_T]:
    """Process paths with bounded concurrency; return the results in order."""
    bound = asyncio.Semaphore(CONCURRENCY_MAX)

    async def one(path: str) -> _T:
        async with bound:
            return await call(path)

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(one(path)) for path in paths]
    return [task.result() for task in tasks]
