"""Session timeouts: the leader's bucketed timers, like ZooKeeper's ``ExpiryQueue``.

This is soft state. The leader only proposes expiry; a session ends when an EXPIRE run is applied. A
new leader gives every session a full timeout.

The leader learns of activity on other nodes up to one notice interval plus network delay late, so
it adds an allowance (``patience_ms``). With default settings a session of 4 s or more expires
between 1.02 and 1.08 timeouts after its client was last heard.

Activity is one lookup and one store. When a bucket falls due, its sessions that were touched move
to later buckets. So a session is checked about once per timeout however active it is, and a tick
without a due bucket costs nothing. The caller supplies all times, in monotonic milliseconds.
"""

from collections.abc import Iterable
from heapq import heappop, heappush

BUCKET_MS = 10
_NOTICE_ALLOWANCE_MS = 150


def patience_ms(timeout_ms: int) -> int:
    """How long the leader waits after a session's last activity.

    The allowance covers a late notice, and clock rates that differ by up to 2 %.
    """
    return timeout_ms + max(min(_NOTICE_ALLOWANCE_MS, timeout_ms // 4), timeout_ms // 50)


class SessionClock:
    """Finds the sessions that have not been heard within their timeout.

    Args:
        bucket_ms: granularity of deadlines; a session is found up to this much late.
    """

    def __init__(self, bucket_ms: int = BUCKET_MS) -> None:
        assert bucket_ms >= 1
        self._bucket_ms = bucket_ms
        self._heard_ms: dict[int, int] = {}
        self._patience_ms: dict[int, int] = {}
        self._buckets: dict[int, list[int]] = {}
        self._bucket_of: dict[int, int] = {}  # a session's entries in other buckets are stale
        self._due: list[int] = []  # heap of the buckets' numbers

    def __len__(self) -> int:
        return len(self._patience_ms)

    def has(self, session_id: int) -> bool:
        """Whether this session has a timer."""
        return session_id in self._patience_ms

    def clear(self) -> None:
        """Drop all timers."""
        self._heard_ms.clear()
        self._patience_ms.clear()
        self._buckets.clear()
        self._bucket_of.clear()
        self._due.clear()

    def watch(self, session_id: int, timeout_ms: int, now_ms: int) -> None:
        """Start a session's timer, or restart it with another timeout."""
        assert timeout_ms > 0
        patience = patience_ms(timeout_ms)
        known = self._patience_ms.get(session_id)
        self._patience_ms[session_id] = patience
        self._heard_ms[session_id] = now_ms
        if known is None or patience < known:
            # A shorter timeout needs an earlier bucket; the entry in the later one becomes stale.
            self._put(session_id, now_ms + patience)

    def touch(self, session_ids: Iterable[int], now_ms: int) -> None:
        """Record activity; unknown sessions are ignored."""
        heard_ms = self._heard_ms
        for session_id in session_ids:
            if session_id in heard_ms:
                heard_ms[session_id] = now_ms

    def forget(self, session_id: int) -> None:
        """Stop a session's timer; its bucket entry is dropped when it falls due."""
        self._patience_ms.pop(session_id, None)
        self._heard_ms.pop(session_id, None)
        self._bucket_of.pop(session_id, None)

    def is_silent(self, session_id: int, now_ms: int) -> bool:
        """Whether this session has a timer that has run out."""
        heard_ms = self._heard_ms.get(session_id)
        return heard_ms is not None and heard_ms + self._patience_ms[session_id] <= now_ms

    def silent(self, now_ms: int) -> list[int]:
        """Return the sessions that timed out; they are returned again until ``forget``."""
        found: list[int] = []
        while self._due and self._due[0] * self._bucket_ms <= now_ms:
            number = heappop(self._due)
            for session_id in self._buckets.pop(number):
                if self._bucket_of.get(session_id) != number:
                    continue  # forgotten, or moved to an earlier bucket
                patience = self._patience_ms[session_id]
                deadline_ms = self._heard_ms[session_id] + patience
                if deadline_ms <= now_ms:
                    found.append(session_id)
                    deadline_ms = now_ms + patience // 4  # retry, in case the proposal is lost
                self._put(session_id, max(deadline_ms, now_ms + 1))
        return found

    def _put(self, session_id: int, deadline_ms: int) -> None:
        number = -(-deadline_ms // self._bucket_ms)  # rounded up: never early
        self._bucket_of[session_id] = number
        bucket = self._buckets.get(number)
        if bucket is None:
            self._buckets[number] = [session_id]
            heappush(self._due, number)
        else:
            bucket.append(session_id)
