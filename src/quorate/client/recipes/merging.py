"""This process's replica of a merging value (docs/merging.md). ``core/merging/`` decides."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Final, Generic, Self, TypeVar

from quorate.client import replica_host
from quorate.client.clock import due, left, now_ms
from quorate.client.core.merging.replica import ReplicaCore
from quorate.client.core.participant import Stage
from quorate.client.engine import Engine
from quorate.client.errors import (
    ClientClosed,
    NoNode,
    TimedOut,
    TimedOutBefore,
    Unreachable,
    as_unknown,
    error_of,
)
from quorate.client.recipes.follow import get_or_none
from quorate.client.values import AclEntry, State
from quorate.errors import RemoteProtocolError, UsageError
from quorate.merging.classes import shapes_of
from quorate.merging.state import copy_of
from quorate.protocol import merging_rows as rows
from quorate.protocol.merging import SEAL, Delta
from quorate.protocol.zookeeper import ErrorCode

if TYPE_CHECKING:
    from quorate.client.client import Client

T = TypeVar("T")

ANSWER_MS: Final = 2_000
"""How long opening waits for the service. The replica goes on without its answer."""

SEAL_POLL_MS: Final = 100


class Replica(Generic[T]):
    """Made by ``Client.merging``.

    One that is used without being opened is the client's: it begins at its first use in each
    process, serves all such handles of its path and class, and ends with the client.
    """

    def __init__(
        self,
        client: Client,
        engine: Engine,
        shared: dict[object, ReplicaCore],
        path: str,
        cls: type[T],
        *,
        every_ms: int,
        root: str,
        acl: Sequence[AclEntry],
    ) -> None:
        shapes_of(cls)
        self.path, self._cls = path, cls
        self._client, self._engine, self._shared = client, engine, shared
        self._new_core = partial(replica_host.new_replica, cls, path, every_ms, root, acl)
        self._opened: ReplicaCore | None = None
        self._state: T | None = None
        replica_host.IN_PROCESS.add(self)

    @property
    def state(self) -> T:
        """What this replica knows. Update it and ask it from any thread; neither costs I/O."""
        if self._state is None:
            self._state = self._core().ledger.state.value
        return self._state

    def _core(self) -> ReplicaCore:
        name = (os.getpid(), self.path, self._cls)
        core = self._opened or self._shared.get(name)
        core = core or self._shared.setdefault(name, self._new_core())
        if not hasattr(core, "core"):
            self._engine.share(core)
        return core

    def disown(self) -> None:
        """Let go of the parent's replica; a fork calls this in the child."""
        self._opened = self._state = None

    async def open(self) -> Self:
        """Begin a replica of its own. ``async with`` does this, and closes at the end.

        During an outage it returns after 2 s, with a state that knows only its own updates.

        Raises:
            InvalidClass: a field is stored as another lattice.
            NoAuth: the client lacks a right on the path.
            UsageError: the znode has other data.
        """
        if self._opened is not None and not self._opened.wants_out:
            raise UsageError("this replica is open already; call merging() for another one")
        core = self._new_core()
        self._engine.share(core)
        try:
            await self._engine.until(core, partial(_has_begun, core), due(ANSWER_MS))
            _require_admitted(core)
        except BaseException:
            self._engine.abandon(core)
            raise
        self._opened, self._state = core, None
        return self

    async def close(self, *, timeout_ms: float | None = None) -> None:
        """Refuse further updates and flush; raises as ``flush`` does. The client's only flushes."""
        if (core := self._opened) is not None:
            self._engine.abandon(core)
        await self.flush(timeout_ms=timeout_ms)
        if core is not None and core.core.state is State.CONNECTED:
            await self._engine.until(core, lambda: core.stage is Stage.OUT, due(ANSWER_MS))

    async def __aenter__(self) -> Self:
        return await self.open()

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def when(
        self, threshold: Callable[[T], bool], *, timeout_ms: float | None = None
    ) -> None:
        """Wait until the threshold is true of ``state``. It needs no quorum.

        Raises:
            Sealed: it is false of the final state.
            ClientClosed: the replica was closed first.
        """
        core, due_ms = self._core(), due(timeout_ms)
        while True:
            revision, is_over = core.ledger.revision, core.is_over
            if threshold(core.ledger.state.value):
                return
            if is_over:
                raise copy(core.ledger.state.store.refusal) or ClientClosed("the replica is closed")
            if due_ms is not None and now_ms() >= due_ms:
                raise TimedOutBefore(f"{self.path}: the threshold was not reached in timeout_ms")
            await self._engine.until(core, partial(_has_news, core, revision), due_ms)

    async def flush(self, *, timeout_ms: float | None = None) -> None:
        """Wait until all updates of this replica are durable; by default for a request's timeout.

        Raises:
            TimedOut, NoAuth, QuotaExceeded: some are not yet; an open replica goes on sending them.
            Sealed, Full, Refused, OutcomeUnknown: some never will be; see ``take_unsaved``.
        """
        if (core := self._begun()) is not None:
            await self._send(core, timeout_ms)
            if (loss := core.loss()) is not None:
                raise loss

    def _begun(self) -> ReplicaCore | None:
        return self._opened or self._shared.get((os.getpid(), self.path, self._cls))

    async def _send(self, core: ReplicaCore, timeout_ms: float | None) -> None:
        default_ms = self._engine.core.settings.request_timeout_ms
        due_ms = due(default_ms if timeout_ms is None else timeout_ms)
        if not core.is_over:
            with suppress(ClientClosed):  # which has ended the replica
                await self._engine.with_driver(partial(replica_host.flush, core, due_ms))

    def take_unsaved(self) -> T:
        """Take the updates that the value will never have; ``flush`` succeeds again."""
        ledger = (self._begun() or self._new_core()).ledger
        with ledger.state.store.lock:
            unsaved, ledger.unsaved, ledger.is_in_doubt = ledger.unsaved, {}, False
        return copy_of(self._cls, os.urandom(8).hex(), unsaved)  # no merge mistakes it for the path

    async def settled(self, *, timeout_ms: float | None = None) -> T:
        """Flush, and return a copy with all that any replica had flushed before this call.

        It begins no replica, and needs only the permission to read.
        """
        due_ms = due(timeout_ms)
        await self.flush(timeout_ms=timeout_ms)
        await self._client.sync(self.path, timeout_ms=left(due_ms))
        return copy_of(self._cls, self.path, await self._read(due_ms))

    async def seal(self, *, timeout_ms: float | None = None) -> T:
        """End the value for good, and return its final state, which is the same for every caller.

        It waits until each open replica has flushed, or its session has ended.

        Raises:
            OutcomeUnknown: updates may be refused already; call it again to finish.
        """
        core, due_ms = self._core(), due(timeout_ms)
        try:
            await self._engine.until(core, partial(_has_begun, core), due_ms)
            _require_admitted(core)
            while True:
                request = core.exchange(SEAL, Delta())
                request.due_ms = due_ms
                if await self._engine.call(request):
                    stored = await self._read(due_ms)
                    if rows.SEALED not in stored:
                        raise NoNode(f"{self.path} was sealed, and deleted since", self.path)
                    return copy_of(self._cls, self.path, stored)
                await self._send(core, left(due_ms))
                await self._engine.sleep(SEAL_POLL_MS)
        except (TimedOut, Unreachable, ClientClosed) as error:
            reason = f"the seal may wait for replicas, which are the children of {self.path}"
            raise as_unknown(error, f"{reason}; call seal() again") from error

    async def _read(self, due_ms: int | None) -> rows.Rows:
        znode = await get_or_none(self._client, self.path, left(due_ms))
        try:
            return {} if znode is None else rows.parse(znode.data.removeprefix(rows.HEAD))
        except RemoteProtocolError:
            raise error_of(ErrorCode.NOT_MERGING, "merging", self.path) from None


def _has_begun(core: ReplicaCore) -> bool:
    return core.was_granted or core.is_over or core.refusal is not None


def _require_admitted(core: ReplicaCore) -> None:
    if (error := core.error or core.refusal) is not None and not core.was_granted:
        raise copy(error)


def _has_news(core: ReplicaCore, revision: int) -> bool:
    return core.ledger.revision != revision or core.is_over
