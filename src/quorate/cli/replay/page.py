"""Turns a playback into the run page.

Recorded messages have no ids. Links keep their order, so an arrival belongs to the oldest equal
message in flight, and those before it were lost. A message that arrives before it is sent shows
that the receiver's clock is behind; its later steps are moved by the difference.

Invariant: the page has a bounded number of turns, the latest ones.
"""

from collections import defaultdict, deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from quorate.cli.replay.text import date, describe_failure, describe_step
from quorate.consensus.engine import Engine
from quorate.consensus.entry import Recovered, SnapshotMeta
from quorate.consensus.log import Log
from quorate.recording import tape
from quorate.recording.image import fields_of
from quorate.recording.playback import Outcome, Playback
from quorate.recording.replay import Step, records_of
from quorate.runpage.labels import describe_batch
from quorate.runpage.writer import RunWriter, watched
from quorate.service.server import CoordinationServer, ServerTurn

TURNS_MAX = 40_000
_ENTRIES_MAX = 1_000  # of the log at the start
_IN_FLIGHT_MAX = 5_000
_END_US = 100_000  # a span that ends this close to the end of the replay is only cut off
_EVENTS = {
    "LinkOpened": "Node {node} is connected to node {0}",
    "LinkClosed": "Node {node} loses its connection to node {0}",
    "client_opened": "Node {node} accepts client connection {0}",
    "TransferLeadership": "Node {node} is asked to transfer leadership",
    "ChangeMembership": "Node {node} is asked to change the membership",
}
_CALLS = ("DiskSpace", "SnapshotFailed")


def first_shown_us(playback: Playback) -> int:
    """The time from which ``TURNS_MAX`` turns remain; 0 if there are fewer."""
    times: list[int] = []
    for span in playback.spans:
        for segment in reversed(span):
            if len(times) < TURNS_MAX or segment.ended_us() > times[0]:
                turns = (each.time_us for each in records_of(segment) if each.kind == tape.TAKE)
                times += (time_us for time_us in turns if time_us <= playback.until_us)
                times = sorted(times)[-TURNS_MAX:]
    return times[0] if len(times) == TURNS_MAX else 0


@dataclass(slots=True)
class _Link:
    """One direction. Messages are known by their hash, and have a number or an arrival time."""

    in_flight: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=_IN_FLIGHT_MAX))
    early: dict[int, int] = field(default_factory=dict)
    is_closed: bool = False


class PageObserver:
    """Writes the steps since a time to ``writer``."""

    def __init__(self, playback: Playback, since_us: int, *, shows_data: bool) -> None:
        headers = [span[0].header for span in playback.spans]
        self.since_us = max(since_us, min(header.began_us for header in headers))
        self._playback = playback
        self._shows_data = shows_data
        self._now_us = 0
        self._recorded = {header.node_id for header in headers}
        self._engines: dict[int, Engine] = {}
        self._links: defaultdict[tuple[int, int], _Link] = defaultdict(_Link)
        self._has_failed = False
        self.writer = RunWriter(
            lambda: self._now_us,
            title=f"Recording of cluster {headers[0].cluster_id[:8]}",
            about=f"from {date(self.since_us)} UTC · "
            + ("with clients' data" if shows_data else "no paths, values, addresses or passwords"),
        )
        self.writer.label = partial(describe_batch, shows_paths=shows_data)

    def before(self, server: CoordinationServer, step: Step, number: int) -> None:  # noqa: ARG002
        node, writer, replica = server.node_id, self.writer, server.replica
        time_us = step.time_us + self._playback.offsets_us[node] - self.since_us
        if time_us < 0 or self._has_failed:
            return
        self._now_us = max(self._now_us, time_us)
        if node not in self._engines:
            self._engines[node] = replica.engine
            writer.started(node, replica.engine, _recovered(replica.engine), replica.applied_index)
        # Only for this step: between steps, the server is compared with checkpoints.
        replica.engine = watched(
            replica.engine, partial(writer.stepped, node), partial(writer.took, node)
        )
        name, arguments = step.as_call()
        if name == "peer_received":
            self._arrive(node, *arguments)
        elif name in _EVENTS:
            writer.event(_EVENTS[name].format(*arguments, node=node) + ".", node)
        elif name in _CALLS:
            writer.event(f"Node {node}: {describe_step(step, shows_data=False)}", node)
        if name in ("LinkOpened", "LinkClosed"):
            link = self._links[node, arguments[0]]
            link.is_closed = name == "LinkClosed"
            if not link.is_closed:
                self._lose(link, len(link.in_flight), "cut")

    def after(self, server: CoordinationServer, step: Step, result: Any) -> None:  # noqa: ARG002
        node = server.node_id
        if node in self._engines and not self._has_failed:
            server.replica.engine = self._engines[node]
            if isinstance(result, ServerTurn):
                self._send(node, result.sends)
                for closed in result.closed_connections:
                    message = f"Client connection {closed[0]} of node {node} ends: {closed.reason}."
                    self.writer.event(message, node)
                if result.fatal is not None:
                    self.writer.event(f"Node {node} finds a fatal error; see its log", node)

    def ended(self, outcome: Outcome) -> None:
        node = outcome.node_id
        if self._has_failed or self._engines.pop(node, None) is None:
            return
        if outcome.failure is not None:
            self._fail(outcome, outcome.failure)
        elif outcome.is_digest_compared or self._playback.until_us - outcome.ended_us > _END_US:
            why = "it shut down" if outcome.is_digest_compared else "its recording ends"
            self.writer.down(node, why)
            for peer in self._recorded:
                link = self._links[peer, node]
                self._lose(link, len(link.in_flight), "down")

    def finish(self) -> RunWriter:
        """End the run."""
        failed = [each for each in self._playback.outcomes if each.failure is not None]
        if not failed:
            self.writer.end("The replay matches the recording.")
        elif not self._has_failed and failed[0].failure is not None:
            self._fail(failed[0], failed[0].failure)
        return self.writer

    def _fail(self, outcome: Outcome, error: Exception) -> None:
        self._has_failed = True
        seen = describe_failure(error, shows_data=self._shows_data)
        self.writer.violated(
            "replay",
            "A replayed node does what the recorded one did, without an exception.",
            f"step {outcome.node_id}:{outcome.failed_step} at {date(outcome.ended_us)}: {seen}",
            nodes=[outcome.node_id],
        )

    def _send(self, node: int, sends: Iterable[tuple[int, int, bytes]]) -> None:
        for peer, channel, payload in sends:
            link, key = self._links[node, peer], hash((channel, payload))
            if peer not in (self._recorded if link.is_closed else self._engines):
                continue  # its fate is unknown
            number = self.writer.sent(node, peer, channel, payload)
            if link.is_closed:
                self.writer.lost(number, "cut" if peer in self._engines else "down")
            elif key in link.early:
                offsets_us = self._playback.offsets_us
                offsets_us[peer] = max(offsets_us[peer], self._now_us - link.early.pop(key))
                self.writer.arrived(number)
            else:
                link.in_flight.append((key, number))

    def _arrive(self, node: int, peer: int, channel: int, payload: bytes) -> None:
        link, key = self._links[peer, node], hash((channel, payload))
        place = next((at for at, (sent, _) in enumerate(link.in_flight) if sent == key), None)
        if place is not None:
            self._lose(link, place, "lost")
            self.writer.arrived(link.in_flight.popleft()[1])
            link.early.clear()
        elif peer in self._engines and len(link.early) < _IN_FLIGHT_MAX:
            link.early.setdefault(key, self._now_us - self._playback.offsets_us[node])

    def _lose(self, link: _Link, count: int, why: str) -> None:
        for _ in range(count):
            self.writer.lost(link.in_flight.popleft()[1], why)


def _recovered(engine: Engine) -> Recovered:
    """The end of a running engine's log. Every engine keeps a ``Log`` in its state."""
    parts: deque[object] = deque([engine])
    while not isinstance(log := parts.popleft(), Log):
        parts += fields_of(log).values()
    entries = log.entries[-_ENTRIES_MAX:]
    base = log.last_index - len(entries)
    snapshot = SnapshotMeta(base, log.epoch_at(base) or 0, b"") if base else None
    return Recovered(snapshot=snapshot, entries=entries)
