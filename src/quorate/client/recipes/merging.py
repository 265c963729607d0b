"""The API of a merging value's local replica; ``core/merging/`` has the logic.

See docs/guides/merging.md.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from copy import copy
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final, Self, TypeAlias, cast

from quorate.client import replica_host
from quorate.client.config.address import Duration
from quorate.client.core.merging.replica import ReplicaCore
from quorate.client.core.merging.replica_data import BATCH_ROWS
from quorate.client.core.recipes.participant import Stage
from quorate.client.driver import abandoning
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
from quorate.client.hooks.statements import Statement, entering, watched_exit
from quorate.client.recipes.blocks import is_leaving
from quorate.client.recipes.follow import get_or_none
from quorate.client.values import AclEntry
from quorate.client.values import State as Connection
from quorate.errors import RemoteProtocolError, UsageError
from quorate.merging.classes import shapes_of
from quorate.merging.state import State, copy_of
from quorate.merging.store import THREAD, Incomplete
from quorate.protocol import merging_rows as rows
from quorate.protocol.merging import CHECKS_LOSSES, SEAL, Delta, rows_of_children
from quorate.protocol.zookeeper import ErrorCode

if TYPE_CHECKING:
    from quorate.client.client import Client

Name: TypeAlias = tuple[int, int, str, type]
"""The key of a replica that unopened handles share: pid, engine epoch, path and class."""

ANSWER_MS: Final = 2_000
"""How long opening a replica waits for the stored state before it returns without that state."""

SEAL_POLL_MS: Final = 100

LATE_MS: Final = 1_000
"""How long a seal waits for a replica without a znode to say that it has lost nothing."""

ENDED_MAX: Final = 4
"""How many ended (such as sealed) replicas a client keeps, so that it need not read them again."""


class Replica[T]:
    """A handle on a local copy of a merging value (a CRDT). Made by ``Client.merging``.

    An opened handle has its own replica. Unopened handles with the same path and class share one,
    which starts at its first use in each process and ends with the client at the latest.
    """

    def __init__(
        self,
        client: "Client",
        engine: Engine,
        shared: dict[Name, ReplicaCore],
        ended: dict[Name, ReplicaCore],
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
        self._ended = ended  # those of ``shared`` that are over
        self._new_core = partial(replica_host.new_replica, engine, cls, path, every_ms, root, acl)
        self._opened: ReplicaCore | None = None
        self._has_shared = False  # it was used without being opened
        self._state: T | None = None

    @property
    def state(self) -> T:
        """The local copy of the value. Any thread may read and update it, without I/O."""
        if self._state is not None:
            return self._state
        core = self._existing_core()
        if core and core.has_waited and not (core.wants_out or self._hands_on_its_loss(core)):
            self._has_shared = True
            return cast("T", core.data.state.value)
        advice = f"the replica of {self.path} has not begun; open it, or get its state from ready()"
        return self._engine.if_blocking(self.ready, advice)

    async def ready(self) -> T:
        """Return ``state``; for an unopened handle, first start the shared replica if necessary."""
        return cast("T", (await self._core()).data.state.value)

    @property
    def _name(self) -> Name:
        return os.getpid(), self._engine.epoch, self.path, self._cls

    def _existing_core(self) -> ReplicaCore | None:
        return self._opened or self._shared.get(self._name)

    def _hands_on_its_loss(self, core: ReplicaCore) -> bool:
        """Whether a new replica follows this one, and reports what an earlier opening has lost."""
        engine, is_closed = self._engine, core.has_earlier_loss and core.wants_out
        is_earlier = core.generation != engine.generation or is_closed
        return is_earlier and core.epoch == engine.epoch and core.is_over

    async def _core(self, due_ms: int | None = None) -> ReplicaCore:
        if (core := self._existing_core()) is not None and (core.wants_out or not core.was_granted):
            self._forget_if_ended(self._name, core)
        core = self._existing_core()
        if core is None or (core is not self._opened and self._hands_on_its_loss(core)):
            for name, each in list(self._ended.copy().items())[:-ENDED_MAX]:
                self._forget_if_ended(name, each)
            core = self._share_new(core)
        self._has_shared |= core is not self._opened
        if not core.has_waited:
            await self._begin(core, due_ms)
        return core

    def _share_new(self, earlier: ReplicaCore | None) -> ReplicaCore:
        """Make the shared replica, unless another thread is faster."""
        name, core = self._name, self._new_core()
        core.observers.append(partial(_note_end, self._shared, self._ended, name, core))
        if earlier is not None:
            with THREAD.flag, earlier.data.state.store.lock:
                if self._shared.get(name) is earlier:
                    self._ended.pop(name, None)
                    core.take_over_loss(earlier)
                    self._shared[name] = core
        return self._shared.setdefault(name, core)

    def _forget_if_ended(self, name: Name, core: ReplicaCore) -> None:
        """Drop a shared replica that has ended, unless ``flush`` must still report lost updates."""
        if core.is_over and core.loss() is None and name[0] == os.getpid():
            self._forget(name, core)

    def _forget(self, name: Name, core: ReplicaCore) -> None:
        with THREAD.flag, core.data.state.store.lock:  # another thread may replace it
            for table in (self._ended, self._shared):
                if table.get(name) is core:
                    del table[name]

    async def _begin(self, core: ReplicaCore, due_ms: int | None = None) -> None:
        """Start a replica and wait briefly for the stored state, which may be sealed or full."""
        self._client._begun_replicas.add(core)  # noqa: SLF001
        self._engine.share(core)
        limit_ms = self._engine.now_ms() + ANSWER_MS
        await self._engine.until(core, partial(_has_begun, core), min(limit_ms, due_ms or limit_ms))
        if core.data.joined:  # a large value takes longer
            await self._engine.until(core, partial(_has_caught_up, core), due_ms)
        if (error := core.error or core.refusal) is not None and not core.was_granted:
            raise copy(error)
        core.has_waited |= core.was_granted or self._engine.now_ms() >= limit_ms or due_ms is None

    def disown(self) -> None:
        """In a forked child, drop the replica inherited from the parent. Called automatically."""
        self._opened = self._state = None

    async def open(self) -> Self:
        """Start a replica for this handle. ``async with`` does this, and closes at the end.

        During an outage it returns after 2 s, with a state that knows only its own updates.

        Raises:
            InvalidClass: a field is stored as another lattice.
            NoAuth: the client lacks a right on the path.
            UsageError: the znode has other data.
        """
        return await self._open(Statement())

    async def _open(self, statement: Statement) -> Self:
        if self._opened is not None and not await is_leaving(self._engine, self._opened):
            raise UsageError("this replica is open already; call merging() for another one")
        core = self._new_core()
        statement.on_end(self._engine.posting(abandoning(core)))
        try:
            await self._begin(core)
        except BaseException:
            if hasattr(core, "core"):
                self._engine.abandon(core)
            raise
        replica_host.IN_PROCESS.add(self)
        earlier = self._opened
        if earlier is not None and (
            self._hands_on_its_loss(earlier)
            or (earlier.has_earlier_loss and earlier.epoch == core.epoch)  # not over in an outage
        ):
            with THREAD.flag, earlier.data.state.store.lock:
                core.take_over_loss(earlier)
                self._opened = core
        self._opened, self._state = core, core.data.state.value
        return self

    async def close(self, *, timeout_ms: Duration | None = None) -> None:
        """Refuse further updates and flush; raises as ``flush`` does."""
        if (core := self._existing_core()) is not None:
            self._engine.abandon(core)
            await self._flush(core, timeout_ms)
            self._forget(self._name, core)  # in an outage, it cannot leave yet
            if core.core.state is Connection.CONNECTED:
                await self._engine.until(
                    core, lambda: core.stage is Stage.OUT, self._engine.due(ANSWER_MS)
                )

    async def __aenter__(self) -> Self:
        return await self._open(entering(self))

    @watched_exit
    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def when(
        self, threshold: Callable[[T], bool], *, timeout_ms: Duration | None = None
    ) -> None:
        """Wait until ``threshold(state)`` is true of the local copy. This needs no quorum.

        Raises:
            Sealed: the value is final, and the threshold is false.
            ClientClosed: the replica was closed first.
        """
        due_ms = self._engine.due(timeout_ms)
        core = await self._core(due_ms)
        while True:
            revision, is_over = core.data.revision, core.is_over
            if threshold(core.data.state.value):
                return
            if is_over:
                raise copy(core.data.state.store.refusal) or ClientClosed("the replica is closed")
            if due_ms is not None and self._engine.now_ms() >= due_ms:
                raise TimedOutBefore(f"{self.path}: the threshold was not reached in timeout_ms")
            await self._engine.until(core, partial(_has_changed, core, revision), due_ms)

    async def flush(self, *, timeout_ms: Duration | None = None) -> None:
        """Wait until all updates of this replica are durable; by default for a request's timeout.

        Raises:
            TimedOut, NoAuth, QuotaExceeded: some updates are not durable yet; the replica retries.
            Sealed, Full, Refused, OutcomeUnknown: some updates may be lost; see ``take_unsaved``.
        """
        if (core := self._existing_core()) is not None:
            await self._flush(core, timeout_ms)

    async def _flush(self, core: ReplicaCore, timeout_ms: Duration | None) -> None:
        await self._send(core, timeout_ms)
        with THREAD.flag, core.data.state.store.lock:  # another thread may hand the loss on
            loss, latest = core.loss(), self._existing_core()
        if loss is None and latest is not None and self._hands_on_its_loss(core):
            loss = latest.loss()
        if loss is None:
            with self._former_share() as shared:
                loss = shared.loss() if shared else None
        if loss is not None:
            core.data.is_loss_told = True
            raise loss

    @contextmanager
    def _former_share(self) -> Iterator[ReplicaCore | None]:
        """Lock the shared replica if this handle used it before it was opened.

        Its loss stays there, since other handles may have made those updates.
        """
        while self._opened and self._has_shared and (core := self._shared.get(self._name)):
            with THREAD.flag, core.data.state.store.lock:
                if self._shared.get(self._name) is core:
                    yield core
                    return
        yield None

    async def _send(self, core: ReplicaCore, timeout_ms: Duration | None) -> None:
        default_ms = self._engine.core.settings.request_timeout_ms
        due_ms = self._engine.due(default_ms if timeout_ms is None else timeout_ms)
        if not core.is_over:
            with suppress(ClientClosed):  # which has ended the replica
                await self._engine.with_driver(partial(replica_host.flush, core, due_ms))

    def take_unsaved(self) -> T:
        """Remove and return the updates that could not be saved, so ``flush`` stops raising."""
        core = self._existing_core() or self._new_core()
        with self._former_share() as shared:
            if shared is not None and shared is not core:
                core.take_over_loss(shared)
        data = core.data
        with THREAD.flag, data.state.store.lock:
            unsaved, data.unsaved, data.is_in_doubt = data.unsaved, {}, False
        name = self._engine.random.randbytes(8).hex()  # so it merges as another value
        return copy_of(self._cls, name, unsaved)

    async def settled(
        self, *, accept_losses: bool = False, timeout_ms: Duration | None = None
    ) -> T:
        """Flush; return a copy of the value with every update flushed anywhere before this call.

        It begins no replica, and needs only the permission to read.

        Raises:
            Incomplete: a replica has lost updates, or has not closed and has no session.
                With ``accept_losses``, it returns the value all the same.
        """
        due_ms = self._engine.due(timeout_ms)
        await self.flush(timeout_ms=timeout_ms)
        await self._client.sync(self.path, timeout_ms=self._engine.left(due_ms))
        stored, core = await self._read(due_ms), self._existing_core()
        if accept_losses:
            return await self._copy_of(stored)
        has_lost = core is not None and core.data.has_lost and not core.is_over
        return await self._complete(stored, await self._absent(stored, due_ms), has_lost=has_lost)

    async def _absent(self, stored: rows.Rows, due_ms: int | None) -> set[bytes]:
        """The replicas in ``stored`` that have neither a znode nor left meanwhile."""
        absent = _replicas_in(stored)
        if absent:
            with suppress(NoNode):
                names = await self._client.children(self.path, timeout_ms=self._engine.left(due_ms))
                absent -= rows_of_children(name.encode() for name in names).keys()
        return absent and absent & _replicas_in(await self._read(due_ms))

    async def _complete(self, stored: rows.Rows, absent: set[bytes], *, has_lost: bool) -> T:
        """Return the value, unless it may lack updates."""
        state = await self._copy_of(stored)
        if why := _why_incomplete(stored, absent, has_lost=has_lost):
            raise Incomplete(
                f"{self.path} may lack updates: {why}; the error's `state` has all that was "
                "saved, and accept_losses=True returns it",
                self.path,
                state,
            )
        return state

    async def seal(self, *, accept_losses: bool = False, timeout_ms: Duration | None = None) -> T:
        """Make the value read-only for ever; return its final state, the same for every caller.

        It waits until each open replica has flushed, or its session has ended.

        Raises:
            Incomplete: it is sealed, but a replica has lost updates or has ended without closing.
                With ``accept_losses``, it returns the state all the same.
            OutcomeUnknown: updates may be refused already; call it again to finish.
        """
        due_ms = self._engine.due(timeout_ms)
        core = await self._core(due_ms)
        try:
            await self._engine.until(core, partial(_has_begun, core), due_ms)
            while True:
                # Send the updates first: the replica's session may have ended.
                await self._send(core, self._engine.left(due_ms))
                request = core.exchange(SEAL, Delta(number=CHECKS_LOSSES))
                request.due_ms = due_ms
                if await self._engine.call(request):
                    break
                await self._engine.sleep(SEAL_POLL_MS)
            stored = await self._read(due_ms)
            if rows.SEALED not in stored:
                raise NoNode(f"{self.path} was sealed, and deleted since", self.path)
            if accept_losses:
                return await self._copy_of(stored)
            stored = await self._after_late_replicas(stored, due_ms)
            return await self._complete(stored, _replicas_in(stored), has_lost=core.data.has_lost)
        except (TimedOut, Unreachable, ClientClosed) as error:
            reason = f"the seal may wait for replicas, which are the children of {self.path}"
            raise as_unknown(error, f"{reason}; call seal() again") from error

    async def _after_late_replicas(self, stored: rows.Rows, due_ms: int | None) -> rows.Rows:
        """Read a sealed value again for a short time, while a replica may yet leave it."""
        end_ms = self._engine.now_ms() + LATE_MS
        end_ms = end_ms if due_ms is None else min(end_ms, due_ms - LATE_MS)
        while _replicas_in(stored) and rows.LOST not in stored and self._engine.now_ms() < end_ms:
            await self._engine.sleep(SEAL_POLL_MS)
            if rows.SEALED not in (later := await self._read(due_ms)):
                break
            stored = later
        return stored

    async def _copy_of(self, stored: rows.Rows) -> T:
        state, rest = State(self._cls, self.path), iter(stored.items())
        state.adopt_names(stored)
        state.require_fields(stored)
        while part := dict(islice(rest, BATCH_ROWS)):
            state.show(part)
            await self._engine.sleep(0)
        return state.detached(is_sealed=rows.SEALED in stored)

    async def _read(self, due_ms: int | None) -> rows.Rows:
        znode = await get_or_none(self._client, self.path, self._engine.left(due_ms))
        try:
            return {} if znode is None else rows.parse_whole(znode.data)
        except RemoteProtocolError:
            raise error_of(ErrorCode.NOT_MERGING, "merging", self.path) from None


def _replicas_in(stored: rows.Rows) -> set[bytes]:
    """The replicas that owe updates. A seal that did not check for losses stays final."""
    if rows.SEALED in stored and rows.CHECKED not in stored:
        return set()
    return {key for key in stored if key.startswith(rows.REPLICA)}


def _why_incomplete(stored: rows.Rows, absent: set[bytes], *, has_lost: bool) -> str:
    """Why a value may lack updates that a replica has accepted; "" if it has all."""
    if rows.FULL in stored:
        return "it is full, and has left some out"
    if has_lost or rows.LOST in stored:
        return "a replica has lost some or was forgotten, or the znode was deleted, set or restored"
    if absent:
        return f"{len(absent)} of its replicas ended or lost their sessions without closing"
    return ""


def _note_end(
    shared: dict[Name, ReplicaCore], ended: dict[Name, ReplicaCore], name: Name, core: ReplicaCore
) -> None:
    if core.is_over:
        with core.data.state.store.lock:
            if shared.get(name) is core:
                ended[name] = core


def _has_begun(core: ReplicaCore) -> bool:
    return core.was_granted or core.is_over or core.refusal is not None


def _has_caught_up(core: ReplicaCore) -> bool:
    return core.is_over or not core.data.stale_keys


def _has_changed(core: ReplicaCore, revision: int) -> bool:
    return core.data.revision != revision or core.is_over
