"""Two-phase commit, run by the client (docs/internals/groups-protocol.md).

    prepare at the other groups  ->  decide at the home  ->  finish at the others;  later: forget

The *home* is the group whose log alone decides the outcome. Each attempt has a new id.

Invariants:
    * decide is sent only when every other group has prepared
    * finish is sent only for a known outcome; an unknown one is left to the supervisors
    * a commit is forgotten only when every other group has acknowledged its finish
    * a part's error is raised only when every part that outranks it has passed
"""

from collections.abc import Callable, Sequence
from itertools import count
from typing import Any, Final, NamedTuple

from quorate.client.core import requests
from quorate.client.core.groups import messages
from quorate.client.core.groups.messages import Applied, Rejected
from quorate.client.core.groups.procedure import Context, Pause, Procedure, Role, Send, SessionIn
from quorate.client.core.requests import Kind, Multi, Request
from quorate.client.errors import (
    ClientClosed,
    Conflict,
    ConnectionLost,
    ExpiredBefore,
    HoldLostBefore,
    Moved,
    SessionExpired,
    TimedOut,
    TimedOutBefore,
    Unreachable,
    error_of,
)
from quorate.client.values import Stat
from quorate.errors import OutcomeUnknown, QuorateError, Refused, UsageError
from quorate.protocol.groups import ANY_ZXID, TRANSACTION_AGE_MS_MAX, TransactionId
from quorate.protocol.zookeeper import ErrorCode, OpCode

FORGET_AFTER_MS: Final = 200
FORGETS_MAX: Final = 32
"""The most ``forget`` notices for earlier commits that one ``decide`` request carries."""

FINISH_WAIT_MS: Final = 2 * TRANSACTION_AGE_MS_MAX
"""How long a client waits for ``finish``; by then a supervisor has probably sent its own."""

_FINISH_WAIT_MS_MIN: Final = 100
_BACKOFF_MS_MAX: Final = 1_000
_NO_SUCH_ZXID: Final = 2**63 - 1


class Part(NamedTuple):
    """One operation of a transaction, and the group that applies it.

    Attributes:
        position: its index in the caller's multi; one operation may be split into several parts.
            It is negative for the check of a hold in whose block the caller is.
        is_guard: it is the check that the caller still holds its lock.
    """

    group: int
    request: Request[Any]
    position: int = 0
    is_guard: bool = False


Results = list[tuple[Part, str | Stat | None, int]]
"""Each part with its value, and the zxid that applied it; 0 if that is not known."""


def rank(part: Part) -> tuple[bool, bool, int]:
    """Sort key for which failure to report: a lost lock, then a stale read, then the earliest."""
    return not part.is_guard, part.request.opcode != OpCode.UNCHANGED, part.position


def are_all_finished(answers: Sequence[object]) -> bool:
    """Whether all groups have acknowledged ``finish``, so the commit record may be dropped."""
    return not any(isinstance(answer, QuorateError) for answer in answers)


def is_in_doubt(answer: object) -> bool:
    """Whether the request with this answer may have been applied, or may yet be."""
    return isinstance(answer, OutcomeUnknown)


def may_bypass_the_log(answer: object) -> bool:
    """Whether a node may have made this refusal by its own limits, without asking the log.

    Such a refusal of a resent request does not prove that the first attempt had no effect.
    """
    if isinstance(answer, Rejected):
        return answer.code in (ErrorCode.QUOTA_EXCEEDED, ErrorCode.BAD_ARGUMENTS)
    return isinstance(answer, (Refused, UsageError))


def end_ms_of(request: Request[Any]) -> int:
    """Return the time at which retries of a request must stop: the earlier of its deadlines."""
    due_ms = request.due_ms
    return request.deadline_ms if due_ms is None else min(due_ms, request.deadline_ms)


class Committer:
    """Runs two-phase commit for the cross-group transactions of one client, concurrently."""

    def __init__(self, context: Context, first_number: int = 1) -> None:
        self._context = context
        self._numbers = count(first_number)
        self._forgettable: dict[tuple[int, int], list[int]] = {}  # by home and session

    def commit(
        self, caller: Request[Any], split: Callable[[], Procedure[list[Part]]], home: int = 0
    ) -> Procedure[Results]:
        """Commit the parts that ``split`` returns, which is called anew for each attempt.

        Args:
            caller: the user's request, whose timeouts, cancellation and ``is_bound`` apply.
            split: assigns the operations to groups by the current shard map.
            home: the group that decides; 0: that of the guard, else any.
        """
        context = self._context
        expiries, conflict, doublings = context.expiries, None, 0
        while True:
            began_ms = context.now_ms
            try:
                parts = self._with_guard(caller, (yield from split()))
                chosen = home or self._home(parts, conflict is not None)
                return (yield from self._attempt(caller, parts, chosen, expiries))
            except (Conflict, Moved) as error:
                conflict = Conflict(f"{error}; it was tried until its time was over")
            except TimedOutBefore as error:
                raise conflict or error from None
            except OutcomeUnknown as error:
                raise (
                    _no_effect(error, caller.name) if caller.kind is Kind.READ else error
                ) from None
            took_ms, doublings = context.now_ms - began_ms, min(doublings + 1, 8)
            pause_ms = 1 + context.rng.randrange(min((took_ms + 1) << doublings, _BACKOFF_MS_MAX))
            # An attempt that the timeout cuts short could end with an unknown outcome.
            if context.now_ms + pause_ms + 2 * took_ms >= end_ms_of(caller):
                raise conflict
            yield Pause(pause_ms)
            if context.is_closing:
                raise ClientClosed(f"{caller.name}: the client was closed")

    def _with_guard(self, caller: Request[Any], parts: list[Part]) -> list[Part]:
        """Add the checks of this client's holds that guard the caller's write."""
        if caller.guard is None:
            return parts
        if refusal := caller.guard.refusal(caller):
            raise refusal
        checks = [
            Part(self._context.shards.owner_of(holder.wire_parent), holder.guard(), -1, True)
            for holder in caller.guard.holders()
            if self._context.owns(holder)
        ]
        at = int(parts[0].is_guard)  # that one has chosen the home
        return [*parts[:at], *checks, *parts[at:]]

    def _home(self, parts: list[Part], is_contended: bool) -> int:
        if parts[0].is_guard:  # a hold must be valid at the instant of the decision
            return parts[0].group
        groups = sorted({part.group for part in parts})
        if is_contended:  # with different homes, two rivals can each lock the other out
            return groups[0]
        return groups[self._context.rng.randrange(len(groups))]

    def _attempt(
        self, caller: Request[Any], parts: list[Part], home: int, expiries: int
    ) -> Procedure[Results]:
        """Run two-phase commit once; raises ``Conflict`` or ``Moved`` if it should be retried."""
        attempt = _Attempt(parts, home)
        others, due_ms = attempt.others, caller.due_ms
        if len(others) > 1:  # so that a group that is down keeps nothing locked in the rest
            for group in others:
                yield from _session_in(group, due_ms)
        session = yield from _session_in(home, due_ms)
        txn = TransactionId(home, session, self._context.sign(home, next(self._numbers)))
        self._check_is_wanted(caller, expiries)
        began_ms = self._context.now_ms
        answers = yield from _to_each(
            others, lambda group: messages.prepare(txn, attempt.of(group), due_ms)
        )
        attempt.answers.update(zip(others, answers, strict=True))
        try:
            if (yield from _session_in(home, due_ms)) != txn.session:
                raise Conflict(f"transaction: its session in group {home} has expired")
            self._check_is_wanted(caller, expiries)
            yield from self._decide(txn, attempt, due_ms)
            attempt.raise_error(caller, self._context.now_ms - began_ms)
        except QuorateError as error:
            if not is_in_doubt(error):
                self._context.spawn(self._abort(txn, attempt.maybe_prepared()))
            raise
        if others:
            yield from self._finish(txn, attempt, due_ms)
        return attempt.results()

    def _check_is_wanted(self, caller: Request[Any], expiries: int) -> None:
        if caller.is_settled:
            raise ClientClosed(f"{caller.name}: its caller has gone")
        if caller.is_bound and self._context.expiries != expiries:
            raise ExpiredBefore(f"{caller.name}: the session has expired")

    def _decide(self, txn: TransactionId, attempt: _Attempt, due_ms: int | None) -> Procedure[None]:
        """If all other groups have prepared, commit the transaction in its home group.

        Otherwise dry-run the home's operations if an error of theirs would be the one to report.
        """
        parts, forgets, role = attempt.of(txn.home), [], Role.COMMIT
        is_acl = any(part.opcode == OpCode.SET_ACL for part in parts)  # no multi can have that
        if not (attempt.others or is_acl):  # a multi may wait, so it needs the main session
            request, role = messages.multi(parts, due_ms), Role.MAIN
        elif attempt.are_all_prepared():
            waiting = self._forgettable.get(txn[:2], [])
            forgets, waiting[:FORGETS_MAX] = waiting[:FORGETS_MAX], []
            request = messages.decide(txn, attempt.others, forgets, parts, due_ms, attempt.mark)
        elif attempt.needs_trial():
            failing = requests.unchanged(
                messages.routed_path(parts[0]), "", ANY_ZXID, _NO_SUCH_ZXID
            )
            request = messages.decide(txn, attempt.others, [], [*parts, failing], due_ms)
        else:
            return
        (answer,) = yield [Send(txn.home, role, request)]
        if isinstance(answer, Applied):
            assert attempt.are_all_prepared()
        else:
            self._forget_later(txn, forgets)
        if request.sendings > 1 and may_bypass_the_log(answer):
            answer = ConnectionLost(
                "transaction: it was refused when sent again, but may have happened"
            )
        if isinstance(answer, QuorateError) and is_in_doubt(answer) and attempt.are_all_prepared():
            if isinstance(answer, SessionExpired):  # not a session that the caller knows of
                raise ConnectionLost(f"{answer} in group {txn.home}; it may have happened")
            raise answer
        attempt.answers[txn.home] = answer

    def _finish(self, txn: TransactionId, attempt: _Attempt, due_ms: int | None) -> Procedure[None]:
        now_ms = self._context.now_ms
        wait_ms = FINISH_WAIT_MS if due_ms is None else min(FINISH_WAIT_MS, due_ms - now_ms)
        until_ms = now_ms + max(wait_ms, _FINISH_WAIT_MS_MIN)
        answers = yield from _to_each(
            attempt.others,
            lambda group: messages.finish(
                txn, attempt.of(group), until_ms, commit=True, mark=attempt.mark
            ),
        )
        for group, answer in zip(attempt.others, answers, strict=True):
            attempt.finished(group, answer)
        if are_all_finished(answers):
            self._forget_later(txn, [txn.number])

    def _abort(self, txn: TransactionId, groups: list[int]) -> Procedure[None]:
        until_ms = self._context.now_ms + FINISH_WAIT_MS
        yield from _to_each(groups, lambda _: messages.finish(txn, (), until_ms, commit=False))

    def _forget_later(self, txn: TransactionId, numbers: list[int]) -> None:
        key = (txn.home, txn.session)
        if key in self._forgettable:
            self._forgettable[key] += numbers
        elif numbers:
            self._forgettable[key] = numbers
            self._context.spawn(self._forget(*key))

    def _forget(self, home: int, session: int) -> Procedure[None]:
        """After a pause, drop the commit records that no later ``decide`` has dropped.

        If this request fails, the supervisor of the group ``home`` drops them.
        """
        yield Pause(FORGET_AFTER_MS)
        if numbers := self._forgettable.pop((home, session)):
            until_ms = self._context.now_ms + FINISH_WAIT_MS
            yield [Send(home, Role.COMMIT, messages.forget(session, numbers, until_ms))]


class _Attempt:
    """One attempt to commit: its operations by group, and each group's answer."""

    def __init__(self, parts: list[Part], home: int) -> None:
        self.answers: dict[int, Applied | Rejected | QuorateError] = {}
        self._parts, self._home = parts, home
        self._by_group: dict[int, list[Part]] = {}
        for part in parts:
            self._by_group.setdefault(part.group, []).append(part)
        self.others = sorted(group for group in self._by_group if group != home)

    def of(self, group: int) -> list[Request[Any]]:
        """Return the operations for one group, in the caller's order."""
        return [part.request for part in self._by_group[group]]

    @property
    def mark(self) -> int:
        """The highest snapshot (cut) number that any group has reported in this attempt."""
        marks = [each.mark for each in self.answers.values() if isinstance(each, Applied)]
        return max(marks, default=0)

    def are_all_prepared(self) -> bool:
        """Whether every group but the deciding one has prepared successfully."""
        return all(isinstance(self.answers[group], Applied) for group in self.others)

    def maybe_prepared(self) -> list[int]:
        """Return the groups whose prepare succeeded or may have, and which need an abort."""
        holding = (Applied, OutcomeUnknown)
        return [group for group in self.others if isinstance(self.answers[group], holding)]

    def needs_trial(self) -> bool:
        """Whether a prepare was refused, but an error in the home group would take precedence."""
        refusal = self._refusal()
        return refusal is not None and self._outranks(self._home, refusal[0])

    def raise_error(self, caller: Request[Any], age_ms: int) -> None:
        """Raise the most relevant error of this attempt; do nothing if it has succeeded."""
        refusal = self._refusal()
        failures = [
            self._as_not_happened(group, answer, age_ms)
            for group, answer in self.answers.items()
            if isinstance(answer, QuorateError)
            and (refusal is None or self._outranks(group, refusal[0]))
        ]
        if failures:  # prefer an error that a retry would not cure
            raise min(failures, key=lambda error: isinstance(error, (Conflict, Moved)))
        if refusal is not None:
            part, code = refusal
            if part.position < 0:
                reason = f"the znode of its hold, {part.request.path}, is gone"
                raise HoldLostBefore(f"{caller.name}: it was not done, because {reason}")
            if isinstance(caller, Multi):
                raise caller.error_at(part.position, code)
            raise error_of(code, caller.name, caller.path)

    def finished(self, group: int, answer: object) -> None:
        """Replace a group's tentative results from ``prepare`` with those of ``finish``, if any."""
        trial = self.answers[group]
        assert isinstance(trial, Applied)
        if not isinstance(answer, Applied):
            answer = Applied(list(map(_without_zxids, self.of(group), trial.values)), 0)
        self.answers[group] = answer

    def results(self) -> Results:
        """Merge the results of a commit, in the caller's order."""
        rows = {}
        for group, answer in self.answers.items():
            assert isinstance(answer, Applied)
            rows[group] = iter([(value, answer.zxid) for value in answer.values])
        merged = [(part, next(rows[part.group])) for part in self._parts]
        return [(part, value, zxid) for part, (value, zxid) in merged if part.position >= 0]

    def _refusal(self) -> tuple[Part, int] | None:
        """Return the refused operation that should be reported, with its error code; or None."""
        refusals = [
            (self._by_group[group][answer.position], answer.code)
            for group, answer in self.answers.items()
            if isinstance(answer, Rejected) and answer.position < len(self._by_group[group])
        ]
        return min(refusals, key=lambda each: rank(each[0]), default=None)

    def _outranks(self, group: int, refused: Part) -> bool:
        return any(rank(part) < rank(refused) for part in self._by_group[group])

    def _as_not_happened(self, group: int, error: QuorateError, age_ms: int) -> QuorateError:
        """Translate a group's error to one that says the transaction has not happened."""
        if isinstance(error, SessionExpired):
            return Conflict(f"transaction: its session in group {group} has expired")
        if isinstance(error, OutcomeUnknown):
            return _no_effect(error, f"transaction, group {group}")
        if isinstance(error, Conflict) and group == self._home and age_ms >= TRANSACTION_AGE_MS_MAX:
            return Conflict(
                f"transaction: its commit took {age_ms:,} ms, and one that is open for over "
                f"{TRANSACTION_AGE_MS_MAX:,} ms is aborted; make it smaller, or find the slow group"
            )
        return error


def _no_effect(error: OutcomeUnknown, where: str) -> QuorateError:
    """Turn an unknown outcome into "nothing happened", for a request without visible effect."""
    kind = TimedOutBefore if isinstance(error, TimedOut) else Unreachable
    return kind(f"{where}: there was no answer in time; nothing happened")


def _without_zxids(part: Request[Any], value: str | Stat | None) -> str | Stat | None:
    """Zero the zxids and times in a result of ``prepare``, since they are only tentative."""
    if not isinstance(value, Stat) or part.opcode != OpCode.SET_DATA:
        return value
    if value.czxid == value.mzxid:
        value = value._replace(czxid=0, ctime=0)
    return value._replace(mzxid=0, mtime=0, pzxid=0 if value.pzxid == value.mzxid else value.pzxid)


def _session_in(group: int, due_ms: int | None) -> Procedure[int]:
    session = yield SessionIn(group, due_ms)
    if isinstance(session, QuorateError):
        raise session
    return int(session)


def _to_each(groups: list[int], build: Callable[[int], Request[Any]]) -> Procedure[list[Any]]:
    if not groups:
        return []
    return list((yield [Send(group, Role.COMMIT, build(group)) for group in groups]))
