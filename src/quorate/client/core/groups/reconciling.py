"""Gives all groups one map again after a loss (docs/internals/groups-protocol.md#losses).

    survey  ->  promise at the sound groups, then at the others  ->  survey  ->  install at all

Any supervisor or operator may coordinate, several at once, and may die at any step: the next one
begins again with a higher ballot, which becomes the version of the map.

Invariants:
    * a sound group keeps every path that it serves
    * a path gets another owner only when no holder at the former one can be sure any more
    * a group installs the map only after the newest access policy
"""

from collections.abc import Collection, Iterable
from itertools import cycle
from typing import Any, Final, TypeAlias

from quorate.client.core.groups import policies
from quorate.client.core.groups.map_change import barrier
from quorate.client.core.groups.procedure import (
    Context,
    Pause,
    Procedure,
    Role,
    Send,
    ask,
    raise_if_failed,
)
from quorate.client.core.requests import Kind, Request
from quorate.client.errors import BadVersion, Conflict, Unsupported
from quorate.errors import QuorateError, Refused
from quorate.protocol.directory import encode_directory
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.moves import UNFINISHED_UPGRADE
from quorate.protocol.reconciling import (
    Acls,
    Doubt,
    GroupReport,
    Rank,
    Step,
    encode_acls,
    has_missed,
    is_sound,
    is_veto,
    read_report,
)
from quorate.protocol.shards import ShardMap, changes_between, encode_map
from quorate.protocol.zookeeper import OpCode

STEP_MS: Final = 3_000
_POLL_MS: Final = 100
_VERSIONS_PER_LOSS: Final = 1_000
"""Room for the ballots of earlier tries, which only a group's old nodes may have promised."""

_BLIND_VERSIONS: Final = 1_000_000
"""Without a sound group nobody knows the highest version, which clients keep."""

Reports: TypeAlias = dict[int, GroupReport]
Answers: TypeAlias = dict[int, GroupReport | QuorateError]


def ask_reports(context: Context, groups: Iterable[int], *, is_whole: bool) -> Procedure[Answers]:
    """Each group's report, or why there is none. A whole one follows a ``sync``."""
    sends: list[Send] = []
    due_ms = context.now_ms + STEP_MS
    for group in groups:
        sends += [Send(group, Role.CHECK, barrier(due_ms))] * is_whole
        sends.append(Send(group, Role.CHECK, _report(due_ms, is_whole=is_whole)))
    answers: Answers = {}
    for send, answer in zip(sends, (yield sends), strict=True):
        if not isinstance(answers.get(send.group), QuorateError):
            is_missing = answer is None and send.request.opcode == OpCode.ROSTER
            found: Any = Unsupported(UNFINISHED_UPGRADE) if is_missing else answer
            answers[send.group] = found
    return answers


def own_report(context: Context) -> Procedure[GroupReport]:
    """The report of the nodes that the client first connected to, whatever the directory says."""
    request = _report(context.now_ms + STEP_MS, is_whole=False)
    if (report := (yield from ask(context.entry_group, Role.MAIN, request))) is None:
        raise Unsupported(UNFINISHED_UPGRADE)
    return report


def _report(due_ms: int, *, is_whole: bool) -> Request[GroupReport | None]:
    part = (OpCode.ROSTER, bytes([is_whole]))
    request = Request("check", "", part, lambda frame, at: read_report(Reader(frame, at)))
    request.due_ms = due_ms
    return request


def step(context: Context, group: int, kind: Step, body: bytes = b"") -> Send:
    """A ``reconcile`` request for a group."""
    part = (OpCode.RECONCILE, INT.pack(kind) + body)
    request = Request("reconcile", "", part, lambda _frame, _at: None, Kind.WRITE)
    request.due_ms = context.now_ms + STEP_MS
    return Send(group, Role.CHECK, request)


def reports_in(answers: Answers) -> Reports:
    """Those of the groups that have answered."""
    return {group: each for group, each in answers.items() if isinstance(each, GroupReport)}


def survey(context: Context, lost: Collection[int] = (), own: int = 0) -> Procedure[Answers]:
    """Ask all groups but the ``lost`` ones, also those that only the others know of.

    A supervisor names its ``own`` group, since its client forgets one that is out of the map.
    """
    answers: Answers = {}
    # A map from before an ``add`` lacks groups that the settings may name.
    named = [group for group, each in context.directory.items() if not each.version]
    later = [group for group in named if group > context.shards.last_group]
    wanted = {own or context.entry_group, *context.shards.groups, *later}
    while missing := sorted(wanted - {*answers, *lost}):
        answers |= yield from ask_reports(context, missing, is_whole=True)
        if reports := reports_in(answers):
            wanted = {*witness_in(reports).details.shards.groups, *_later_groups(reports)}
    return answers


def _later_groups(reports: Reports) -> list[int]:
    """Those that an emptied group was founded with, and that an outdated map may lack."""
    witness = witness_in(reports)
    known = [group for each in reports.values() for group in each.details.shards.groups]
    return [] if is_sound(witness) else [group for group in known if group > witness.rank[0]]


def witness_in(reports: Reports) -> GroupReport:
    """The report with the map that counts.

    A recovered group may have applied a change that was never committed. Its map counts only if all
    sound groups still wait for that very change.
    """
    newest = max(reports.values(), key=_recency)
    sound = [each for each in reports.values() if is_sound(each)]
    if all(
        each.details.home and each.details.next_shards.equals(newest.details.shards)
        for each in sound
    ):
        return newest
    return max(sound, key=lambda each: each.rank)


def _recency(report: GroupReport) -> tuple[bool, Rank]:
    """An emptied group's map comes from its settings, and may have more groups than a later one."""
    return report.rank[1] > 0, report.rank


def reconcile(context: Context, lost: Collection[int] = ()) -> Procedure[None]:
    """Install one map in all groups.

    Args:
        context: a router whose sessions have the identity ``supervisor``.
        lost: groups to take out. The caller has waited for their leases.

    Raises:
        Conflict: it may succeed later.
        Refused: it needs an operator.
    """
    ballot, groups = yield from gather_promises(context, lost, emptied=0)
    yield from install(context, ballot, groups, lost, emptied=0)


def gather_promises(
    context: Context, lost: Collection[int], emptied: int
) -> Procedure[tuple[int, list[int]]]:
    """The first half of ``reconcile``; returns the ballot, and the groups that will have the map.

    ``emptied`` is a group that will go on with whatever it has, or 0. It promises only in
    ``install``, after the wait for its leases, since any supervisor could then let it serve.
    """
    reports = _members((yield from survey(context, lost)), lost, emptied)
    ballot, namespace = _next_ballot(reports, lost), _namespace_of(reports)
    # Open ballots go first: a group that they left out may promise only once they are void.
    turns = {group: (each.ballot, not each.doubt) for group, each in reports.items()}
    for turn in sorted({*turns.values()}, reverse=True):
        asked = [group for group in turns if turns[group] == turn and group != emptied]
        body = _promise(ballot, turn[0], namespace, _harmed(reports, lost))
        yield from _tell(context, asked, Step.PROMISE, body)
    return ballot, list(reports)


def _next_ballot(reports: Reports, lost: Collection[int]) -> int:
    """One above all that any nodes may have agreed to, also the old nodes of the harmed groups."""
    version = max(each.rank[1] for each in reports.values())
    ballot = max(each.reach[1] for each in reports.values()) + 2  # a lost group may be one ahead
    ballot = max(ballot, version + _VERSIONS_PER_LOSS * len(_harmed(reports, lost)))
    if not any(map(is_sound, reports.values())):
        ballot += _BLIND_VERSIONS
    return ballot + is_veto(ballot)


def install(
    context: Context, ballot: int, groups: list[int], lost: Collection[int], emptied: int
) -> Procedure[None]:
    """The second half of ``reconcile``; raises ``Conflict`` if another ballot has come between."""
    while True:
        reports = _members((yield from ask_reports(context, groups, is_whole=True)), lost, emptied)
        unbound = [group for group, each in reports.items() if each.ballot != ballot]
        if not unbound:
            break
        if unbound != [emptied]:
            raise _outbid()
        former = reports[emptied].ballot
        body = _promise(ballot, former, _namespace_of(reports), _harmed(reports, lost))
        yield from _tell(context, unbound, Step.PROMISE, body)
    yield from policies.spread(context, reports)
    shards = next_map(reports, lost, ballot)
    # The settings of an emptied root may name no other group.
    directory = {
        group: each._replace(version=each.version or 1)
        for group, each in context.directory.items()
        if each.version or emptied
    }
    body = encode_map(shards) + encode_directory(directory) + encode_acls(_acls_of(reports))
    yield from _tell(context, [each for each in reports if each != emptied], Step.INSTALL, body)
    if emptied:  # last, since only the others can have heard from its old nodes
        yield from _tell(context, [emptied], Step.INSTALL, body)


def _harmed(reports: Reports, lost: Collection[int] = ()) -> bytes:
    return bytes([*(group for group, each in reports.items() if each.doubt), *lost])


def _promise(ballot: int, former: int, namespace: bytes, harmed: bytes) -> bytes:
    return LONG.pack(ballot) + LONG.pack(former) + encode_buffer(namespace) + encode_buffer(harmed)


def vetoes(context: Context, reports: Reports, group: int) -> list[Send]:
    """Outbid the promises that leave out this sound group, since they may be for its write-off."""
    own, harmed = reports[group], _harmed(reports)
    return [
        step(
            context, number, Step.PROMISE, _promise(it.ballot + 1, it.ballot, it.namespace, harmed)
        )
        for number, it in reports.items()
        if is_sound(own) and it.namespace == own.namespace
        if it.ballot > own.reach[1] and not is_veto(it.ballot)
    ]


def _members(answers: Answers, lost: Collection[int], emptied: int) -> Reports:
    """The reports of all groups that will have the new map; raises unless each may take part."""
    found = reports_in(answers)
    groups = witness_in(found).details.shards.groups if found else list(answers)
    is_blind = bool(found) and not any(map(is_sound, found.values()))
    later = [group for group in answers if is_blind and group > witness_in(found).rank[0]]
    for group in groups + later:
        if group not in found and group not in lost:
            hint = "" if group in groups else ", or take it out of --groups if it has no data"
            raise Conflict(
                f"group {group} does not answer; start it, restore it or write it off{hint} "
                f"({answers.get(group, 'it has just been added')})"
            )
    reports = {group: found[group] for group in groups if group not in lost}
    for group in reports:
        if reason := _why_not(reports, group, is_emptied=group == emptied):
            raise Refused(f"group {group} {reason}")
    if waiting := awaited_for_leases(reports):
        raise Conflict(f"group {waiting[0]} still waits for the leases from before its recovery")
    return reports


def _why_not(reports: Reports, group: int, *, is_emptied: bool) -> str:
    report, rank = reports[group], witness_in(reports).rank
    if report.groups_heard > rank[0]:
        return (
            f"waits for a group {report.groups_heard}, which no group that answers knows. If no "
            "later group is left, restore a backup without --alone"
        )
    if report.doubt == Doubt.LOST:
        # A later map was made with the old root, and voids the write-off that it has promised.
        has_consent = report.ballot > 0 and not has_missed(report, rank)
        return _why_not_lost(reports, is_given_up=is_emptied or has_consent)
    if report.doubt == Doubt.RECOVERED or (is_emptied and report.doubt):
        return ""
    if report.namespace != _namespace_of(reports):
        return "belongs to another set of groups; to restore one group, pass --alone"
    is_empty = report.doubt == Doubt.NEW and not report.ballot and rank[1] > 0
    if is_empty or (has_missed(report, rank) and not report.is_pledged):
        return "is empty or on an old volume; stop it, and restore it or write it off"
    return ""


def _why_not_lost(reports: Reports, *, is_given_up: bool) -> str:
    """Without a group that has data, nobody knows which other groups there are."""
    if all(each.doubt in (Doubt.NEW, Doubt.LOST) for each in reports.values()):
        return (
            "reaches no group with data. Start one that has kept its disks, and pass it as "
            "--servers. If there is none, restore a backup of all groups"
        )
    return "" if is_given_up else "waits for `quorate groups remove 1 --lost --force`"


def awaited_for_leases(reports: Reports) -> list[int]:
    """The recovered groups that may have granted holds on paths which another group gets."""
    sound = [each for each in reports.values() if is_sound(each)]
    homes = {each.details.home for each in sound}
    is_blind = not sound and len(reports) > 1
    return [
        group
        for group, each in reports.items()
        if each.doubt and each.withholds and (is_blind or group in homes)
    ]


def _namespace_of(reports: Reports) -> bytes:
    trusted = max(
        reports.values(), key=lambda each: (is_sound(each), not each.doubt, _recency(each))
    )
    return trusted.namespace


def _acls_of(reports: Reports) -> Acls:
    """For each path the ACL of a sound group, if there is one, and of those the newest."""
    known = [
        (is_sound(each), acl, path)
        for each in reports.values()
        for path, acl in each.details.acls.items()
    ]
    return {path: acl for _, acl, path in sorted(known)}


def _base_of(reports: Reports) -> ShardMap:
    """The map that counts; or the one before, if only the source still has the last move's data."""
    witness = witness_in(reports)
    for group, report in reports.items():
        shards, next_shards, home, _, _ = report.details
        is_source = any(source == group for _, source, _ in changes_between(shards, next_shards))
        is_lost = home not in reports or reports[home].rank < witness.rank
        if (
            is_source
            and is_lost
            and is_sound(report)
            and next_shards.equals(witness.details.shards)
        ):
            return shards
    return witness.details.shards


def next_map(reports: Reports, lost: Collection[int], version: int) -> ShardMap:
    """The map to install. Subtrees of lost groups fall to the parents', their ranges to all."""
    shards = _base_of(reports)
    # A group whose ``add`` is given up may believe in it, and must not outrank the others.
    last_group = max(each.reach[0] for each in reports.values())
    groups = [each for each in shards.groups if each not in lost]
    placed = {top: owner for top, owner in shards.placed.items() if owner not in lost}
    heirs = cycle(groups)
    spread = {
        path: bytes([next(heirs) if owner in lost else owner for owner in owners])
        for path, owners in sorted(shards.spread.items())
    }
    return ShardMap(version, placed, spread, groups, last_group)


def _tell(context: Context, groups: list[int], kind: Step, body: bytes) -> Procedure[None]:
    """Have these groups apply a step. One that answers CONFLICT has work to finish first."""
    due_ms = context.now_ms + 2 * STEP_MS
    while groups:
        answers = yield [step(context, group, kind, body) for group in groups]
        busy = []
        for group, answer in zip(groups, answers, strict=True):
            if isinstance(answer, BadVersion):
                raise _outbid()
            if isinstance(answer, Conflict):
                busy.append(group)
            else:
                raise_if_failed(group, answer)
        if groups := busy:
            if context.now_ms >= due_ms or context.is_closing:
                raise Conflict(f"group {busy[0]} still finishes transactions, or sweeps")
            yield Pause(_POLL_MS)


def _outbid() -> Conflict:
    return Conflict("another reconciliation or a move has come between")
