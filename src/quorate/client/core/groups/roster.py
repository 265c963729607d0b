"""Publishing addresses, and adding and removing groups; for operators and the coordinator.

The router's sessions need the identity ``supervisor``. Each procedure completes what an earlier
run has left, and returns once all groups know the result.
"""

from collections.abc import Mapping
from functools import partial
from typing import Final

from quorate.client.core.groups import messages, policies, reshard
from quorate.client.core.groups.commit import Committer, Part
from quorate.client.core.groups.map_change import Report, barrier, no_such_group
from quorate.client.core.groups.procedure import Context, Pause, Procedure, Role, Send, ask
from quorate.client.core.groups.siblings import nodes_in
from quorate.client.core.requests import Kind, Request
from quorate.client.errors import ClientClosed, Conflict, TimedOut, as_unknown
from quorate.errors import OutcomeUnknown, QuorateError, Refused, UsageError
from quorate.protocol.directory import GROUP_NUMBER_MAX, NOWHERE, Servers, encode_directory, is_fit
from quorate.protocol.groups import NUMBER_BITS
from quorate.protocol.jute import INT, Reader, encode_buffer
from quorate.protocol.shards import GROUPS_MAX, ROOT_GROUP, ShardMap, read_map, roster_path
from quorate.protocol.zookeeper import OpCode

STEP_MS: Final = 10_000
ROUNDS_MAX: Final = 20
"""How long a group may take to answer, or stay busy."""

_POLL_MS: Final = 100


def publish(
    context: Context, servers: Mapping[int, str], wait_ms: int = STEP_MS
) -> Procedure[list[int]]:
    """Announce new addresses of some groups to all groups; return those that were not reached."""
    for group, hosts in servers.items():
        _require_fit(group, hosts)
    for _ in range(ROUNDS_MAX):
        directory = {group: each for group, each in context.directory.items() if each.version}
        for group, hosts in servers.items():
            known = directory.get(group, NOWHERE)
            if known.hosts != hosts or not known.version:
                directory[group] = Servers(known.version + 1, hosts)
        groups = sorted({*context.shards.groups, *servers})
        body, due_ms = encode_directory(directory), context.now_ms + wait_ms
        answers = yield [
            Send(group, Role.COMMIT, _request("publish", OpCode.PUBLISH, body, Kind.WRITE, due_ms))
            for group in groups
        ]
        failed = {g: a for g, a in zip(groups, answers, strict=True) if isinstance(a, QuorateError)}
        if len(failed) == len(groups):
            raise failed[groups[0]]
        # A group tells its directory before it answers, and may have had a higher version.
        if all(context.directory.get(g, NOWHERE) <= directory[g] for g in servers):
            return list(failed)
    raise _outbid("publish")


def _outbid(name: str) -> OutcomeUnknown:
    return OutcomeUnknown(
        f"{name}: others have published addresses {ROUNDS_MAX} times meanwhile; see quorate groups "
        "show, and run this again"
    )


def _require_fit(group: int, hosts: str) -> None:
    if not is_fit(hosts) or (hosts and not nodes_in(hosts)):
        raise UsageError(f"group {group}: {hosts!r} is not a list of HOST:PORT")


def add_group(
    context: Context, number: int, hosts: str, *, is_reserved: bool = False
) -> Procedure[None]:
    """Add a new, empty group to the shard map. No shards are moved to it.

    ``is_reserved`` says that no other cluster can have this number, whatever its addresses were.
    """
    _require_fit(number, hosts)
    shards, _ = yield from _roster_of(context, ROOT_GROUP)
    known = context.directory.get(number, NOWHERE).hosts
    if number in shards.groups:
        if known and not _overlap(known, hosts):
            raise Refused(f"group {number} exists already, at {known}; {_next(shards)}")
    elif not shards.last_group < number <= GROUP_NUMBER_MAX:
        raise Refused(f"the number {number} cannot be used, or used again; {_next(shards)}")
    elif len(shards.groups) >= GROUPS_MAX:
        raise Refused(f"there are {GROUPS_MAX} groups already, which is the limit")
    else:
        if not is_reserved:
            yield from _claim(context, number, hosts)
        untold = yield from publish(context, {number: hosts})
        if not (yield from _roster_of(context, number))[0].is_blank:
            raise Refused(
                f"group {number} is not new: it was founded as one of the first, or restored "
                "from a backup. Empty it, and name only the existing groups in its --groups"
            )
        if untold:
            raise Conflict(f"all groups must serve, and group {untold[0]} does not answer")
        yield from _regroup(context, number, joins=True)
    yield from _await_finish(context, number)
    if (yield from _roster_of(context, number))[0].is_blank:
        raise Refused(f"group {number} was added before, and has been wiped; restore it")


def _claim(context: Context, number: int, hosts: str) -> Procedure[None]:
    """Reserve a group number for these addresses in the root group; refuse if it is taken."""
    for _ in range(ROUNDS_MAX):
        known = context.directory.get(number, NOWHERE)
        if known.hosts == hosts and known.version:
            return
        if known.version and not _overlap(known.hosts, hosts):
            raise Refused(
                f"another cluster, at {known.hosts}, has been offered as group {number}; start "
                f"this one, empty, with --group {max(context.directory) + 1}"
            )
        body = encode_directory({number: Servers(known.version + 1, hosts)}) + INT.pack(number)
        due_ms = context.now_ms + STEP_MS
        request = _request("add", OpCode.PUBLISH, body, Kind.WRITE, due_ms)
        yield from ask(ROOT_GROUP, Role.MAIN, request)
    raise _outbid(f"add group {number}")


def _overlap(hosts: str, others: str) -> bool:
    return bool(set(nodes_in(hosts)) & set(nodes_in(others)))


def remove_group(
    context: Context, number: int, report: Report | None = None, *, force: bool = False
) -> Procedure[None]:
    """Move all that a group owns to the others, and take it out. Then its nodes can be stopped."""
    if number == ROOT_GROUP:
        raise UsageError(f"group {ROOT_GROUP} is the root, and cannot be removed")
    given: set[tuple[bytes, int, int]] = set()
    avoided: set[int] = set()
    while True:
        shards, _ = yield from _roster_of(context, ROOT_GROUP)
        if not 1 <= number <= shards.last_group:
            raise UsageError(no_such_group(shards, number))
        if number not in shards.groups:
            break
        step = reshard.next_to_vacate(shards, number, avoided)
        if step is None:
            yield from reshard.collect_counters(context)
            yield from _regroup(context, number, joins=False)
            continue
        path, target, ranges = step
        parts = {(path, target, each) for each in ranges or b"\0"}
        if target != ROOT_GROUP and parts & given:
            avoided.add(target)  # it gave them back, as it does while it is being removed too
        else:
            given |= parts
            try:
                yield from reshard.vacate(context, step, report, force=force)
            except Refused, UsageError:  # the next round replaces a target that was removed
                if target in (yield from _roster_of(context, ROOT_GROUP))[0].groups:
                    raise
    yield from _await_finish(context, number)


def _regroup(context: Context, number: int, *, joins: bool) -> Procedure[None]:
    """Add or remove a group in one transaction, unless that is done or it owns shards again."""
    caller = _request("add" if joins else "remove", 0, b"", Kind.WRITE, context.now_ms + STEP_MS)
    caller.deadline_ms = context.now_ms + STEP_MS
    # Its ids must differ from those of the other committers that use these sessions.
    quarter = 1 << (NUMBER_BITS - 2)
    committer = Committer(context, first_number=quarter + context.rng.randrange(2 * quarter))
    try:
        split = partial(_parts, context, number, joins)
        yield from committer.commit(caller, split, ROOT_GROUP)
    except _MapChanged:
        pass
    except Conflict:
        raise Conflict(
            f"{caller.name} group {number}: transactions or moves were open all the time, or the "
            "groups' shard maps differ; see quorate groups show, and run this again"
        ) from None


class _MapChanged(Exception):
    """The shard map has changed, so adding or removing the group is unnecessary or premature."""


def _parts(context: Context, number: int, joins: bool) -> Procedure[list[Part]]:
    shards, roster = yield from _roster_of(context, ROOT_GROUP)
    if (number in shards.groups) == joins or number in shards.groups_within(b"/"):
        raise _MapChanged
    if joins and number <= shards.last_group:
        raise Refused(f"group {shards.last_group} has been added meanwhile; {_next(shards)}")
    if joins:
        yield from policies.copy(context, ROOT_GROUP, [number], Role.MAIN)
    body = encode_buffer(roster_path(number)) + INT.pack(number) + encode_buffer(roster)
    request = _request("regroup", OpCode.REGROUP, body, Kind.WRITE, None)
    return [Part(group, request) for group in sorted({*shards.groups, number})]


def _await_finish(context: Context, number: int) -> Procedure[None]:
    """Wait until all groups have applied the transaction that added or removed a group."""
    due_ms, awaited = context.now_ms + STEP_MS, None
    while True:
        request = messages.pending()
        request.due_ms = due_ms
        transactions = (yield from ask(ROOT_GROUP, Role.MAIN, request)).transactions
        still_open = {each.txn for each in transactions if number in each.others}
        if not (awaited := still_open if awaited is None else awaited & still_open):
            return
        if context.is_closing:
            raise ClientClosed("the client was closed")
        if context.now_ms + 2 * _POLL_MS >= due_ms:
            error = TimedOut(f"group {number}: it is decided, but not all groups know yet")
            raise as_unknown(error, "run this again when all groups serve")
        yield Pause(_POLL_MS)


def _roster_of(context: Context, group: int) -> Procedure[tuple[ShardMap, bytes]]:
    due_ms = context.now_ms + STEP_MS
    yield from ask(group, Role.MAIN, barrier(due_ms))
    request = _request("groups", OpCode.ROSTER, b"", Kind.READ, due_ms)
    roster = Reader((yield from ask(group, Role.MAIN, request))).string()
    return read_map(Reader(roster)), roster


def own_map(context: Context) -> Procedure[ShardMap]:
    """Read the current shard map from the group that the client first connected to."""
    return (yield from _roster_of(context, context.entry_group))[0]


def _next(shards: ShardMap) -> str:
    return f"start the new group with --group {shards.last_group + 1}"


def _request(name: str, opcode: int, body: bytes, kind: Kind, due_ms: int | None) -> Request[bytes]:
    request = Request(name, "", (opcode, body), lambda frame, at: frame[at:], kind)
    request.due_ms = due_ms
    return request
