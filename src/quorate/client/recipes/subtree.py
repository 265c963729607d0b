"""One pass of a recursive delete, which spares what other processes rely on unless it is forced."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from quorate.client.config.address import encode_path
from quorate.client.core import requests
from quorate.client.core.draft import conditional
from quorate.client.core.recipes import calls
from quorate.client.engine import Engine
from quorate.client.errors import NoNode, NotEmpty, shown_path
from quorate.client.placement import in_turns
from quorate.client.recipes.guarded import write_all
from quorate.client.values import Stat
from quorate.errors import QuorateError
from quorate.objects.wire import DESCRIBE, RESULT
from quorate.protocol.extensions import BROKEN
from quorate.protocol.recipe_layout import BREAKABLE, EXCLUSIVE, SHARED, queue

if TYPE_CHECKING:
    from quorate.client.client import Client

_EMPTY_STATE: Final = b"\x80"  # a msgpack map: every field has its default, so nothing is held
_PAUSE_MS: Final = 50


class Subtree:
    """The znodes at and below a path, for one call of ``delete``.

    Args:
        client: that deletes.
        engine: its engine.
        root: its chroot.
        path: the top, which the caller deletes.
        condition: a check that every write must pass.
        due_ms: the call's deadline.

    Attributes:
        waits_for_holders: the last pass has found a contender that the first one told to leave.
    """

    def __init__(
        self,
        client: "Client",
        engine: Engine,
        root: str,
        path: str,
        condition: requests.Request[None] | None,
        due_ms: int | None,
    ) -> None:
        self._client, self._engine, self._root, self._path = client, engine, root, path
        self._condition, self._due_ms = condition, due_ms
        self.waits_for_holders = False
        self._first: set[str] = set()  # of the first pass that found something in use

    async def clear(self, *, force: bool) -> list[Any]:
        """Delete the descendants, deepest first; return the outcome of each write.

        Raises:
            NotEmpty: without ``force``, the subtree is in use; this pass has deleted nothing.
        """
        try:
            left_ms = self._engine.left(self._due_ms)
            below = await self._client.descendants(self._path, timeout_ms=left_ms)
        except NoNode:
            self.waits_for_holders = False
            return []
        stats = await self._stats([self._path, *below])
        in_use = [each for each, stat in stats.items() if self._is_in_use(each, stat)]
        if in_use and not force:
            raise self._refusal(in_use[0], "part of a lock, or another session's ephemeral znode")
        self._first = first = self._first or set(in_use)
        self.waits_for_holders = any(stats[it].cversion == BROKEN for it in first & stats.keys())
        held = await self._held_objects(stats)
        if held and not force:
            raise self._refusal(next(iter(held)), "an object with holders")
        answers = await self._write([self._emptying(each, parts) for each, parts in held.items()])
        asked: list[requests.Request[Any]] = [self._delete(each) for each in reversed(below)]
        if self._condition is not None:  # the znode may have been recreated before the listing
            asked = [conditional(each, self._condition) for each in asked]
        for turn in in_turns(self._engine.router, [self._wire(each) for each in reversed(below)]):
            answers += await self._write(asked[turn])
        if any(map(_is_of_a_lock, in_use)):  # contenders leave by themselves
            await self._engine.sleep(_PAUSE_MS)
        return answers

    def _is_in_use(self, path: str, stat: Stat) -> bool:
        known = [0, *(core.session.id for core in self._engine.cores)]
        return stat.ephemeral_owner not in known or _is_of_a_lock(path)

    def _refusal(self, path: str, what: str) -> NotEmpty:
        return NotEmpty(
            f"delete {shown_path(self._path)}: it is in use, since {shown_path(path)} is {what}. "
            "Stop the processes that use it, or pass force=True (--force in the shell)",
            path,
        )

    async def _stats(self, paths: list[str]) -> dict[str, Stat]:
        answers = await self._read([requests.exists(self._wire(each), each) for each in paths])
        for answer in answers:
            if isinstance(answer, QuorateError) and not isinstance(answer, NoNode):
                raise answer
        return {path: it for path, it in zip(paths, answers, strict=True) if isinstance(it, Stat)}

    async def _held_objects(self, stats: dict[str, Stat]) -> dict[str, list[requests.Request[Any]]]:
        """The objects that the nodes would not delete, each with the deletes of all its znodes."""
        if self._engine.core.is_foreign:
            return {}
        paths = [each for each, stat in stats.items() if stat.data_length]
        answers = await self._read([calls.query(self._wire(it), it, b"", DESCRIBE) for it in paths])
        deletes: dict[str, list[requests.Request[Any]]] = {
            path: [self._delete(path)]
            for path, answer in zip(paths, answers, strict=True)
            if isinstance(answer, bytes) and answer[:1] == RESULT
        }
        for path in stats:
            if (parent := path.rpartition("/")[0]) in deletes:
                deletes[parent].insert(0, self._delete(path))
        # The check of the deleted object fails, so these transactions change nothing.
        trials = [
            requests.Multi([*parts, requests.check(self._wire(path), path, None)])
            for path, parts in deletes.items()
        ]
        found = zip(deletes.items(), await self._read(trials), strict=True)
        return {path: parts for (path, parts), answer in found if isinstance(answer, NotEmpty)}

    def _emptying(self, path: str, deletes: list[requests.Request[Any]]) -> requests.Multi:
        """One transaction, since an emptied object would admit its waiters."""
        checks = [] if self._condition is None else [self._condition]
        empty = requests.set_data(self._wire(path), path, _EMPTY_STATE, None)
        return requests.Multi([*checks, empty, *deletes])

    def _wire(self, path: str) -> bytes:
        return encode_path(path, self._root)

    def _delete(self, path: str) -> requests.Request[None]:
        return requests.delete(self._wire(path), path, None)

    async def _read(self, asked: Sequence[requests.Request[Any]]) -> list[Any]:
        for request in asked:
            request.due_ms = self._due_ms
        return await self._engine.call_all(list(asked)) if asked else []

    async def _write(self, asked: Sequence[requests.Request[Any]]) -> list[Any]:
        for request in asked:
            request.due_ms = self._due_ms
        return await write_all(self._engine, asked) if asked else []


def _is_of_a_lock(path: str) -> bool:
    """Whether this is the znode of a contender, or the marker of a lock's delay."""
    name = path.rpartition("/")[2]
    return name.startswith(BREAKABLE) and bool(queue([name], EXCLUSIVE, SHARED))
