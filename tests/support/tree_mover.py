"""The real mover on bare trees, one request at a time, so that a test can act between any two."""

import random
from collections.abc import Callable, Iterator
from typing import Any

from quorate.client.core.groups.mover import Mover
from quorate.client.core.groups.procedure import Await, Pause, Procedure, SessionIn
from quorate.client.errors import error_of
from quorate.protocol.shards import ShardMap
from quorate.protocol.zookeeper import REPLY_HEADER, WRITES
from quorate.protocol.zookeeper_client import Part


class TreeMover:
    """A mover and its context.

    Args:
        supervisors: by group, sessions with ``id``, ``tree``, ``send`` and ``ask``.
    """

    is_closing = False
    request_bytes_max = 1 << 20

    def __init__(self, supervisors: dict[int, Any], source: int, slice_bytes: int = 300) -> None:
        self._supervisors, self._source = supervisors, source
        self.rng, self.now_ms, self.result = random.Random(1), 0, None
        self.mover = Mover(self, source, slice_bytes)
        self._spawned: list[Procedure[Any]] = []

    def sign(self, _home: int, number: int) -> int:
        return number

    def spawn(self, work: Procedure[None]) -> None:
        """It runs to its end before the mover's next step."""
        self._spawned.append(work)

    @property
    def shards(self) -> ShardMap:
        return self._supervisors[self._source].tree.state.group.shards

    def steps(self, work: Procedure[str]) -> Iterator[tuple[int, Part]]:
        """Yield the group and the request before each is sent; ``result`` is set at the end."""
        self.result = yield from self._run(work)

    def _run(self, work: Procedure[Any]) -> Iterator[tuple[int, Part]]:
        answer: Any = None
        while True:
            try:
                step = work.send(answer)
            except StopIteration as end:
                return end.value
            spawned, self._spawned = self._spawned, []
            for each in spawned:
                yield from self._run(each)
            if isinstance(step, Await):
                answer = None
            elif isinstance(step, Pause):
                self.now_ms, answer = self.now_ms + 50 * step.duration_ms, None
            elif isinstance(step, SessionIn):
                answer = self._supervisors[step.group].id
            else:
                answer = []
                for group, _, request in step:
                    yield group, Part(request.opcode, request.body)
                    answer.append(self._answer(group, request))

    def move(self, path: bytes, between: Callable[[int, Part], object] = lambda *_: None) -> str:
        """Run one move to its end."""
        for group, part in self.steps(self.mover.move(path)):
            between(group, part)
        return self.result

    def until(self, path: bytes, opcode: int) -> tuple[Iterator[tuple[int, Part]], Part]:
        """Stop a move before its first request of a kind; return the rest, and that request."""
        rest = self.steps(self.mover.move(path))
        return rest, next(part for _, part in rest if part.opcode == opcode)

    def sweep(self) -> None:
        """Until nothing is left to sweep."""
        while self._supervisors[self._source].tree.state.group.moves.sweeps:
            list(self.steps(self.mover.sweep()))

    def _answer(self, group: int, request: Any) -> Any:
        supervisor, part = self._supervisors[group], Part(request.opcode, request.body)
        reply = supervisor.send(part) if part.opcode in WRITES else supervisor.ask(part)
        if reply.error:
            return error_of(reply.error, request.name, request.path)
        return request.decode(
            REPLY_HEADER.pack(0, 1, reply.zxid, 0) + reply.body, REPLY_HEADER.size
        )
