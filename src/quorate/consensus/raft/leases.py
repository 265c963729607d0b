"""Leader leases: linearizable reads without a quorum round trip (dissertation §6.4.1).

A voter that echoes a heartbeat *promises* not to vote, even for itself, until an election timeout
has passed on its own clock. A leader whose round a quorum has echoed with promises holds a *lease*:
until it expires, no other leader can be elected, so nothing can commit without its knowledge.

    leader   |sent ............ lease ............|          election timeout / drift bound
    voter        |echoed ............ promise ............|  election timeout

The leader counts from when the round was *sent*, the voters from when they *echoed*, which is
later; so the lease ends first as long as no clock runs faster than another by more than the drift
bound. Both sides read their clocks so that an error makes the lease shorter and the promise longer:

* a round is stamped with the last tick before it was sent, a promise with the first tick after it
  was given (the process may have paused in between, leaving its time stale)
* a lease is checked against a clock reading taken after the read arrived (``Clock``): using the
  last tick, a paused leader would serve stale data (etcd #20418)

A promise outlives its process, so a starting voter honours one. A closed connection does not end
it, because the leader may still be alive and hold a lease. TimeoutNow (§3.10) overrides promises
and may be delayed arbitrarily, so a leader gives up its lease for the rest of its term before
sending it.

Roles, messages and quorums are handled elsewhere. Times are milliseconds on one node's clock.
"""

from collections import deque
from typing import Final

ROUNDING_MS: Final = 2
"""Both clocks are read in whole milliseconds: each reading may be up to one too old."""


def lease_ms(election_timeout_ms: int, drift_percent: int) -> int:
    """How long a lease lasts on its leader's clock, in ms.

    Args:
        election_timeout_ms: what voters promise, on their clocks.
        drift_percent: the drift bound: how far the fastest clock of the cluster moves while the
            slowest moves by 100, at most, over an election timeout; 100: clocks that run alike.
    """
    assert drift_percent >= 100
    return max(0, election_timeout_ms * 100 // drift_percent - ROUNDING_MS)


class Lease:
    """The leader's lease.

    Args:
        length_ms: see ``lease_ms``; 0: there are no leases.
    """

    __slots__ = ("_from_ms", "_is_barred", "_length_ms", "_rounds")

    def __init__(self, length_ms: int) -> None:
        self._length_ms = length_ms
        self._from_ms: int | None = None
        self._is_barred = False
        self._rounds: deque[tuple[int, int]] = deque()  # first round of each stamp, and the stamp

    def drop(self) -> None:
        """Drop the lease until a round sent after this call is confirmed."""
        self._from_ms = None
        self._rounds.clear()

    def bar(self) -> None:
        """Disable the lease for the rest of the term; called before sending TimeoutNow."""
        self.drop()
        self._is_barred = True

    def sent(self, round_: int, now_ms: int) -> None:
        """Record when a round was sent; ``now_ms`` must not be ahead of the clock."""
        if not self._length_ms or self._is_barred:
            return
        rounds = self._rounds
        while rounds and rounds[0][1] + self._length_ms <= now_ms:
            rounds.popleft()  # already expired, even if confirmed
        if not rounds or rounds[-1][1] < now_ms:
            rounds.append((round_, now_ms))

    def confirmed(self, round_: int) -> None:
        """A quorum has promised in answer to this round or later ones."""
        rounds = self._rounds
        while rounds and rounds[0][0] <= round_:
            self._from_ms = rounds.popleft()[1]

    def is_held(self, now_ms: int) -> bool:
        """Whether the lease is valid at ``now_ms``."""
        return now_ms < self.until_ms

    @property
    def until_ms(self) -> int:
        """When the lease expires unless renewed; 0 if there is none."""
        if self._from_ms is None or self._is_barred:
            return 0
        return self._from_ms + self._length_ms


class Promise:
    """A voter's promise not to vote while the leader's lease may be valid.

    Args:
        length_ms: the election timeout; 0: nothing is ever promised.
        now_ms: the current time, or an earlier one.
    """

    __slots__ = ("_is_fresh", "_since_ms", "length_ms")

    def __init__(self, length_ms: int, now_ms: int) -> None:
        self.length_ms = length_ms
        self._since_ms = now_ms - length_ms
        self._is_fresh = False

    def give(self) -> None:
        """Promise now; it counts from the next tick, which is the first time known to be later."""
        self._is_fresh = self.length_ms > 0

    def tick(self, now_ms: int) -> None:
        """Start timing a promise given since the last tick."""
        if self._is_fresh:
            self._is_fresh = False
            self._since_ms = now_ms

    def is_kept(self, now_ms: int) -> bool:
        """Whether the promise still forbids voting, except in a leadership transfer."""
        return self._is_fresh or now_ms - self._since_ms < self.length_ms

    def until_ms(self, now_ms: int) -> int:
        """The expected expiry of the promise; not before ``now_ms``."""
        if self._is_fresh:
            return now_ms + self.length_ms
        return max(now_ms, self._since_ms + self.length_ms)
