"""Replays the spans of several nodes side by side, in order of time.

Each span is checked on its own, so the order between nodes matters only for display.

Invariant: at most one server per node is in memory.
"""

from bdb import BdbQuit
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from quorate.errors import BadInput, UsageError
from quorate.recording.objects import NO_CLASSES, Classes
from quorate.recording.replay import Replay, Step, read_spans
from quorate.recording.ring import Segment
from quorate.service.server import CoordinationServer

Span = list[Segment]


def select(directories: Sequence[Path], last_us: int | None, until_us: int) -> list[Span]:
    """The spans to replay, each from the newest checkpoint that is early enough.

    Raises:
        UsageError: the directories do not belong together, or have nothing for this time.
    """
    spans: list[Span] = []
    homes: dict[int, Path] = {}
    for directory in dict.fromkeys(directories):
        found = read_spans(directory)
        newest = found[-1][0].header
        if spans and newest.cluster_id != spans[0][0].header.cluster_id:
            raise UsageError(f"{directories[0]} and {directory} are of different clusters")
        if (other := homes.setdefault(newest.node_id, directory)) != directory:
            raise UsageError(f"{other} and {directory} are both of node {newest.node_id}; give one")
        # A ring may have outlived an earlier cluster.
        spans += [span for span in found if span[0].header.cluster_id == newest.cluster_id]
    spans = [[each for each in span if each.header.began_us <= until_us] for span in spans]
    spans = [span for span in spans if span]
    if not spans:
        raise UsageError("the recording begins after --until")
    if last_us is None:
        return spans
    since_us = ended_us(spans, until_us) - last_us
    return [_since(span, since_us) for span in spans if span[-1].ended_us() >= since_us]


def ended_us(spans: Sequence[Span], until_us: int) -> int:
    """When the replay will end."""
    return min(until_us, max(span[-1].ended_us() for span in spans))


def _since(span: Span, since_us: int) -> Span:
    early = [
        at for at, each in enumerate(span) if each.checkpoint and each.header.began_us <= since_us
    ]
    return span[max(early, default=0) :]


@dataclass(slots=True)
class Outcome:
    """The result of one span. ``failed_step`` counts the steps of its node."""

    node_id: int
    began_us: int
    ended_us: int
    steps: int = 0
    turns_compared: int = 0
    checkpoints_compared: int = 0
    applied_index: int = 0
    digest: str = ""
    is_digest_compared: bool = False
    failure: Exception | None = None
    failed_step: int = 0


class Observer(Protocol):
    """Follows a playback."""

    def before(self, server: CoordinationServer, step: Step, number: int) -> None:
        """A node is about to get its input with this number."""

    def after(self, server: CoordinationServer, step: Step, result: Any) -> None:
        """The node has processed it."""

    def ended(self, outcome: Outcome) -> None:
        """A span is over."""


class Playback:
    """Runs spans up to a time.

    Attributes:
        offsets_us: by node, a correction of its clock; observers may raise it.
        steps: by node, the number of inputs so far.
        break_at: the node and step before which the debugger starts.
    """

    def __init__(self, spans: Sequence[Span], until_us: int, classes: Classes = NO_CLASSES) -> None:
        self._classes = classes
        self.spans = spans
        self.until_us = until_us
        self.observers: list[Observer] = []
        self.outcomes: list[Outcome] = []
        self.offsets_us: Counter[int] = Counter()
        self.steps: Counter[int] = Counter()
        self.break_at = (0, 0)

    def run(self) -> Iterator[int]:
        """Run all steps; yields the time of each."""
        players = {
            span[0].header.node_id: self._play(span[0].header.node_id) for span in self.spans
        }
        due_us = {node: next(player) for node, player in players.items()}
        while due_us:
            node = min(due_us, key=lambda node: due_us[node] + self.offsets_us[node])
            yield due_us.pop(node)
            if (next_us := next(players[node], None)) is not None:
                due_us[node] = next_us

    def _play(self, node: int) -> Iterator[int]:
        for span in self.spans:
            header = span[0].header
            if header.node_id == node:
                yield header.began_us
                yield from self._play_span(span, Outcome(node, header.began_us, header.began_us))

    def _play_span(self, span: Span, outcome: Outcome) -> Iterator[int]:
        replay, node = Replay(span, self._classes), outcome.node_id
        server = replay.server
        try:
            for step in replay:
                if step.time_us > self.until_us:
                    break
                yield step.time_us
                self.steps[node] += 1
                outcome.ended_us = step.time_us
                for observer in self.observers:
                    observer.before(server, step, self.steps[node])
                if self.break_at == (node, self.steps[node]):
                    breakpoint()  # noqa: T100 - --break-at
                result = replay.run(step)  # look at `server` and `step`, or step into this call
                for observer in self.observers:
                    observer.after(server, step, result)
            outcome.digest = f"{server.replica.digest():016x}"
        except BadInput, OSError, BdbQuit:
            raise
        except Exception as error:  # the node's own bug, or a difference: both are results
            outcome.failure, outcome.failed_step = error, self.steps[node]
        outcome.steps, outcome.turns_compared = replay.steps, replay.turns
        outcome.checkpoints_compared = replay.checkpoints
        outcome.applied_index = server.replica.applied_index
        outcome.is_digest_compared = replay.stop_reason is not None
        self.outcomes.append(outcome)
        for observer in self.observers:
            observer.ended(outcome)
