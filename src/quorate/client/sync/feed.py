# Written by tools/sync_twin.py from client/feed.py: change that one.
"""``Feed``: the changes of a subtree with their values, in order and without a gap."""

from __future__ import annotations

import weakref
from functools import partial
from typing import Self

from quorate.client import feed_host
from quorate.client.core.feed import FeedCore, unsupported
from quorate.client.errors import ClientClosed
from quorate.client.sync.engine import Engine
from quorate.client.sync.transaction import discover_service
from quorate.client.values import Batch, State


class Feed:
    """An iterator over the transactions that change a subtree. Made by ``Client.feed``.

    It survives reconnects and session expiry, and ends when it or its client is closed.
    """

    def __init__(self, engine: Engine, core: FeedCore) -> None:
        self.path = core.path
        self._engine = engine
        self._core = core
        self._cursor = core.cursor
        self._finalizer = weakref.finalize(self, engine.forget, core)
        self._finalizer.atexit = False

    @property
    def cursor(self) -> str | None:
        """The cursor after all batches returned so far. It advances while nothing changes, too."""
        newest = self._core.cursor
        if newest is not None and not self._core.items:
            self._cursor = newest
        return self._cursor

    def next(self, *, timeout_ms: float | None = None) -> Batch:
        """Wait for the next batch. After any error but ``ClientClosed``, you may call it again.

        Raises:
            TimedOut: none came within ``timeout_ms``.
            NoAuth: the client may not read the feed's path.
            UsageError: the subtree is in more than one group.
            Unsupported: the service is ZooKeeper, or is below feature level 3.
            ClientClosed: the feed or its client is closed.
        """
        core, due_ms = self._core, self._engine.due(timeout_ms)
        while core.is_over or not core.items:
            self._wait(due_ms, for_batch=True)
        batch = core.items.popleft()
        self._cursor = batch.cursor
        return batch

    def _wait(self, due_ms: int | None, *, for_batch: bool) -> None:
        engine, core = self._engine, self._core
        if core.is_over:
            raise feed_host.closed(core)
        if not core.number:
            if engine.router is None and engine.core.state is not State.CONNECTED:
                discover_service(engine, due_ms)
            if engine.core.is_foreign:  # ZooKeeper would close the connection
                raise unsupported(self.path)
        engine.with_driver(partial(feed_host.wait, core, due_ms, for_batch))

    def close(self) -> None:
        """End the feed. Garbage collection of the iterator does the same."""
        self._core.is_over = True
        self._finalizer()

    def __enter__(self) -> Self:
        try:
            self._wait(None, for_batch=False)
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Batch:
        core = self._core
        if core.is_over or not core.items:
            try:
                return self.next()
            except ClientClosed:
                raise StopIteration from None
        batch = core.items.popleft()  # as ``next`` does, without the cost of its calls
        self._cursor = batch.cursor
        return batch
