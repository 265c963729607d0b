"""Adaptive group commit delay: briefly hold the next entry for clients about to send again.

Closed-loop clients that are answered together return together, but those of other nodes arrive a
few hundred microseconds after the leader's own. Proposing the first arrivals at once splits the
group permanently into two or three small entries, each as costly as a large one. With sixteen such
clients that wastes half of the CPU.

So the leader measures the bytes outstanding in the last round, and delays the next entry until
nearly as many are queued or the driver's timer fires. If more delays time out than succeed, it
stops delaying, with exponential backoff. Irregular writers are thus delayed once in hundreds of
writes. This module sees only byte counts, not clocks or clients.

Locks change who comes back: a contender that must wait sends nothing, and one that is granted its
lock sends the release. With that correction, a release shares an entry with the former holder's
next create.

Invariants:
    * large rounds never wait: they fill entries anyway, and benefit from pipelining
    * a batch waits at most until the round in flight commits, plus one timer period or a hold
"""

from typing import Final

ROUND_BYTES_MAX: Final = 64 << 10
"""Rounds larger than this are not delayed. About three hundred small writes."""

ROUNDS_MIN: Final = 16
ROUNDS_MAX: Final = 256
"""Bounds of the backoff: the number of rounds before delaying is tried again."""

CREDIT_MAX: Final = 16
"""Maximum number of consecutive timeouts tolerated after successful delays. Clients are sometimes
late, and a timeout costs less than a successful delay saves.
"""

RELEASE_BYTES_MIN: Final = 96
CONTENDER_BYTES_MAX: Final = 256
"""Guesses at a lock's delete and its create. Both err towards less delay."""

PERIOD_BYTES: Final = 1 << 10
PERIODS_MAX: Final = 8
"""A hold lasts one timer period, or one for every so many bytes: about ten commands."""


class GroupCommitDelay:
    """Decides when enough bytes are queued for the next entry."""

    def __init__(self) -> None:
        self._last_wait = 0
        self._rounds = ROUNDS_MIN  # length of the next backoff
        self.begin()

    def begin(self) -> None:
        """Reset the estimates at the start of a leadership."""
        self._is_enabled = False
        self._credit = 0  # successful delays; each offsets one timeout
        self.waiting = 0  # number of the wait that ``give_up`` will end; 0: none
        self._rest = ROUNDS_MIN  # rounds until waiting is tried
        self._in_flight_bytes = 0
        self._peak_bytes = 0  # peak of in-flight plus queued bytes in this round
        self._expected_bytes = 0  # the same for the last round
        self._is_hurried = self.is_held = self._was_held = False
        self._periods = self._waited = 0  # of the timer, for a hold

    def is_enough(self, queued_bytes: int, *, is_round_over: bool) -> bool:
        """Whether to propose now.

        Args:
            queued_bytes: bytes waiting to be proposed; positive.
            is_round_over: whether all proposed entries are committed.
        """
        if not self._is_enabled or self._is_hurried:
            return True
        return is_round_over and queued_bytes * 8 >= self._expected_bytes * 7

    def expect_holders(self, change: int) -> None:
        """Correct the next round by the waiters that were granted a lock, less those that began."""
        self._expected_bytes += change * (RELEASE_BYTES_MIN if change > 0 else CONTENDER_BYTES_MAX)

    def hold(self, queued_bytes: int) -> None:
        """Wait for a batch that belongs with those queued, until ``hurry`` or the timer."""
        self._periods = min(queued_bytes // PERIOD_BYTES, PERIODS_MAX)
        self.is_held = not self._was_held  # or a stream of such batches could keep them for ever

    def hurry(self) -> None:
        """Neither delay nor measure this round: it has a batch that those clients wait for."""
        self._was_held |= self.is_held
        self._is_hurried, self.is_held, self.waiting = True, False, 0

    def wait(self) -> int:
        """Start a delay; return the number to pass to ``give_up`` when the timer fires."""
        self._last_wait += 1
        self.waiting = self._last_wait
        return self.waiting

    def give_up(self, number: int) -> None:
        """Time out the delay with this number, if it is still running."""
        if number == self.waiting != 0 and self.is_held:
            self.waiting, self._waited = 0, self._waited + 1
            if self._waited >= self._periods:
                self.hurry()
        elif number == self.waiting != 0:
            self.waiting = 0
            self._credit -= 1
            if self._credit < 0:
                self._is_enabled = False
                self._credit = 0
                self._rest = self._rounds
                self._rounds = min(self._rounds * 2, ROUNDS_MAX)
            else:
                self._expected_bytes = 0  # propose now, and measure again

    def proposed(self, size_bytes: int) -> None:
        """Record a proposed entry."""
        self._was_held, self._waited = False, 0
        self._in_flight_bytes += size_bytes
        self._peak_bytes = max(self._peak_bytes, self._in_flight_bytes)
        if self.waiting:  # the delay succeeded
            self.waiting = 0
            self._credit = min(self._credit + 1, CREDIT_MAX)
            self._rounds = ROUNDS_MIN
        if self._peak_bytes > ROUND_BYTES_MAX:
            self._is_enabled = False
            self._rest = ROUNDS_MIN
        elif not self._is_enabled:
            self._rest -= 1
            self._is_enabled = self._rest <= 0

    def committed(self, size_bytes: int, queued_bytes: int) -> None:
        """Record a commit of ``size_bytes`` while ``queued_bytes`` are queued.

        At this instant each closed-loop client is either in flight or queued, so the sum is the
        size of the group. A sum over time would count some clients twice, and delays would time
        out.
        """
        self._peak_bytes = max(self._peak_bytes, self._in_flight_bytes + queued_bytes)
        self._in_flight_bytes -= size_bytes

    def round_over(self) -> None:
        """Nothing is in flight any more."""
        assert self._in_flight_bytes == 0
        if not self._is_hurried:
            self._expected_bytes = self._peak_bytes
        self._peak_bytes, self._is_hurried = 0, False
