"""``Snapshot``: the client's reads, as of one instant."""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Self, TypeVar, cast, overload

from quorate.client.config.address import Duration, milliseconds
from quorate.client.core import cuts
from quorate.client.core.cuts import Cut
from quorate.client.core.requests import Kind, Request
from quorate.client.engine import Engine
from quorate.client.errors import (
    SnapshotLost,
    TimedOut,
    TimedOutBefore,
    Unreachable,
    Unsupported,
    where_of,
)
from quorate.client.recipes.objects import Handle
from quorate.client.transaction import discover_service
from quorate.client.values import Acl, Stat, State, Znode
from quorate.errors import OutcomeUnknown, QuorateError, UsageError
from quorate.objects import Shared

if TYPE_CHECKING:
    from quorate.client.client import Client

T = TypeVar("T")
S = TypeVar("S", bound=Shared)


class Snapshot:
    """All znodes as they were at one instant. Made by ``Client.snapshot``; use it in its block.

    It takes no lock, and as many tasks as you like may read from it. Each method is that of
    ``Client``, and may also raise ``SnapshotLost``.
    """

    def __init__(
        self,
        engine: Engine,
        client_on: "Callable[[Engine], Client]",
        max_age_ms: Duration,
        timeout_ms: Duration | None,
    ) -> None:
        engine.due(timeout_ms)  # refuses a wrong value now
        self._engine, self._timeout_ms = engine, timeout_ms
        self._max_age_ms = milliseconds("max_age_ms", max_age_ms, 0)
        self._view = _SnapshotEngine(engine)
        self._reader = client_on(cast("Engine", self._view))
        self._was_entered = False

    async def __aenter__(self) -> Self:
        if self._was_entered:
            raise UsageError("this snapshot was used before; call client.snapshot() again")
        self._was_entered = True
        self._view.cut = await take_cut(
            self._engine, self._max_age_ms, self._engine.due(self._timeout_ms)
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        self._view.cut = None

    async def get(self, path: str, *, timeout_ms: Duration | None = None) -> Znode:
        """Read a znode: ``.data``, ``.stat`` and ``.version``."""
        return await self._reader.get(path, timeout_ms=timeout_ms)

    async def exists(self, path: str, *, timeout_ms: Duration | None = None) -> Stat | None:
        """The Stat of a znode; None when there was none."""
        return await self._reader.exists(path, timeout_ms=timeout_ms)

    async def children(self, path: str, *, timeout_ms: Duration | None = None) -> list[str]:
        """The names of a znode's children, sorted."""
        return await self._reader.children(path, timeout_ms=timeout_ms)

    async def children_data(
        self, path: str, *, timeout_ms: Duration | None = None
    ) -> dict[str, Znode]:
        """A znode's children by name, sorted, each with its data and Stat."""
        return await self._reader.children_data(path, timeout_ms=timeout_ms)

    async def descendants(self, path: str, *, timeout_ms: Duration | None = None) -> list[str]:
        """The paths of a znode's descendants, parents before their children."""
        return await self._reader.descendants(path, timeout_ms=timeout_ms)

    async def count(self, path: str, *, timeout_ms: Duration | None = None) -> int:
        """How many znodes were below a znode."""
        return await self._reader.count(path, timeout_ms=timeout_ms)

    async def get_acl(self, path: str, *, timeout_ms: Duration | None = None) -> Acl:
        """Read a znode's access control list."""
        return await self._reader.get_acl(path, timeout_ms=timeout_ms)

    @overload
    def object(  # type: ignore[overload-overlap, unused-ignore]
        self, path: str, cls: type[S], *, timeout_ms: Duration | None = None
    ) -> S: ...
    @overload
    def object(
        self, path: str, cls: type[T], *, timeout_ms: Duration | None = None
    ) -> Handle[T]: ...
    def object(self, path: str, cls: type[Any], *, timeout_ms: Duration | None = None) -> Any:
        """A handle for the queries of a replicated object; its commands are refused."""
        return self._reader.object(path, cls, reads="local", timeout_ms=timeout_ms)


class _SnapshotEngine:
    """A proxy for an engine that makes each read see the snapshot's instant, and refuses writes.

    Attributes:
        cut: identifies that instant to the nodes; None outside the snapshot's ``with`` block.
    """

    def __init__(self, engine: Engine) -> None:
        self.cut: Cut | None = None
        self._engine = engine
        self._lost: SnapshotLost | None = None  # once set, reads fail without asking any node

    def __getattr__(self, name: str) -> Any:
        return getattr(self._engine, name)

    async def call(self, request: Request[T]) -> T:
        try:
            return await self._engine.call(self._in_view(request))
        except SnapshotLost as error:
            self._lost = self._lost or error
            raise

    async def call_all(self, requests: Iterable[Request[T]]) -> list[T | QuorateError]:
        answers = await self._engine.call_all([self._in_view(each) for each in requests])
        for answer in answers:
            if isinstance(answer, SnapshotLost):
                self._lost = self._lost or answer
        return answers

    def _in_view(self, request: Request[T]) -> Request[T]:
        cut = self.cut
        if cut is not None and request.kind is Kind.READ and self._lost is None:
            return cuts.in_view(cut, request)
        where = where_of(request.name, request.path)
        if cut is None:
            raise UsageError(
                f"{where}: a snapshot can be read only inside `async with client.snapshot()`"
            )
        if request.kind is not Kind.READ:
            raise UsageError(f"{where}: a snapshot answers queries, and runs no command")
        raise SnapshotLost(f"{where}: the snapshot was lost before ({self._lost})")


async def take_cut(engine: Engine, max_age_ms: int, due_ms: int | None) -> Cut:
    """Have the nodes fix one consistent instant (a cut) across all groups, for snapshot reads."""
    try:
        return await _take_cut(engine, max_age_ms, due_ms)
    except Unsupported:
        raise cuts.unsupported() from None
    except OutcomeUnknown as error:  # a cut is a write, but one that changes nothing
        kind = TimedOutBefore if isinstance(error, TimedOut) else Unreachable
        cause = engine.front.last_failure if kind is Unreachable else "no answer within timeout_ms"
        raise kind(f"{cuts.NAME}: {cause}") from None


async def _take_cut(engine: Engine, max_age_ms: int, due_ms: int | None) -> Cut:
    if engine.router is None and engine.core.state is not State.CONNECTED:
        await discover_service(engine, due_ms)
    if engine.core.is_foreign:  # ZooKeeper would close the connection
        raise cuts.unsupported()
    alone = cuts.SingleClusterCut(due_ms)
    while engine.core.layout is None and engine.router is None:
        if alone.cut is not None:
            return alone.cut
        if pause_ms := alone.learn(await engine.call(alone.request()), engine.now_ms()):
            await engine.sleep(pause_ms)
    return await engine.call(cuts.of_all_groups(max_age_ms, due_ms))
