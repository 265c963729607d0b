"""Takes groups out that are lost for good; for operators.

See docs/operations/groups.md#a-lost-group.
"""

from collections.abc import Callable, Collection
from typing import Final

from quorate.client.core.groups import messages, reconciling
from quorate.client.core.groups.map_change import no_such_group
from quorate.client.core.groups.procedure import Context, Pause, Procedure, Role, ask
from quorate.client.core.groups.reconciling import Reports, reports_in, witness_in
from quorate.client.errors import ClientClosed, Conflict
from quorate.errors import Refused, UsageError
from quorate.protocol.reconciling import Doubt, Loss, describe_shards, is_sound
from quorate.protocol.shards import ROOT_GROUP

_ROOT_REMEDY: Final = "restore it or start it with --empty-data lost, and publish new addresses"
_TRIES: Final = 5
_PAUSE_MS: Final = 500


def stakes_of(context: Context, groups: Collection[int]) -> Procedure[list[str]]:
    """What a write-off of these groups would lose, a line for each shard or kind of work."""
    lost = [each for each in groups if each != ROOT_GROUP]
    reports = yield from _survivors(context, lost)
    shards = witness_in(reports).details.shards
    for group in groups:
        if not 1 <= group <= max(each.rank[0] for each in reports.values()):
            raise UsageError(no_such_group(shards, group))
    lines = describe_shards(shards, groups)
    for group in reports:
        request = messages.pending()
        request.due_ms = context.now_ms + reconciling.STEP_MS
        pending = yield from ask(group, Role.CHECK, request)
        # The pledges of a restore have no session.
        if count := sum(it.txn.home in groups for it in pending.transactions if it.txn.session):
            lines.append(f"the outcomes of transactions that are open in group {group} ({count})")
    if not any(map(is_sound, reports.values())):
        lines.append("whatever was moved there lately: no group that answers has a current map")
    return lines


def write_off(
    context: Context,
    groups: Collection[int],
    lease_ms: int,
    on_wait: Callable[[int], None] = lambda _left_ms: None,
) -> Procedure[list[Loss]]:
    """Give up the data of these groups, and take them out; return what the others have noted.

    The root group stays, so it must run, with empty directories.

    Args:
        context: a router whose sessions have the identity ``supervisor``.
        groups: they must not serve, and never do so again.
        lease_ms: for how long one of their holders may still be sure; 0 if they own nothing.
        on_wait: gets the time that is left of that.
    """
    lost = [each for each in groups if each != ROOT_GROUP]
    before = yield from _survivors(context, lost)
    if any(each.ballot or {*groups} & {*each.details.shards.groups} for each in before.values()):
        yield from _require_stopped(context, groups)
        # A supervisor that reaches all groups completes a promise that is left open. So the other
        # groups veto the write-off of one that only the operator cannot reach.
        ballot, _ = yield from reconciling.gather_promises(context, lost, _emptied(groups))
        if not lease_ms and (stakes := (yield from stakes_of(context, groups))):
            raise Refused(f"nothing is written off, since that would now lose {stakes[0]}")
        yield from await_leases(context, groups, context.now_ms + lease_ms, on_wait)
        yield from _take_out(context, groups, lost, ballot)
    known = [loss for each in before.values() for loss in each.details.losses]
    after = (yield from _survivors(context, lost)).values()
    return [loss for each in after for loss in each.details.losses if loss not in known]


def _emptied(groups: Collection[int]) -> int:
    return ROOT_GROUP if ROOT_GROUP in groups else 0


def is_down(context: Context, group: int) -> Procedure[bool]:
    """Whether a group of the map does not answer, or serves no client."""
    if group not in context.shards.groups:
        return False
    reports = reports_in((yield from reconciling.ask_reports(context, [group], is_whole=True)))
    return not any(map(is_sound, reports.values()))


def await_leases(
    context: Context, groups: Collection[int], due_ms: int, on_wait: Callable[[int], None]
) -> Procedure[None]:
    """Wait, and make sure meanwhile that none of the groups comes back."""
    while context.now_ms < due_ms:
        on_wait(due_ms - context.now_ms)
        yield Pause(_PAUSE_MS)
        yield from _require_stopped(context, groups)


def _take_out(
    context: Context, groups: Collection[int], lost: list[int], ballot: int
) -> Procedure[None]:
    """Only the ballot from before the wait gives up data, so a veto is never outbid."""
    has_begun = False
    for tries_left in reversed(range(_TRIES)):
        try:
            reports = yield from _survivors(context, lost)
            left = sorted({*groups} & {*witness_in(reports).details.shards.groups})
            has_root_promised = has_begun and reports[ROOT_GROUP].reach[1] >= ballot
            if not left or (left == [ROOT_GROUP] and has_root_promised):
                yield from reconciling.reconcile(context, lost)  # as any supervisor would
            else:
                _require_no_veto(reports, left, ballot)
                has_begun = True
                yield from reconciling.install(context, ballot, [*reports], lost, _emptied(groups))
        except Conflict:
            if not tries_left:
                raise
            yield Pause(_PAUSE_MS)
            yield from _require_stopped(context, lost)
        else:
            return


def _require_no_veto(reports: Reports, groups: list[int], ballot: int) -> None:
    _require_no_data({each: reports[each] for each in groups if each in reports})
    if any(each.reach[1] > ballot for each in reports.values()):
        raise Refused(
            f"the other groups reach group {' or '.join(map(str, groups))}, so nothing is "
            "written off. Stop its old nodes for good; or keep them, and publish their addresses "
            "again if you have published others"
        )


def _survivors(context: Context, lost: list[int]) -> Procedure[Reports]:
    answers = yield from reconciling.survey(context, lost)
    reports = reports_in(answers)
    for group in witness_in(reports).details.shards.groups if reports else [ROOT_GROUP]:
        if group not in reports and group not in lost:
            remedy = _ROOT_REMEDY if group == ROOT_GROUP else "name it too"
            raise Conflict(
                f"group {group} does not answer, and all groups that stay must. If it is lost, "
                f"{remedy} (docs/operations/groups.md#a-lost-group)"
            )
    return reports


def _require_stopped(context: Context, groups: Collection[int]) -> Procedure[None]:
    answers = yield from reconciling.ask_reports(context, groups, is_whole=True)
    if context.is_closing:
        raise ClientClosed("the client was closed")
    _require_no_data(reports_in(answers))


def _require_no_data(reports: Reports) -> None:
    for group, report in reports.items():
        if is_sound(report) or report.is_pledged or report.doubt == Doubt.RECOVERED:
            raise Refused(f"group {group} is up and has data, so nothing is written off")
