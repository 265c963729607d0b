"""A consistent cache of one znode (Chubby §2.7).

A cache keeps its copy under a mark, for which the nodes hold back every write of the znode
(``tree/caches/marks.py``). Where it gets no mark, as on ZooKeeper, it keeps no copy.

Invariants:
    * a copy is kept only if it is the version that was marked, and no recall has come since
    * a copy is served only while its mark lasts, counted from when the request for it was made
    * a copy is dropped before its mark is, and before its session is closed
    * a caller gets such a copy, or a linearizable read that began after its call
"""

from typing import Any, Final, NamedTuple

from quorate.client.core import cache_marks, requests
from quorate.client.core.cache_marks import Taken
from quorate.client.core.lease import MARGIN_PARTS
from quorate.client.core.recipes.participant import (
    REFUSED_RETRY_MS,
    RETRY_MS,
    Participant,
    Scheduler,
    Stage,
    Steps,
    ask,
)
from quorate.client.errors import Unreachable
from quorate.client.values import Znode
from quorate.errors import QuorateError
from quorate.protocol.cache_marks import LEASE_MS_MAX, MISSING

_TOKEN_MAX: Final = (1 << 63) - 1


class Copy(NamedTuple):
    """A cached znode, and the end of its lease. Immutable, for other threads."""

    znode: Znode | None
    until_ms: int

    def is_valid(self, now_ms: int) -> bool:
        """Whether the copy may be served."""
        return now_ms < self.until_ms


class CacheCore(Participant):
    """Fetches a cached znode for callers that have found no valid copy, and renews its mark.

    Attributes:
        copy: the latest copy, unless it was recalled.
        is_marked: it has asked for a mark since the last recall.
        answer: the znode or error for the callers with a ticket up to ``answered``.
    """

    def __init__(self, path: str, *, root: str = "", note: bytes = b"") -> None:
        super().__init__(path, "", root=root, note=note)
        self.copy: Copy | None = None
        self.is_marked = False
        self.answer: Znode | QuorateError | None = None
        self.answered = self._asked = 0
        self._token = self._mark_due_ms = 0
        self._schedulers: list[Scheduler] = []  # those that may hear a recall

    def want(self) -> int:
        """Ask for the znode; return a ticket for ``answered``. The caller must wake the cache."""
        self._asked += 1
        return self._asked

    def leave(self) -> None:
        """Close the cache; ``run`` then drops its mark."""
        self.copy = None
        super().leave()

    def end(self, error: QuorateError) -> None:
        """Drop the copy, since closing the session ends its mark."""
        self._on_recall()
        super().end(error)

    def move_to(self, core: Any, scheduler: Scheduler) -> None:
        """Hear recalls in the new group too, where a request for a mark may be sent again."""
        super().move_to(core, scheduler)
        self._listen()

    def _listen(self) -> None:
        self._token = self._token or 1 + self.core.rng.randrange(_TOKEN_MAX)
        if self._token not in self.scheduler.copies:
            self.scheduler.copies[self._token] = self._on_recall
            self._schedulers.append(self.scheduler)

    def _on_recall(self) -> None:
        self.copy, self.is_marked = None, False

    def run(self) -> Steps[None]:
        """Serve callers until the cache is closed, then drop its mark."""
        self._listen()
        while not self.wants_out:
            yield from self._take_part()
        self.copy = None
        if self.is_marked:  # after an error, a recall or the lease's end does the rest
            yield [cache_marks.drop(self.wire_parent, self._token)]
        for scheduler in self._schedulers:
            del scheduler.copies[self._token]
        self._set_stage(Stage.OUT)

    def _take_part(self) -> Steps[None]:
        ticket, copy = self._asked, self.copy
        if copy is not None and not copy.is_valid(self.core.now_ms):
            self.copy = None
        elif ticket > self.answered:
            try:
                self._reply(ticket, copy.znode if copy else (yield from self._fetch()))
            except QuorateError as error:
                self._reply(ticket, error)
        elif copy is None:
            yield None
        else:
            yield from self._renew(copy)

    def _reply(self, ticket: int, answer: Znode | QuorateError | None) -> None:
        self.answer, self.answered = answer, ticket
        self.scheduler.report(self)

    def _fetch(self) -> Steps[Znode | None]:
        if not (self.core.is_own or self.core.is_foreign):  # ZooKeeper would hang up at a mark
            yield from ask(self._sync())
        while True:
            znode = yield from self._read_marked() if self._may_mark() else self._read_unmarked()
            layout = self.core.layout
            if znode or layout is None or self.wire_parent not in layout.shards.spread:
                return znode
            self.copy = None
            yield self.core.now_ms + RETRY_MS  # a spread path always exists, so it has moved

    def _may_mark(self) -> bool:
        is_due = self.core.now_ms >= self._mark_due_ms
        return is_due and self.core.is_own and self.scheduler.numbers_writes

    def _sync(self) -> requests.Request[Any]:
        return requests.sync(requests.SYNC_PATH, self.parent)

    def _read_unmarked(self) -> Steps[Znode | None]:
        reads: list[requests.Request[Any]] = [self._sync(), requests.get(*self._at())]
        znode: Znode | None = (yield from self._read(reads))[1]
        return znode

    def _read_marked(self) -> Steps[Znode | None]:
        """The request for a mark passes through the log, so a read after it needs no sync."""
        asked_ms = self.core.now_ms
        (taken,) = yield [self._take()]
        if not isinstance(taken, Taken):
            if isinstance(taken, Unreachable):
                raise taken
            self._mark_due_ms = self.core.now_ms + REFUSED_RETRY_MS
            return (yield from self._read_unmarked())
        znode = taken.znode
        if not taken.is_read:
            (znode,) = yield from self._read([requests.get(*self._at())])
        self._keep(znode, taken, asked_ms)
        return znode

    def _take(self) -> requests.Request[Taken]:
        self.is_marked = True
        return cache_marks.take(self.wire_parent, self.parent, self._token, self._note)

    def _keep(self, znode: Znode | None, taken: Taken, asked_ms: int) -> None:
        version = MISSING if znode is None else (znode.stat.mzxid, znode.stat.aversion)
        if taken.lease_ms and taken.version == version and self.is_marked and not self.wants_out:
            self.copy = Copy(znode, asked_ms + taken.lease_ms - taken.lease_ms // MARGIN_PARTS)

    def _renew(self, copy: Copy) -> Steps[None]:
        """Sleep for about half the copy's lease, then renew it."""
        now_ms, lease_ms = self.core.now_ms, min(self.core.session.timeout_ms, LEASE_MS_MAX)
        due_ms = copy.until_ms - lease_ms // 2
        due_ms -= due_ms % max(lease_ms // 16, 1)  # so that many caches share a round trip
        if now_ms < due_ms:
            yield due_ms
            return
        (taken,) = yield [self._take()]
        self.copy = None
        if isinstance(taken, Taken):
            self._keep(copy.znode, taken, now_ms)
