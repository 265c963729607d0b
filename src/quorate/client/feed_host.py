"""Runs a client's feeds (``core/feed.py``) on its event loop: sends requests, and wakes readers.

A request belongs to its feed, not to a caller. So a reader's timeout or cancellation loses nothing,
and the load of a large subtree goes on meanwhile.
"""

from copy import copy
from functools import partial

from quorate.client.core.feed import NAME, FeedCore
from quorate.client.core.recipes.participant import RETRY_MS
from quorate.client.core.requests import Callback
from quorate.client.core.session import SessionCore
from quorate.client.driver import Driver, wake_reader
from quorate.client.errors import ClientClosed, TimedOutBefore, TimedOutUnreachable, where_of
from quorate.client.values import State
from quorate.errors import QuorateError
from quorate.protocol.integers import int32_at
from quorate.protocol.shards import ShardMap

_NUMBER_MAX = 2**31 - 1


class FeedHost:
    """The open feeds of one client, by number."""

    def __init__(self, driver: Driver) -> None:
        self.open: dict[int, FeedCore] = {}
        self._driver = driver
        self._number = 0
        self._shards: ShardMap | None = None

    def add(self, feed: FeedCore) -> None:
        """Give a feed its number."""
        while not feed.number or feed.number in self.open:
            feed.number = self._number = self._number % _NUMBER_MAX + 1
        self.open[feed.number] = feed

    def remove(self, feed: FeedCore) -> None:
        """Forget a feed that is over, here and on its node."""
        was_open = self.open.pop(feed.number, None) is not None
        if was_open and feed.has_asked and not self._driver.front.is_closing:
            self._driver.submit(feed.farewell())

    def advance(self, feed: FeedCore) -> None:
        """Send the feed's next request, if one is due."""
        core = self._driver.core
        is_known = core.is_own or self._driver.router is not None
        if (request := feed.next_request(is_own=is_known, is_foreign=core.is_foreign)) is not None:
            request.future = Callback(partial(self._on_answer, feed))
            self._driver.submit(request)
        elif feed.failure is not None:
            wake_reader(feed)

    def _on_answer(self, feed: FeedCore, answer: object) -> None:
        feed.on_answer(answer)
        if isinstance(answer, QuorateError) and feed.failure is None:
            self._driver.loop.call_later(RETRY_MS / 1000, partial(self.advance, feed))
        else:
            self.advance(feed)
            wake_reader(feed)

    def follow(self, core: SessionCore, *, is_cut_off: bool) -> None:
        """Take what has happened in a session, after its replies."""
        pages, router = core.watching.pages.items, self._driver.router
        while pages:
            page = pages.popleft()
            if (feed := self.open.get(int32_at(page, 0))) is not None:
                feed.on_push(page)
                self.advance(feed)
                wake_reader(feed)
        if self._driver.front.is_closing:
            for feed in self.open.values():
                wake_reader(feed)
            return
        is_new_map = router is not None and router.shards is not self._shards
        if is_cut_off or is_new_map:
            self._shards = None if router is None else router.shards
            for feed in self.open.values():
                if router is None or is_new_map or router.core_of(feed.wire_path) is core:
                    feed.interrupt()
                    self.advance(feed)


async def wait(driver: Driver, feed: FeedCore, due_ms: int | None, for_batch: bool) -> None:
    """Wait until a feed has a batch, or only until a node has confirmed it."""
    host = driver.feeds = driver.feeds or FeedHost(driver)
    if not (feed.number or feed.is_over):
        host.add(feed)
    feed.resume()
    while feed.is_over or not (feed.items if for_batch else feed.is_confirmed):
        if feed.is_over or driver.front.is_closing:
            reason = f"{where_of(NAME, feed.path)}: the feed or its client is closed"
            raise copy(driver.front.failure) or ClientClosed(reason)
        host.advance(feed)
        if feed.failure is not None:
            raise feed.tell_failure()
        if not await driver.wait_for_wake(feed, due_ms):
            reason = f"{where_of(NAME, feed.path)}: no batch came within timeout_ms"
            if driver.front.state is State.CONNECTED:
                raise TimedOutBefore(reason)
            raise TimedOutUnreachable(f"{reason}; {driver.front.last_failure}")
