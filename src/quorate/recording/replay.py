"""Feeds recorded inputs to the server of a checkpoint, and checks that it does what the node did.

It checks each turn against its checksum, every field of the server against each later checkpoint,
and the state digest against the one that a stopping node recorded. It needs the sources, not the
compiled modules (``image.py``).
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from quorate.compiling import sources
from quorate.errors import BadInput, QuorateError, RemoteProtocolError, UsageError
from quorate.recording import tape
from quorate.recording.checkpoint import CheckpointLoader
from quorate.recording.image import ImageError, decode, first_difference
from quorate.recording.objects import NO_CLASSES, Classes, differing_object, ignored
from quorate.recording.recorded_server import RecordedServer
from quorate.recording.ring import Segment, read_blocks, read_segments
from quorate.recording.tape import Record
from quorate.service.server import CoordinationServer

_METHODS = {
    tape.TICK: ("tick", 2),
    tape.CLOCK: ("observe_clock", 1),
    tape.PEER: ("peer_received", 3),
    tape.PERSISTED: ("persisted", 1),
    tape.END_DELAY: ("end_commit_delay", 1),
    tape.TAKE: ("take", 0),
    tape.PULL: ("pull_snapshot", 0),
}
"""By kind of record: the method, and how many of the record's fields are its arguments."""


class Diverged(QuorateError):
    """The replayed server did not do what the node did."""


class Step(NamedTuple):
    """One input: a method of the server, ``pull_snapshot`` or ``stop``; its time since 1970."""

    time_us: int
    method: str
    arguments: tuple[Any, ...]

    def as_call(self) -> tuple[str, tuple[Any, ...]]:
        """Name and arguments for display; for ``control``, the class and fields of its event."""
        if self.method == "control":
            return type(self.arguments[0]).__name__, tuple(self.arguments[0])
        return self.method, self.arguments


class Player:
    """Runs records on the server of a checkpoint.

    Attributes:
        steps: number of inputs so far.
        turns: number of turns that matched their checksums.
        checkpoints: number of later checkpoints that were equal to the server.
        stop_reason: set if the node stopped with the state digest that the server has.
    """

    def __init__(self, checkpoint: bytes, classes: Classes = NO_CLASSES) -> None:
        if sources.is_compiled():
            raise UsageError(f"a replay needs the Python sources; set {sources.VARIABLE}=1")
        self._loader = CheckpointLoader(self._answer, classes)
        self._records: Iterator[Record] = iter(())
        self._snapshot: Iterator[bytes] = iter(())
        self.server: CoordinationServer = self._loader.load(checkpoint)
        self.steps = self.turns = self.checkpoints = 0
        self.stop_reason: str | None = None

    def read(self, records: Iterable[Record]) -> Iterator[Step]:
        """The inputs among the records. Pass each to ``run`` before asking for the next."""
        self._records = self._with_folds(records)
        for record in self._records:
            yield step_of(record)

    def _with_folds(self, records: Iterable[Record]) -> Iterator[Record]:
        for record in records:
            if record.kind == tape.FOLD:
                self.server.service.words.view.held.digest()
            else:
                yield record

    def run(self, step: Step) -> Any:
        """Give one input to the server, and return its result.

        Raises:
            Diverged: the server did not do what the node did.
        """
        self.steps += 1
        server, (_, method, arguments) = self.server, step
        if method == "take":
            turn = server.take()
            if self._expect(tape.OUTPUT).first != tape.output_checksum(turn):
                raise Diverged("the turn's messages or replies differ from the node's")
            if turn.save_snapshot is not None:
                self._snapshot = turn.save_snapshot.chunks
            self.turns += 1
            return turn
        if method == "peer_received":
            with suppress(RemoteProtocolError):  # the node closed that link, and went on
                server.peer_received(*arguments)
        elif method == "pull_snapshot":
            next(self._snapshot, None)
        elif method == "install":
            server.install(arguments[0], iter(self._answer, None))
        elif method == "stop":
            index, digest, reason = arguments
            if (index, digest) != (server.replica.applied_index, server.replica.digest()):
                raise Diverged(f"the node stopped with digest {digest:016x} at index {index}")
            self.stop_reason = reason
        else:
            return getattr(server, method)(*arguments)
        return None

    def compare(self, checkpoint: bytes) -> None:
        """Compare every field of the server with the node's checkpoint of this moment.

        Raises:
            Diverged: one differs.
        """
        node = self._loader.load(checkpoint)
        path = first_difference(self.server, node, ignored()) or differing_object(self.server, node)
        if path is not None:
            raise Diverged(f"{path} differs from the node's next checkpoint")
        self.checkpoints += 1

    def _answer(self) -> Any:
        return decode(self._expect(tape.ANSWER).data)

    def _expect(self, kind: int) -> Record:
        record = next(self._records, None)
        if record is None or record.kind != kind:
            raise Diverged("the node took another path through this input, or failed in it")
        return record


def step_of(record: Record) -> Step:
    """Decode the record of an input."""
    kind, time_us, first, second, data = record
    if kind == tape.CLIENT:
        return Step(time_us, "client_received", (first, data, second))
    if kind in _METHODS:
        method, count = _METHODS[kind]
        return Step(time_us, method, record[2 : 2 + count])
    if kind == tape.INSTALL:
        return Step(time_us, "install", (decode(data),))
    if kind == tape.END:
        return Step(time_us, "stop", (first, *decode(data)))
    if kind != tape.CALL:
        raise Diverged("the node asked for a random number or another answer; the replay did not")
    step = Step(time_us, *decode(data))
    if step.method.startswith("_") or step.method not in vars(RecordedServer):
        raise ImageError(f"{step.method!r} is not an input of the server")
    return step


class Replay(Player):
    """Runs consecutive segments of one process; iterate over it for the steps.

    Raises:
        BadInput: a file is damaged, or does not fit this release.
    """

    def __init__(self, segments: Sequence[Segment], classes: Classes = NO_CLASSES) -> None:
        self._segments = segments
        first = segments[0]
        assert first.checkpoint is not None
        try:
            super().__init__(b"".join(read_blocks(first.checkpoint)), classes)
        except ImageError as error:
            reason = f"cannot load this checkpoint of quorate {first.header.release!r}: {error}"
            reason = reason.encode("unicode_escape").decode()  # it may quote the file
            raise BadInput(str(first.checkpoint), 0, reason) from None

    def __iter__(self) -> Iterator[Step]:
        for segment in self._segments:
            if segment is not self._segments[0] and segment.checkpoint is not None:
                self.compare(b"".join(read_blocks(segment.checkpoint)))
            yield from self.read(records_of(segment))


def records_of(segment: Segment) -> Iterator[Record]:
    """A segment's records, with times since 1970."""
    for block in islice(read_blocks(segment.inputs), 1, None):
        yield from tape.read_records(block, segment.header.offset_us)


def read_spans(directory: Path | str) -> list[list[Segment]]:
    """Divide a recording into spans: segments without a gap, of which the first has a checkpoint.

    Raises:
        BadInput: there is none.
    """
    spans: list[list[Segment]] = []
    for segment in read_segments(Path(directory)):
        if spans and segment.header.continues and spans[-1][-1].number == segment.number - 1:
            spans[-1].append(segment)
        elif segment.checkpoint is not None:
            spans.append([segment])
    if not spans:
        reason = "no recording with a checkpoint is here; give the directory of a node's --record"
        raise BadInput(str(directory), 0, reason)
    return spans
