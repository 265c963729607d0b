# Written by tools/sync_twin.py from client/feed.py: change that one.
"""``Feed``: the changes of a subtree with their values, in order and without a gap."""

import weakref
from typing import Self

from quorate.client.config.address import Duration
from quorate.client.core.feed import FeedCore
from quorate.client.errors import ClientClosed
from quorate.client.sync.engine import Engine
from quorate.client.values import Batch


class Feed:
    """An iterator over the transactions that change a subtree. Made by ``Client.feed``.

    It survives reconnects and session expiry, and ends when it or its client is closed.
    """

    def __init__(self, engine: Engine, core: FeedCore) -> None:
        self.path = core.path
        self._engine = engine
        self._core = core
        self._cursor, self._is_in_batch = core.cursor, False
        self._finalizer = weakref.finalize(self, engine.forget, core)
        self._finalizer.atexit = False

    @property
    def cursor(self) -> str | None:
        """The position after the batches that you have finished; it advances while none comes.

        It is None from when you get a batch until you wait for the next: your copy may then be half
        changed, and only you know whether the batch's own cursor is right.
        """
        newest = self._core.cursor
        if newest is not None and not self._core.items:
            self._cursor = newest
        return None if self._is_in_batch else self._cursor

    def next(self, *, timeout_ms: Duration | None = None) -> Batch:
        """Wait for the next batch. After any error but ``ClientClosed``, you may call it again.

        Raises:
            TimedOut: none came within ``timeout_ms``.
            NoAuth: the client may not read the feed's path.
            UsageError: the subtree is in more than one group.
            Unsupported: the service has no feeds, as when it is ZooKeeper.
            ClientClosed: the feed or its client is closed.
        """
        core, due_ms = self._core, self._engine.due(timeout_ms)
        if core.is_over or not core.items:
            self._is_in_batch = False
            self._engine.wait_for_feed(core, due_ms, for_batch=True)
        return self._take()

    def _take(self) -> Batch:
        self._is_in_batch = True
        batch = self._core.items.popleft()
        self._cursor = batch.cursor
        return batch

    def close(self) -> None:
        """End the feed. Garbage collection of the iterator does the same."""
        self._core.is_over = True
        self._finalizer()

    def __enter__(self) -> Self:
        was_open = not (self._engine.front.is_closing or self._core.is_over)
        try:
            self._engine.wait_for_feed(self._core, None, for_batch=False)
        except BaseException as error:
            self.close()
            if not (was_open and isinstance(error, ClientClosed)):  # else the iteration just ends
                raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Batch:
        if self._core.items and not self._core.is_over:
            return self._take()
        try:
            return self.next()
        except ClientClosed:
            raise StopIteration from None
