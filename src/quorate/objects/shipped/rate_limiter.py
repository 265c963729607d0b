"""A replicated rate limiter: one token bucket per key.

A bucket is stored as the time at which it is full again (the generic cell rate algorithm).

Invariant: in any period, a key gets at most ``limit`` tokens more than its rate allows.
"""

from dataclasses import dataclass, field

from quorate.objects import NotYet, Shared, command, monotonic_ms, query
from quorate.objects.shipped.refusals import Full, check_range


@dataclass
class RateLimiter:
    """Allows each key one token a second until ``configure`` is called."""

    limit: int = 1
    interval_us: int = 1_000_000
    full_at_us: dict[str, int] = field(default_factory=dict)  # least recently used first

    @command
    def configure(self, limit: int, per_ms: int = 1_000) -> None:
        """Allow ``limit`` tokens per period, also in one burst. A change refills all buckets."""
        check_range("per_ms", per_ms, 1)
        check_range("limit", limit, 1, per_ms * 1_000)
        interval_us = -(-per_ms * 1_000 // limit)  # rounded up: never too fast
        if (limit, interval_us) != (self.limit, self.interval_us):
            self.limit, self.interval_us, self.full_at_us = limit, interval_us, {}

    @command
    def acquire(self, key: str = "", tokens: int = 1) -> None:
        """Wait for tokens and take them."""
        wait_ms = self.wait_ms(key, tokens)
        if wait_ms:
            raise NotYet(retry_ms=wait_ms)
        self.try_acquire(key, tokens)

    @command
    def try_acquire(self, key: str = "", tokens: int = 1) -> bool:
        """Take tokens if they are available now."""
        if self.wait_ms(key, tokens):
            return False
        now_us, buckets = monotonic_ms() * 1_000, self.full_at_us
        if len(buckets) >= 10_000 and key not in buckets and next(iter(buckets.values())) > now_us:
            raise Full("10,000 keys were used within one period; spread them over more limiters")
        buckets[key] = max(buckets.pop(key, 0), now_us) + tokens * self.interval_us
        while buckets[oldest := next(iter(buckets))] <= now_us:
            del buckets[oldest]
        return True

    @query
    def wait_ms(self, key: str = "", tokens: int = 1) -> int:
        """How long until these tokens are available; 0: now."""
        check_range("the key's length", len(key.encode()), 0, 80)
        check_range("tokens", tokens, 1, self.limit)
        available_us = self.full_at_us.get(key, 0) - (self.limit - tokens) * self.interval_us
        return max(0, -(-available_us // 1_000) - monotonic_ms())


class SharedRateLimiter(RateLimiter, Shared):
    """A ``RateLimiter`` for the asyncio client."""
