"""Whether the next entry waits a moment for clients that are about to ask again.

Most clients ask, wait for the answer, and ask again. Answered together they come back together, but
not at one instant: the leader's own at once, those of other nodes a few hundred microseconds later.
Whoever proposes the first of them at once splits the crowd, and from then on it stays split: two or
three small entries take turns, each at the price of a large one. With sixteen such clients half of
all CPU went into that.

So the leader notes how much was on its way together in the last round, and lets the next entry wait
until nearly as much has gathered; for a moment after the round at most. Whether that pays is tried
out, not assumed: when more waits were in vain than paid, nobody waits for many rounds, and next
time for twice as many. So whoever writes now and then, or in no rhythm, pays a moment once in
hundreds of writes.

Knows sizes in bytes and neither clocks nor clients; whoever has a clock says when the wait is over.

Invariants:
    * large rounds never wait: they fill entries by themselves, and their parts overlap with profit
    * nothing waits longer than until the round on its way is committed, and a moment after it
"""

from __future__ import annotations

from typing import Final

CROWD_BYTES_MAX: Final = 16 << 10
"""Rounds above this do not wait. About a hundred small writes."""

ROUNDS_MIN: Final = 16
ROUNDS_MAX: Final = 256
"""So many rounds pass after waits in vain before the next one is tried."""

CREDIT_MAX: Final = 16
"""So many waits in vain in a row are forgiven to a crowd that was always there: a client may be
late now and then, and what one wait in vain costs is less than what one that pays saves."""


class GroupCommitDelay:
    """Decides when what has gathered is enough for the next entry."""

    __slots__ = (
        "_credit",
        "_crowd_bytes",
        "_in_flight_bytes",
        "_is_patient",
        "_last_wait",
        "_most_bytes",
        "_rest",
        "_rounds",
        "waiting",
    )

    def __init__(self) -> None:
        self._last_wait = 0
        self._rounds = ROUNDS_MIN  # how long to go without waiting after the next wait in vain
        self.begin()

    def begin(self) -> None:
        """A leadership begins: nothing is known of its clients."""
        self._is_patient = False
        self._credit = 0  # waits that paid, as far as they excuse one that did not
        self.waiting = 0  # number of the wait that ``give_up`` will end; 0: none
        self._rest = ROUNDS_MIN  # rounds until waiting is tried
        self._in_flight_bytes = 0
        self._most_bytes = 0  # that were in flight or gathered, at one time of this round
        self._crowd_bytes = 0  # the same for the last round

    def is_enough(self, gathered_bytes: int, *, is_round_over: bool) -> bool:
        """Whether to propose now.

        Args:
            gathered_bytes: what waits to be proposed, more than nothing.
            is_round_over: whether nothing that was proposed is still on its way.
        """
        if not self._is_patient:
            return True
        return is_round_over and gathered_bytes * 8 >= self._crowd_bytes * 7

    def wait(self) -> int:
        """The round is over, and what gathered is not enough: call ``give_up`` with this number."""
        self._last_wait += 1
        self.waiting = self._last_wait
        return self.waiting

    def give_up(self, number: int) -> None:
        """The moment is over. If that wait still lasts, waiting does not pay."""
        if number == self.waiting != 0:
            self.waiting = 0
            self._credit -= 1
            if self._credit < 0:
                self._is_patient = False
                self._credit = 0
                self._rest = self._rounds
                self._rounds = min(self._rounds * 2, ROUNDS_MAX)
            else:
                self._crowd_bytes = 0  # go now, and count anew

    def proposed(self, size_bytes: int) -> None:
        """So much was proposed."""
        self._in_flight_bytes += size_bytes
        self._most_bytes = max(self._most_bytes, self._in_flight_bytes)
        if self.waiting:  # it paid
            self.waiting = 0
            self._credit = min(self._credit + 1, CREDIT_MAX)
            self._rounds = ROUNDS_MIN
        if self._most_bytes > CROWD_BYTES_MAX:
            self._is_patient = False
            self._rest = ROUNDS_MIN
        elif not self._is_patient:
            self._rest -= 1
            self._is_patient = self._rest <= 0

    def committed(self, size_bytes: int, gathered_bytes: int) -> None:
        """So much of it was committed; so much has gathered meanwhile.

        Whoever takes turns is in one of the two at this moment, and only once: so the sum is the
        crowd. Sums over a time would count clients that came back in it twice, and who waits for
        more than there are waits in vain.
        """
        self._most_bytes = max(self._most_bytes, self._in_flight_bytes + gathered_bytes)
        self._in_flight_bytes -= size_bytes

    def round_over(self) -> None:
        """Nothing is in flight any more."""
        assert self._in_flight_bytes == 0
        self._crowd_bytes, self._most_bytes = self._most_bytes, 0
