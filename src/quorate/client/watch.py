"""Iterators over watch events and over connection states."""

import weakref
from copy import copy
from typing import Self

from quorate.client.config.address import Duration
from quorate.client.core.watching import Inbox, WatchInbox
from quorate.client.engine import Engine
from quorate.client.errors import ClientClosed, shown_path
from quorate.client.values import Event, EventKind, State


class Watch:
    """An iterator over the changes to a znode or subtree. Made by ``Client.watch``.

    ``async with`` registers the watch at once, so no later change is missed. A plain ``async for``
    registers it on the first iteration. The watch survives reconnects and session expiry.
    """

    def __init__(self, engine: Engine, inbox: WatchInbox, path: str) -> None:
        self.path = path
        self._engine = engine
        self._inbox = inbox
        self._is_open = False
        self._finalizer = weakref.finalize(self, engine.forget, inbox)
        self._finalizer.atexit = False

    async def open(self) -> Self:
        """Register the watch. No change is missed after this returns."""
        await self._open(None)
        return self

    async def next(self, *, timeout_ms: Duration | None = None) -> Event:
        """Wait for the next event.

        Raises:
            TimedOut: none came within ``timeout_ms``; the watch goes on.
            NoAuth: the client has no grant for the path, or has lost it.
            AuthFailed: the nodes have refused the client's login, which has closed it.
            ClientClosed: the watch or its client is closed.
        """
        due_ms = self._engine.due(timeout_ms)
        await self._open(due_ms)
        event = await self._take(due_ms)
        if event is None:
            raise ClientClosed(f"the watch on {shown_path(self.path)} or its client is closed")
        return event

    async def _take(self, due_ms: int | None) -> Event | None:
        """None once the program has closed the watch or its client; any other end raises."""
        event = await self._engine.next(self._inbox, due_ms)
        if event is None and self._inbox.failure is not None:
            raise copy(self._inbox.failure)
        return event

    async def skip(self, *, timeout_ms: Duration | None = None) -> None:
        """Register the watch if necessary, and discard unread events. Use it just before a read."""
        await self._open(self._engine.due(timeout_ms))
        self._inbox.items.clear()

    @property
    def last_unread(self) -> Event | None:
        """The newest event that ``next`` has not returned yet, if any."""
        try:
            return self._inbox.items[-1]
        except IndexError:
            return None

    async def _open(self, due_ms: int | None) -> None:
        if not self._is_open:
            self._is_open = True
            try:
                await self._engine.watch(self._inbox, self.path, due_ms)
            except BaseException:
                self._is_open = False  # otherwise iteration would end silently
                raise
        inbox = self._inbox
        if inbox.may_be_revoked and not (inbox.items or inbox.is_over):
            # A node restores any watch, but refuses a new one without a grant.
            trial = WatchInbox(inbox.wire_path, inbox.prefix_size, recursive=inbox.recursive)
            await self._engine.watch(trial, self.path, due_ms)
            self._engine.forget(trial)
            inbox.may_be_revoked = False
            # The grant may have come back after the reader's last, refused read.
            inbox.deliver(EventKind.MISSED, inbox.wire_path)

    async def close(self) -> None:
        """Stop watching. Garbage collection of the iterator does the same."""
        self._is_open = True  # prevents reopening
        self._inbox.is_over = True
        self._finalizer()

    async def __aenter__(self) -> Self:
        return await self.open()

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        await self.open()
        event = await self._take(None)
        if event is None:
            raise StopAsyncIteration
        return event


class States:
    """The client's state and every change of it, until it is closed. Made by ``Client.states``."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._inbox: Inbox[State] = engine.listen()
        self._finalizer = weakref.finalize(self, engine.forget, self._inbox)
        self._finalizer.atexit = False

    def __aiter__(self) -> Self:
        return self

    async def next(self, *, timeout_ms: Duration | None = None) -> State:
        """Wait for the next state; raises as ``Watch.next`` does."""
        state = await self._engine.next(self._inbox, self._engine.due(timeout_ms))
        if state is None:
            raise ClientClosed("this client is closed")
        return state

    async def __anext__(self) -> State:
        state = await self._engine.next(self._inbox)
        if state is None:
            raise StopAsyncIteration
        return state
