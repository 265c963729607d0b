# Written by tools/sync_twin.py from client/recipes/cache.py: change that one.
"""A znode that is read from memory and is never stale.

The rules are in ``client/core/recipes/cache.py``.
"""

import weakref
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Self, TypeVar

from quorate.client.caching import ADVICE, Caching
from quorate.client.config.address import Duration, encode_path
from quorate.client.core.recipes.cache import Writer, lock_of
from quorate.client.core.recipes.participant import RETRY_MS, Participant
from quorate.client.core.requests import encode_acl
from quorate.client.driver import CLOCK_CHECK_MS, abandoning
from quorate.client.errors import (
    HoldLostBefore,
    NoAuth,
    NodeExists,
    NoNode,
    TimedOutBefore,
    TimedOutUnreachable,
    shown_path,
)
from quorate.client.guards import require_holds
from quorate.client.hooks.statements import entering, watched_exit
from quorate.client.races import Races
from quorate.client.sync.engine import Engine
from quorate.client.sync.recipes.hold import Hold
from quorate.client.sync.recipes.inheriting import resolved
from quorate.client.sync.transaction import Result, Transaction
from quorate.client.values import AclEntry, Stat, Znode, inherits
from quorate.errors import UsageError

if TYPE_CHECKING:
    from quorate.client.sync.client import Client

T = TypeVar("T")


class _Leaving:
    """Releases a participant after a block. A signal handler could skip a ``finally`` clause."""

    def __init__(self, engine: Engine, participant: Participant) -> None:
        self._engine, self._participant = engine, participant

    def __enter__(self) -> None:
        entering(self).on_end(self._engine.posting(abandoning(self._participant)))

    @watched_exit
    def __exit__(self, *_: object) -> None:
        self._engine.abandon(self._participant)


class Cache:
    """A local copy of one znode, which any client's write through a cache invalidates first.

    Made by ``Client.cache``; use it from as many threads as you like.
    """

    def __init__(
        self, client: "Client", engine: Engine, path: str, root: str, acl: Sequence[AclEntry]
    ) -> None:
        self.path, self._wire_path = path, encode_path(path, root)
        if not inherits(acl):
            encode_acl(acl)  # to refuse a bad one now
        self._client, self._engine, self._acl = client, engine, acl
        self._lock = lock_of(self._wire_path)
        self._root = root
        self._begin()

    def _begin(self) -> None:
        self._caching, self._generation = Caching(self.path, self._root), self._engine.generation
        weakref.finalize(self, self._caching.close).atexit = False  # exit handlers may read

    def get(self, *, timeout_ms: Duration | None = None) -> Znode | None:
        """The znode, or None if missing. It reflects every completed write through any cache.

        Raises:
            Unreachable: the copy may be stale, and no node answers in time.
        """
        self._caching.require_open()
        core, engine, due_ms = self._caching.core, self._engine, self._engine.due(timeout_ms)
        if core is not None and not engine.is_forked and core.core in engine.cores:
            if self._engine.now_ms() - core.core.now_ms > 2 * CLOCK_CHECK_MS:
                engine.sleep(0)  # or a busy loop of reads would block invalidations
            if (copy := core.copy) is not None and copy.is_valid(self._engine.now_ms()):
                return copy.znode
        return engine.with_driver(partial(self._caching.read, due_ms))

    def set(
        self,
        data: bytes,
        *,
        version: int | None = None,
        if_unchanged: Znode | Stat | None = None,
        timeout_ms: Duration | None = None,
    ) -> Stat:
        """As ``Client.set``, once every cache has dropped its copy or lost its lease.

        Without a condition, a missing znode is created, with its parents.
        """
        path, due_ms = self.path, self._engine.due(timeout_ms)
        races = Races(self._engine, due_ms)
        while True:
            try:
                return self._write(
                    lambda it: it.set(path, data, version=version, if_unchanged=if_unchanged),
                    due_ms,
                )
            except NoNode:
                if version not in (None, -1) or if_unchanged is not None:
                    raise
            try:
                return self._create(data, due_ms)
            except (NodeExists, NoNode) as error:
                races.lose(f"set {shown_path(path)}", error)

    def delete(
        self,
        *,
        version: int | None = None,
        if_unchanged: Znode | Stat | None = None,
        missing_ok: bool = False,
        timeout_ms: Duration | None = None,
    ) -> None:
        """As ``Client.delete``, once every cache has dropped its copy or lost its lease."""
        try:
            self._write(
                lambda it: it.delete(self.path, version=version, if_unchanged=if_unchanged),
                self._engine.due(timeout_ms),
            )
        except NoNode:
            if not missing_ok:
                raise

    def _create(self, data: bytes, due_ms: int | None) -> Stat:
        if self._lock.encode().startswith(self._wire_path + b"/"):
            raise UsageError(
                f"{shown_path(self.path)} was not written: it has a grant, so the lock of its "
                "caches lies below it; create it without a cache first"
            )
        unrooted = type(self._client)(self._engine)  # the znode may be the chroot itself
        parent = self._wire_path.decode().rpartition("/")[0] or "/"
        unrooted.ensure(parent, acl=self._acl, timeout_ms=self._engine.left(due_ms))
        acl = resolved(self._engine, self._acl, self._wire_path, self.path, due_ms)
        created = self._write(lambda it: it.create(self.path, data, acl=acl), due_ms)
        return created.stat

    def _write(self, add: Callable[[Transaction], Result[T]], due_ms: int | None) -> T:
        """Take the cache's lock exclusively, which invalidates all copies, and commit a write.

        The transaction checks the hold, so even an abandoned write cannot apply after the release.
        """
        add(self._client.transaction())  # a bad argument raises before any cache is disturbed
        races, redirections = Races(self._engine, due_ms), 0
        while True:
            self._caching.require_open()
            require_holds(f"write {shown_path(self.path)}")
            writer = Writer(
                self._wire_path, self._lock, self._engine.own_note(), self._engine.detach
            )
            try:
                with _Leaving(self._engine, writer):
                    if self._acquire(writer, due_ms):
                        hold, left_ms = Hold(self._engine, writer), self._engine.left(due_ms)
                        with self._client.transaction(under=hold, timeout_ms=left_ms) as it:
                            result = add(it)
                        return result.value
            except HoldLostBefore:
                if races.is_over():
                    raise
            self._lock = writer.next_lock
            if writer.is_redirected and (redirections := redirections + 1) > 1:
                if races.is_over():
                    raise TimedOutBefore(
                        f"{shown_path(self.path)} was not written: the groups have different "
                        "access policies; see `quorate access show`"
                    )
                self._engine.sleep(RETRY_MS)

    def _acquire(self, writer: Writer, due_ms: int | None) -> bool:
        """Wait for the exclusive lock; return False if the caller should try again.

        Without a deadline, only an outage raises a timeout; waiting for other holders does not.
        """
        where = f"{shown_path(self.path)} was not written"
        try:
            return self._engine.enter(
                writer, due_ms or self._engine.due(self._engine.core.settings.request_timeout_ms)
            )
        except NoAuth as error:
            if writer.is_redirected:
                return False
            raise NoAuth(f"{where}: {error}; {ADVICE}", error.path) from None
        except TimedOutBefore as error:
            if isinstance(error, TimedOutUnreachable) or not writer.was_blocked:
                reason = f"{where}: the service did not answer, or take a write, in time"
                raise TimedOutUnreachable(reason) from error
            if due_ms is None:
                return False
            note = writer.blocker[:100].decode(errors="replace")
            who = f"the cache in {note!r}" if note else "an earlier write"
            raise TimedOutBefore(f"{where}: still waiting for {who} after timeout_ms") from None

    def close(self) -> None:
        """Drop the copy and refuse further calls, so that no write waits for this cache."""
        self._caching.close()
        self._generation = self._engine.generation
        if (core := self._caching.core) is not None and core.reader and not core.reader.error:
            self._engine.leave(core.reader)

    def __enter__(self) -> Self:
        if self._caching.is_closed and self._generation != self._engine.generation:
            self._begin()  # the client was opened again
        self._caching.require_open()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
