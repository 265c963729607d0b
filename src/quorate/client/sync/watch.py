# Written by tools/sync_twin.py from client/watch.py: change that one.
"""Iterators over watch events and over connection states."""

import weakref
from copy import copy
from typing import Self

from quorate.client.config.address import Duration
from quorate.client.core.watching import Inbox, WatchInbox
from quorate.client.errors import ClientClosed, shown_path
from quorate.client.sync.engine import Engine
from quorate.client.values import Event, EventKind, State


class Watch:
    """An iterator over the changes to a znode or subtree. Made by ``Client.watch``.

    ``with`` registers the watch at once, so no later change is missed. A plain ``for``
    registers it on the first iteration. The watch survives reconnects and session expiry.
    """

    def __init__(self, engine: Engine, inbox: WatchInbox, path: str) -> None:
        self.path = path
        self._engine = engine
        self._inbox = inbox
        self._is_open = False
        self._finalizer = weakref.finalize(self, engine.forget, inbox)
        self._finalizer.atexit = False

    def open(self) -> Self:
        """Register the watch. No change is missed after this returns."""
        self._open(None)
        return self

    def next(self, *, timeout_ms: Duration | None = None) -> Event:
        """Wait for the next event.

        Raises:
            TimedOut: none came within ``timeout_ms``; the watch goes on.
            NoAuth: the client has no grant for the path, or has lost it.
            AuthFailed: the nodes have refused the client's login, which has closed it.
            ClientClosed: the watch or its client is closed.
        """
        due_ms = self._engine.due(timeout_ms)
        self._open(due_ms)
        event = self._take(due_ms)
        if event is None:
            raise ClientClosed(f"the watch on {shown_path(self.path)} or its client is closed")
        return event

    def _take(self, due_ms: int | None) -> Event | None:
        """None once the program has closed the watch or its client; any other end raises."""
        event = self._engine.next(self._inbox, due_ms)
        if event is None and self._inbox.failure is not None:
            raise copy(self._inbox.failure)
        return event

    def skip(self, *, timeout_ms: Duration | None = None) -> None:
        """Register the watch if necessary, and discard unread events. Use it just before a read."""
        self._open(self._engine.due(timeout_ms))
        self._inbox.items.clear()

    @property
    def last_unread(self) -> Event | None:
        """The newest event that ``next`` has not returned yet, if any."""
        try:
            return self._inbox.items[-1]
        except IndexError:
            return None

    def _open(self, due_ms: int | None) -> None:
        if not self._is_open:
            self._is_open = True
            try:
                self._engine.watch(self._inbox, self.path, due_ms)
            except BaseException:
                self._is_open = False  # otherwise iteration would end silently
                raise
        inbox = self._inbox
        if inbox.may_be_revoked and not (inbox.items or inbox.is_over):
            # A node restores any watch, but refuses a new one without a grant.
            trial = WatchInbox(inbox.wire_path, inbox.prefix_size, recursive=inbox.recursive)
            self._engine.watch(trial, self.path, due_ms)
            self._engine.forget(trial)
            inbox.may_be_revoked = False
            # The grant may have come back after the reader's last, refused read.
            inbox.deliver(EventKind.MISSED, inbox.wire_path)

    def close(self) -> None:
        """Stop watching. Garbage collection of the iterator does the same."""
        self._is_open = True  # prevents reopening
        self._inbox.is_over = True
        self._finalizer()

    def __enter__(self) -> Self:
        return self.open()

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        self.open()
        event = self._take(None)
        if event is None:
            raise StopIteration
        return event


class States:
    """The client's state and every change of it, until it is closed. Made by ``Client.states``."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._inbox: Inbox[State] = engine.listen()
        self._finalizer = weakref.finalize(self, engine.forget, self._inbox)
        self._finalizer.atexit = False

    def __iter__(self) -> Self:
        return self

    def next(self, *, timeout_ms: Duration | None = None) -> State:
        """Wait for the next state; raises as ``Watch.next`` does."""
        state = self._engine.next(self._inbox, self._engine.due(timeout_ms))
        if state is None:
            raise ClientClosed("this client is closed")
        return state

    def __next__(self) -> State:
        state = self._engine.next(self._inbox)
        if state is None:
            raise StopIteration
        return state
