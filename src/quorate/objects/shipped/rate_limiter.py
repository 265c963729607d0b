"""A replicated rate limiter: one token bucket per key.

A bucket is stored as the time at which it is full again (the generic cell rate algorithm). A token
takes a whole number of microseconds, rounded up, so these times are those of a clock that runs fast
by the same ratio. Exactly ``limit`` tokens then fit into each period.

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
    # The first is 0 for limit * interval_us. The second bounds the debts from a higher limit.
    exact_period_us: int = field(default=0, kw_only=True, metadata={"quorate.sparse": True})
    all_full_at_us: int = field(default=0, kw_only=True, metadata={"quorate.sparse": True})

    @command
    def configure(self, limit: int, per_ms: int = 1_000) -> None:
        """Allow ``limit`` tokens per period, also in one burst. Used tokens stay used."""
        check_range("per_ms", per_ms, 1)
        check_range("limit", limit, 1, per_ms * 1_000)
        old_limit, old_interval_us, old_period_us = self.limit, self.interval_us, self._period_us()
        if (limit, per_ms * 1_000) == (old_limit, old_period_us):
            return
        now_ms = monotonic_ms()
        old_now_us = self._clock_us(now_ms)
        self._forgive(old_now_us)
        self.limit, self.exact_period_us = limit, per_ms * 1_000
        self.interval_us = interval_us = -(-per_ms * 1_000 // limit)
        now_us = self._clock_us(now_ms)
        self.full_at_us = {
            key: min(now_us - (old_now_us - at_us) * interval_us // old_interval_us, 2**62)
            for key, at_us in self.full_at_us.items()
            if at_us > old_now_us
        }
        self.all_full_at_us = self._clock_us(now_ms - -old_period_us // 1_000 + per_ms)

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
        now_us = self._clock_us(monotonic_ms())
        self._forgive(now_us)
        buckets = self.full_at_us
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
        at_us, burst_us = self.full_at_us.get(key, 0), self.limit * self.interval_us
        at_us = min(at_us, self.all_full_at_us or at_us) - burst_us + tokens * self.interval_us
        return max(0, -(-at_us * self._period_us() // (burst_us * 1_000)) - monotonic_ms())

    def _period_us(self) -> int:
        return self.exact_period_us or self.limit * self.interval_us

    def _clock_us(self, time_ms: int) -> int:
        return time_ms * 1_000 * self.limit * self.interval_us // self._period_us()

    def _forgive(self, now_us: int) -> None:
        """One old period after a change, drop what keys have used above the new limit."""
        if 0 < (last_us := self.all_full_at_us) <= now_us + self.limit * self.interval_us:
            self.full_at_us = {key: min(at_us, last_us) for key, at_us in self.full_at_us.items()}
            self.all_full_at_us = 0


class SharedRateLimiter(RateLimiter, Shared):
    """A ``RateLimiter`` for the asyncio client."""
