"""What voters, leaders and followers know of read leases; the rules are in ``leases.py``.

Times are milliseconds on the node's own clock.
"""

from collections import deque
from dataclasses import dataclass, field
from typing import Final

from quorate.consensus.quorum import EVERYTHING, Quorum
from quorate.consensus.raft.messages import LeaseRequest

NEVER_MS: Final = -(1 << 40)

PROMISE_MS_MAX: Final = 500
"""No promise is longer, nor longer than an election timeout: a node that starts waits that long."""


class Promise:
    """A voter's promise not to vote, even for itself, while a lease may rest on it.

    It counts from the first clock reading after it was given: the process may have been paused
    since the reading before.

    Args:
        length_ms: of the longest promise; 0: it gives none.
        now_ms: the current time, or an earlier one.
    """

    __slots__ = ("_until_ms", "length_ms", "untimed_ms")

    def __init__(self, length_ms: int, now_ms: int) -> None:
        self.length_ms = length_ms
        self.untimed_ms = 0  # the length of what was promised since the last clock reading
        self._until_ms = now_ms

    def give(self, length_ms: int) -> None:
        """Promise now; no earlier promise becomes shorter."""
        assert length_ms <= self.length_ms, "a restart honours every promise"
        self.untimed_ms = max(self.untimed_ms, length_ms)

    def tick(self, now_ms: int) -> None:
        """Start timing what was promised since the last clock reading."""
        if self.untimed_ms:
            self._until_ms = self.until_ms(now_ms)
            self.untimed_ms = 0

    def is_kept(self, now_ms: int) -> bool:
        """Whether the promise still forbids voting, except in a leadership transfer."""
        return self.untimed_ms > 0 or now_ms < self._until_ms

    def until_ms(self, now_ms: int) -> int:
        """The expected expiry of the promise; not before ``now_ms``."""
        return max(now_ms + self.untimed_ms, self._until_ms)


@dataclass(slots=True)
class FollowerLease:
    """A follower's lease in one term.

    Attributes:
        floor: the leader may commit up to here without this follower.
        length_ms: of the latest grant.
        read_ms: when the latest read barrier began or ended.
        ask_at_ms: no request for a lease leaves earlier.
    """

    until_ms: int = 0
    floor: int = 0
    length_ms: int = 0
    read_ms: int = NEVER_MS
    ask_at_ms: int = 0


@dataclass(slots=True)
class Holder:
    """A follower that may hold a lease; ``blame`` rises while commits wait for it."""

    until_ms: int = 0
    blame: int = 0


@dataclass(slots=True)
class RoundTrips:
    """The latest round trips of heartbeats to one member, and the ``round`` that is being timed."""

    round: int = 0
    sent_ms: int = 0
    is_echoed: bool = False
    latest_ms: deque[int] = field(default_factory=lambda: deque(maxlen=5))

    @property
    def shortest_ms(self) -> int:
        """The member's distance, without the delays of a busy machine."""
        return min(self.latest_ms, default=0)


class LeaderLeases:
    """A leader's own lease, and those that it grants, in one term.

    Attributes:
        until_ms: the end of its own lease. A leader that is a quorum has one without an end.
        promised: by voter, until when its promise certainly lasts.
        is_barred: TimeoutNow was sent, so promises prove nothing any more.
        read_ms, ask_at_ms: as for a follower.
        requests: by follower, the request that is not answered yet.
        has_news: for the next clock reading: a request, a promise or an echo.
        is_renewed: its own lease was extended for the requests.
        suspended_until_ms: by follower, when it may have a lease again.
        stored_index: what a quorum had stored at the last tick.
        delayed_index: the last entry that was counted as delayed.
        timed_until_ms: heartbeats are timed until then, so only while somebody wants leases.
        round_trip_ms: to a quorum.
    """

    def __init__(self, node_id: int, quorum: Quorum) -> None:
        self.promised = {node_id: EVERYTHING}
        self.until_ms = quorum.committed(self.promised)
        self.is_barred = False
        self.read_ms = NEVER_MS
        self.ask_at_ms = 0

        self.requests: dict[int, LeaseRequest] = {}
        self.has_news = self.is_renewed = False
        self.holders: dict[int, Holder] = {}
        self.suspended_until_ms: dict[int, int] = {}
        self.stored_index = self.delayed_index = 0

        self.timed_until_ms = NEVER_MS
        self.round_trips: dict[int, RoundTrips] = {}
        self.round_trip_ms = 0

    def recount(self, quorum: Quorum) -> None:
        """Let the lease last as long as the promises of this quorum."""
        self.until_ms = 0 if self.is_barred else quorum.committed(self.promised)

    def bar(self) -> None:
        """Give up leases for the rest of the term."""
        self.is_barred, self.until_ms = True, 0

    def time_round(self, round_: int, nodes: list[int], now_ms: int) -> None:
        """Time a round that is sent now, for each of these members that owes no timed echo."""
        for node in nodes:
            trips = self.round_trips.setdefault(node, RoundTrips())
            if not trips.round:
                trips.round, trips.sent_ms = round_, now_ms

    def note_echo(self, node: int, round_: int) -> None:
        """Let the next clock reading end a round trip."""
        trips = self.round_trips.get(node)
        if trips is not None and 0 < trips.round <= round_:
            trips.is_echoed = self.has_news = True


@dataclass(slots=True)
class LeaseCounts:
    """For monitoring; ``LeaseStatistics`` in ``consensus/engine.py`` describes them."""

    obtained: int = 0
    refused: int = 0
    delayed_commits: int = 0
