"""Snapshots over several groups: takes their cuts, and routes reads by the cut's shard map."""

from contextlib import suppress
from typing import Any, cast

from quorate.client.core import cuts
from quorate.client.core.cuts import Cut, InView
from quorate.client.core.groups.cutter import Cutter
from quorate.client.core.groups.listing import await_map
from quorate.client.core.groups.messages import copy_of, owner_of, path_of
from quorate.client.core.groups.procedure import Context, Procedure, Role, Send, Step
from quorate.client.core.groups.procedures import Procedures
from quorate.client.core.requests import Request, get
from quorate.client.errors import Moved, NoNode, SnapshotLost, where_of
from quorate.errors import QuorateError
from quorate.protocol.cut_turns import ASK
from quorate.protocol.shards import OWN_GROUP
from quorate.protocol.zookeeper import OpCode


class _ContextAtCut:
    """A proxy for the router whose shard map is the one at a snapshot's instant."""

    def __init__(self, context: Context, cut: Cut) -> None:
        self._context, self.shards = context, cut.shards
        if context.shards.version == cut.shards.version:  # it may have the rows of a later grant
            self.shards = cut.shards.completed((), context.shards)

    def __getattr__(self, name: str) -> object:
        return getattr(self._context, name)


class Snapshots:
    """Gives a router the procedure for each request of a snapshot."""

    def __init__(self, context: Context) -> None:
        self._context, self._cutter = context, Cutter(context)

    def of(self, request: Request[Any]) -> Procedure[Any]:
        """Return the procedure that reads in a snapshot, or that takes a new snapshot's cut."""
        if isinstance(request.decode, InView):
            return self._read(request, request.decode.cut, request.decode.read)
        return self._cutter.cut(request, ASK.unpack(request.body)[1])

    def _read(self, caller: Request[Any], cut: Cut, read: Request[Any]) -> Procedure[Any]:
        """Route a read by the snapshot's shard map, and run each of its requests as of ``cut``."""
        read.deadline_ms = caller.deadline_ms
        then = cast("Context", _ContextAtCut(self._context, cut))
        procedure = Procedures(then).of(read) or _at_owner(then, read)
        answers = None
        while not caller.is_settled:
            try:
                step = procedure.send(answers)
                self._require_groups(read, step)
            except StopIteration as stop:
                yield from self._require_access(cut, read)
                return stop.value
            except SnapshotLost:
                self._cutter.forget(cut.number)
                raise
            if isinstance(step, list):
                step = [each._replace(request=cuts.in_view(cut, each.request)) for each in step]
            answers = yield step
        return None

    def _require_access(self, cut: Cut, read: Request[Any]) -> Procedure[None]:
        """Raise ``NoAuth`` if the znode has moved since the cut, and its new group refuses it."""
        if owner_of(self._context.shards, read) == owner_of(cut.shards, read):
            return
        needs_read = read.opcode not in (OpCode.EXISTS, OpCode.GET_ACL)
        probe = copy_of(get(path_of(read), read.path) if needs_read else read, read.due_ms)
        probe.name, probe.deadline_ms = read.name, read.deadline_ms
        with suppress(NoNode):
            yield from _at_owner(self._context, probe)

    def _require_groups(self, read: Request[Any], step: Step) -> None:
        groups = (OWN_GROUP, *self._context.shards.groups)
        for group, _, _ in step if isinstance(step, list) else ():
            if group not in groups:
                reason = f"group {group} was removed since; take another snapshot"
                raise SnapshotLost(f"{where_of(read.name, read.path)}: {reason}")


def _at_owner(context: Context, read: Request[Any]) -> Procedure[Any]:
    while True:
        (answer,) = yield [
            Send(owner_of(context.shards, read), Role.MAIN, copy_of(read, read.due_ms))
        ]
        if not isinstance(answer, QuorateError):
            return answer
        if not isinstance(answer, Moved):
            raise answer
        yield from await_map(context, read, reason=str(answer))
