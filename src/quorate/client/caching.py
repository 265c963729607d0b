"""The part of a cache that runs on the client's event loop, for both clients.

Only that loop changes a ``CacheCore``, so callers in other threads need no lock.
"""

from contextlib import suppress
from copy import copy
from functools import partial

from quorate.client.core.recipes.cache import CacheCore
from quorate.client.core.recipes.participant import Stage
from quorate.client.driver import Driver
from quorate.client.errors import ClientClosed, TimedOutUnreachable, shown_path
from quorate.client.values import Znode
from quorate.errors import QuorateError


class Caching:
    """Handles the misses of one ``Cache``; starts its state machine at a process's first read."""

    def __init__(self, path: str, root: str) -> None:
        self.core: CacheCore | None = None
        self._path, self._root = path, root
        self._driver: Driver | None = None
        self.is_closed = False

    def require_open(self) -> None:
        """Raise if the cache is closed."""
        if self.is_closed:
            raise ClientClosed(f"the cache of {shown_path(self._path)} is closed; make another one")

    async def read(self, due_ms: int | None, driver: Driver) -> Znode | None:
        """Read the znode when there is no valid copy, starting the cache's core if necessary."""
        core = self.core
        if core is None or driver is not self._driver or not driver.admits(core):
            core = CacheCore(self._path, root=self._root, note=driver.own_note())
            driver.detach(core)
            self.core, self._driver = core, driver
        if self.is_closed:  # another thread may have closed it before it had this core
            driver.abandon(core)
        ticket = core.want()
        driver.wake(core)
        if due_ms is None:
            due_ms = driver.now_ms() + driver.settings.request_timeout_ms
        await driver.until(
            core, lambda: core.answered >= ticket or core.stage is not Stage.WAITING, due_ms
        )
        self.require_open()
        if core.answered < ticket:
            where = f"the cache of {shown_path(self._path)}"
            reason = f"{where}: no node answered in time; {core.core.last_failure}"
            raise copy(core.error) or TimedOutUnreachable(reason)
        answer = core.answer
        if isinstance(answer, QuorateError):
            raise copy(answer)  # each caller adds its own traceback
        return answer

    def close(self) -> None:
        """Close the cache without waiting. Safe in any thread, and in the garbage collector."""
        self.is_closed = True
        core, driver = self.core, self._driver
        if core is not None and driver is not None and not driver.is_forked:
            with suppress(RuntimeError):  # the loop is closed
                driver.loop.call_soon_threadsafe(partial(driver.abandon, core))
