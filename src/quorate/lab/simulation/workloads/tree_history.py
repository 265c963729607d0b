"""Builds the tree workload's history for the linearizability checker, from calls and returns.

It holds only what must be linearizable: writes and reads after a sync, or all reads with
``fresh_reads``. A multi becomes one concurrent operation per part, which is a weaker check but lets
each path be searched separately. Paths that were ever ephemeral are left out, because sessions end
without a call; ``checks/client_guarantees.py`` checks those by zxid.
"""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from quorate.checking.history import UNKNOWN_RETURN, History, Operation
from quorate.lab.simulation.workloads.tree_sessions import Request
from quorate.lab.simulation.workloads.tree_steps import EPHEMERAL, SEQUENTIAL, WRITES, Ask
from quorate.protocol.zookeeper import ANY_VERSION, ErrorCode, Stat

_REFUSALS: Final = {
    ErrorCode.NO_NODE: "no-node",
    ErrorCode.NODE_EXISTS: "node-exists",
    ErrorCode.BAD_VERSION: "bad-version",
    ErrorCode.NOT_EMPTY: "not-empty",
}
_TOO_LATE: Final = (ErrorCode.SESSION_EXPIRED, ErrorCode.SESSION_MOVED)
_PROCESSES: Final = 1_000_000
_LANES: Final = 1_000


def history_of(
    requests: Iterable[Request], last: Iterable[Operation], *, is_fresh: bool = False
) -> History:
    """The history of these requests, by the order of their calls.

    Args:
        requests: all that were sent.
        last: reads of what each replica holds in the end.
        is_fresh: every read must be linearizable.
    """
    sent = list(requests)
    volatile = {
        ask.path for request in sent for ask in (request.ask, *request.ask.parts) if ask.flags
    }
    operations: list[Operation] = []
    for request in sent:
        operations += [
            operation
            for operation in _operations(request, is_fresh=is_fresh)
            if not _is_below(operation.key.encode(), volatile)
        ]
    operations.sort(key=lambda operation: operation.invoked)
    operations += [each for each in last if not _is_below(each.key.encode(), volatile)]
    return History(operations)


def _is_below(path: bytes, volatile: set[bytes]) -> bool:
    """Whether to exclude a path: ephemeral, sequential, or built in and unknown to the model."""
    if path == b"/" or path.startswith(b"/zookeeper"):
        return True
    return any(path.startswith(each) for each in sorted(volatile))


def _operations(request: Request, *, is_fresh: bool) -> Iterator[Operation]:
    ask, reply = request.ask, request.reply
    if request.serial and reply is not None and reply.error in _TOO_LATE:
        reply = None  # refers to one copy; the command's outcome is unknown
    if ask.verb in WRITES:
        if ask.flags & (EPHEMERAL | SEQUENTIAL) or ask.verb == "close":
            return
        if reply is None:
            for part in ask.parts or (ask,):
                if part.verb != "check":
                    yield _operation(request, part, None, is_unknown=True)
        elif reply.error == ErrorCode.THROTTLED_OP:
            return  # refused before the log; other properties check that it had no effect
        elif ask.verb == "multi":
            yield from _parts(request)
        elif reply.error == 0 or reply.error in _REFUSALS:
            result: Any = _REFUSALS.get(ErrorCode(reply.error))
            if ask.verb == "set" and result is None:
                result = reply.stat().version
            yield _operation(request, ask, result)
    elif (request.sync or is_fresh) and reply is not None and ask.verb in ("get", "exists"):
        if reply.error:
            result = "no-node" if ask.verb == "get" else None
        elif ask.verb == "get":
            result = (_text(reply.data()), reply.stat().version)
        else:
            result = reply.stat().version
        yield _operation(request, ask, result, request.sync.invoked if request.sync else 0)


def _parts(request: Request) -> Iterator[Operation]:
    """The parts of a successful multi; nothing for a failed one."""
    assert request.reply is not None
    for part, (opcode, _, value) in zip(request.ask.parts, request.reply.results(), strict=True):
        if opcode == -1:
            return
        result: Any = value.version if isinstance(value, Stat) else None
        if part.verb != "check":
            yield _operation(request, part, result)
        elif part.version != ANY_VERSION:
            yield _operation(request, part._replace(verb="exists"), part.version)


def _operation(
    request: Request, ask: Ask, result: Any, invoked: int = 0, *, is_unknown: bool = False
) -> Operation:
    argument: Any = None
    if ask.verb == "create":
        argument = _text(ask.value)
    elif ask.verb == "set":
        argument = (_text(ask.value), ask.version)
    elif ask.verb == "delete":
        argument = ask.version
    process = request.client + _LANES * request.lane + _PROCESSES * request.process
    return Operation(
        process,
        ask.verb,
        ask.path.decode(),
        argument,
        result,
        invoked or request.invoked,
        UNKNOWN_RETURN if is_unknown else request.returned or UNKNOWN_RETURN,
        request.invoked_us * 1000,
        request.returned_us * 1000,
    )


def _text(data: bytes | None) -> str | None:
    return data.decode() if data is not None else None
