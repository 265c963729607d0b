"""A supervisor's checks of its own group and of the others.

The root group watches all others, and each of them the root. That takes one short read a second
on a connection that stays open. Only if something differs are all groups surveyed.

Invariant: only a sound group's map stops another group, and a foreign group only stops itself.

See docs/internals/groups-protocol.md#losses.
"""

from typing import Final

from quorate.client.core.groups import policies, reconciling
from quorate.client.core.groups.procedure import Context, Pause, Procedure, raise_if_failed
from quorate.client.core.groups.reconciling import Answers, Reports, reports_in, step
from quorate.errors import QuorateError
from quorate.protocol.directory import NOWHERE
from quorate.protocol.jute import INT
from quorate.protocol.reconciling import (
    Doubt,
    GroupReport,
    Rank,
    Step,
    encode_rank,
    has_missed,
    is_sound,
    is_veto,
)
from quorate.protocol.shards import ROOT_GROUP

WATCH_MS: Final = 1_000
LISTEN_MS: Final = 3_000
"""A group in doubt that knows no other gives them so long to find it."""

PATIENCE_MS: Final = 4_000
"""What another group should mend by itself is left to it for so long."""


class Inspector:
    """Finds groups that are empty, foreign, behind or recovered, and stops or reconciles them.

    Args:
        context: a router whose sessions have the identity ``supervisor``.
        group: the one that it works for.
        listen_ms: see ``LISTEN_MS``.
    """

    def __init__(self, context: Context, group: int, listen_ms: int = LISTEN_MS) -> None:
        self._context, self._group = context, group
        self._listened_ms = context.now_ms + listen_ms
        self._trouble: object = None
        self._trouble_ms = 0
        self._failure = ""  # why this round has not spread the access policy

    def check(self, own: GroupReport, *, is_suspect: bool) -> Procedure[str]:
        """One round; returns what it has done, if anything.

        Args:
            own: the leader's report of its group.
            is_suspect: what that node heard before it had a leader does not fit its group.
        """
        self._failure = ""
        if is_suspect or own.doubt or own.ballot or not (yield from self._is_in_step(own)):
            answers = yield from reconciling.survey(self._context, own=self._group)
            raise_if_failed(self._group, answers[self._group])
            yield from self._spread_policy(reports_in(answers))
            if done := (yield from self._mend(answers, is_suspect=is_suspect)):
                return done
        else:
            self._trouble = None
        yield Pause(WATCH_MS)
        if self._failure:
            raise QuorateError(f"the groups differ in their access policy: {self._failure}")
        return ""

    def _spread_policy(self, reports: Reports) -> Procedure[None]:
        """A group that cannot take it must not keep the others from being checked."""
        namespace = reports[self._group].namespace
        siblings = {group: each for group, each in reports.items() if each.namespace == namespace}
        try:
            yield from policies.spread(self._context, siblings)
        except QuorateError as error:
            self._failure = str(error)

    def _is_in_step(self, own: GroupReport) -> Procedure[bool]:
        groups = own.details.shards.groups
        watched = groups[1:] if self._group == ROOT_GROUP else [ROOT_GROUP]
        answers = yield from reconciling.ask_reports(self._context, watched, is_whole=False)
        # The next one stands in for a silent root. In a ring, no few groups watch only each other.
        ring = sorted({*groups} - {*watched, self._group}, key=lambda n: (n < self._group, n))
        while ring and not reports_in(answers):
            watched = [ring.pop(0)]
            answers = yield from reconciling.ask_reports(self._context, watched, is_whole=False)
        yield from self._spread_policy({**reports_in(answers), self._group: own})
        return all(
            each.is_pledged
            or (each.namespace, each.rank, each.doubt, each.ballot)
            == (own.namespace, own.rank, 0, 0)
            for each in reports_in(answers).values()
        )

    def _mend(self, answers: Answers, *, is_suspect: bool) -> Procedure[str]:
        reports = reports_in(answers)
        own = reports[self._group]
        trouble = [(n, r.doubt, r.ballot, r.namespace) for n, r in reports.items()]
        if trouble != self._trouble:
            self._trouble, self._trouble_ms = trouble, self._context.now_ms
        # Each waits for another time, so that the supervisors do not outbid each other.
        waited_ms = self._context.now_ms - self._trouble_ms
        is_late = waited_ms >= PATIENCE_MS + self._context.rng.randrange(PATIENCE_MS)
        found = accusations(reports)
        if is_foreign(reports, self._group, yields=is_suspect or (is_late and self._group > 1)):
            found[self._group] = (Doubt.FOREIGN, own.rank)
        if found:
            return (yield from self._accuse(found))
        vetoes = reconciling.vetoes(self._context, reports, self._group)
        if vetoes and waited_ms >= WATCH_MS:  # by then its own promise would have arrived
            yield vetoes
            return ""
        if own.doubt and len(answers) == 1 and self._context.now_ms < self._listened_ms:
            return ""
        if own.doubt == Doubt.NEW and not own.ballot:
            return (yield from self._confirm(answers))
        if not _needs_reconciling(reports, self._group, is_late=is_late):
            return ""
        self._trouble = None
        yield from reconciling.reconcile(self._context)
        return "the shard maps are reconciled; `quorate groups show` lists what is lost"

    def _accuse(self, found: dict[int, tuple[Doubt, Rank]]) -> Procedure[str]:
        """The accused log it themselves, since a report may only have been late."""
        yield [
            step(self._context, group, Step.ACCUSE, INT.pack(doubt) + encode_rank(rank))
            for group, (doubt, rank) in found.items()
        ]
        return ""

    def _confirm(self, answers: Answers) -> Procedure[str]:
        for group, answer in answers.items():
            if self._context.directory.get(group, NOWHERE).hosts:  # else that one must find this
                raise_if_failed(group, answer)
        if not may_begin(reports_in(answers), self._group):
            return ""
        (answer,) = yield [step(self._context, self._group, Step.CONFIRM)]
        raise_if_failed(self._group, answer)
        return "this group replaces no earlier one"


def may_begin(reports: Reports, group: int) -> bool:
    """Whether all first groups are as new as this one. A move shows an earlier one."""
    own = reports[group]
    return all(
        (each.namespace, each.rank) == (own.namespace, own.rank)
        and each.details.home != group
        and each.policy_version <= own.policy_version
        and each.doubt != Doubt.LOST
        and not (group == ROOT_GROUP and (each.is_moving or each.withholds))
        for each in reports.values()
    )


def accusations(reports: Reports) -> dict[int, tuple[Doubt, Rank]]:
    """The groups that seem to have missed a change of the map, and do not know it yet."""
    found: dict[int, tuple[Doubt, Rank]] = {}
    sound = [each for each in reports.values() if is_sound(each)]
    for group, report in reports.items():
        is_open = report.doubt == Doubt.RECOVERED or report.rank[1] <= 0
        witnesses = [each for each in sound if is_open or each.namespace == report.namespace]
        witness = max(witnesses, key=lambda each: each.rank, default=report)
        if not has_missed(report, witness.rank) or report.is_pledged:
            continue
        if group in witness.details.shards.groups:
            if witness.rank[1] and report.groups_heard < witness.rank[0]:
                found[group] = (Doubt.BEHIND, witness.rank)
        elif report.doubt != Doubt.WRITTEN_OFF and group in report.details.shards.groups:
            found[group] = (Doubt.WRITTEN_OFF, witness.rank)
    return found


def is_foreign(reports: Reports, group: int, *, yields: bool) -> bool:
    """Whether the other sound groups have another namespace. Against one, only if it ``yields``."""
    own = reports[group]
    others = [each.namespace for n, each in reports.items() if n != group and is_sound(each)]
    if own.doubt not in (Doubt.NONE, Doubt.NEW) or own.namespace in others:
        return False
    return len(others) >= (1 if yields or own.doubt else 2)


def _needs_reconciling(reports: Reports, group: int, *, is_late: bool) -> bool:
    """The first recovered group begins at once. A doubt may also have lost its cause."""
    recovered = [n for n, each in sorted(reports.items()) if each.doubt == Doubt.RECOVERED]
    own, witness = reports[group], reconciling.witness_in(reports)
    if recovered[:1] == [group] and not own.ballot:
        return True
    is_cleared = not has_missed(own, witness.rank) and own.namespace == witness.namespace
    is_wronged = is_cleared and own.doubt not in (Doubt.NONE, Doubt.LOST) and len(reports) > 1
    has_vetoed = is_sound(own) and any(is_veto(each.ballot) for each in reports.values())
    return is_late and bool(recovered or own.ballot or is_wronged or has_vetoed)
