"""Latency histograms: the timings that pure code cannot measure.

Other metrics are counted where they occur and read at scrape time (``metric_catalogue.py``).
Observations are per fsync, batch, tick, snapshot or garbage collection, never per request; each
costs a few comparisons.

Invariant: a histogram is cumulative, never overflows and has a fixed size.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

FINE_SECONDS = (
    *(0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5),
    *(1.0, 2.5, 5.0),
)
COARSE_SECONDS = (0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 30.0, 60.0, 300.0)
BATCHES_TIMED_MAX = 10_000


class Histogram:
    """Counts observations by size.

    Args:
        bounds: upper bounds of the buckets, inclusive, rising; one more bucket takes the rest.
    """

    def __init__(self, bounds: Sequence[float] = FINE_SECONDS) -> None:
        assert list(bounds) == sorted(set(bounds))
        self.bounds = tuple(float(bound) for bound in bounds)
        self.counts = [0] * (len(bounds) + 1)
        self.total = 0.0
        self.maximum = 0.0

    def observe(self, value: float) -> None:
        """Count one observation."""
        bucket = 0
        for bound in self.bounds:  # most values are in the first few buckets
            if value <= bound:
                break
            bucket += 1
        self.counts[bucket] = self.counts[bucket] + 1
        self.total += value
        if value > self.maximum:
            self.maximum = value

    @property
    def count(self) -> int:
        """Total number of observations."""
        return sum(self.counts)


class BatchTimer:
    """Times batches through one stage, at a few operations per turn."""

    def __init__(self, histogram: Histogram) -> None:
        self._histogram = histogram
        self._newest = 0
        self.last_seconds = 0.0  # duration of the last finished batch
        # (newest batch number, start time); on overflow the oldest is dropped untimed
        self._in_flight: deque[tuple[int, float]] = deque(maxlen=BATCHES_TIMED_MAX)

    def begin(self, number: int, now_seconds: float) -> None:
        """Start timing the batches up to this number that are not timed yet."""
        if number > self._newest:
            self._newest = number
            self._in_flight.append((number, now_seconds))

    def end(self, number: int, now_seconds: float) -> None:
        """Finish timing the batches up to this number."""
        in_flight = self._in_flight
        while in_flight and in_flight[0][0] <= number:
            seconds = now_seconds - in_flight.popleft()[1]
            # On a single node a batch can be applied in the turn at whose end it was stamped.
            self.last_seconds = max(0.0, seconds)
            self._histogram.observe(self.last_seconds)


class Stages:
    """Per-stage latency of the writes of this node's clients.

    A slow write waited in one of them:
        read: for the other bytes that came in the same round of the event loop.
        gather: for the log to be free. Never on a follower: its batches gather at the leader.
        peers: for a majority to have it on disk, and for this node to hear of that.
        apply: for its batch and its neighbours to be applied.
        reply: for the answers of that turn to be written.
    The local disk is not a stage, as it works in parallel with the peers: ``Measures.disk_write``.
    """

    def __init__(self) -> None:
        self.read = Histogram()
        self.gather = Histogram()
        self.peers = Histogram()
        self.apply = Histogram()
        self.reply = Histogram()
        self._gathering = BatchTimer(self.gather)
        self._replicating = BatchTimer(self.peers)

    def by_name(self) -> dict[str, Histogram]:
        """The stages, in the order in which a write passes them."""
        return {name: getattr(self, name) for name in ("read", "gather", "peers", "apply", "reply")}

    @property
    def round_seconds(self) -> float:
        """How long the last batch took from leaving until a majority had it."""
        return self._replicating.last_seconds

    def submitted(self, number: int, woken_seconds: float, now_seconds: float) -> None:
        """Batches up to this number were made of what came in since ``woken_seconds``."""
        self.read.observe(now_seconds - woken_seconds)
        self._gathering.begin(number, now_seconds)

    def left(self, number: int, now_seconds: float) -> None:
        """Batches up to this number are in the leader's log, or on their way to the leader."""
        self._gathering.end(number, now_seconds)
        self._replicating.begin(number, now_seconds)

    def applied(self, number: int, begin_seconds: float, end_seconds: float) -> None:
        """The turn between these times applied batches up to this number."""
        self._replicating.end(number, begin_seconds)
        self.apply.observe(end_seconds - begin_seconds)


@dataclass(slots=True)
class Measures:
    """Everything that one process measures.

    Attributes:
        disk_write: one write and sync of the log.
        commit: from submitting a batch of this node's clients to applying it here.
        stages: write latency by stage.
        loop_delay: how late the event loop came to its tick.
        snapshot_write: from beginning a snapshot of our own until it is durable.
        snapshot_load: loading a snapshot of the leader.
        gc_pause: one garbage collection pause.
        turns: turns of the driver; a process that takes none makes no progress.
        disk_stalls: writes that took longer than ``slow_disk``.
        snapshots_given_up: snapshots of our own for which there was no space.
    """

    disk_write: Histogram = field(default_factory=Histogram)
    commit: Histogram = field(default_factory=Histogram)
    stages: Stages = field(default_factory=Stages)
    loop_delay: Histogram = field(default_factory=Histogram)
    snapshot_write: Histogram = field(default_factory=lambda: Histogram(COARSE_SECONDS))
    snapshot_load: Histogram = field(default_factory=lambda: Histogram(COARSE_SECONDS))
    gc_pause: Histogram = field(default_factory=Histogram)
    turns: int = 0
    disk_stalls: int = 0
    snapshots_given_up: int = 0
