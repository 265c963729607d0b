"""The supervisor of one group: it settles what dead clients have left, and runs the mover.

It keeps nothing that matters: all its requests are idempotent, and the groups check them against
their logs. So it may be killed at any time, and a deposed leader's may run beside the new one's.

Invariants:
    * a prepared transaction is finished only with the outcome that its home has recorded
    * a commit is forgotten only when every other group has acknowledged its finish
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final

from quorate.client.core.routing import commit, messages
from quorate.client.core.routing.mover import SLICE_BYTES, Mover
from quorate.client.core.routing.procedure import (
    Context,
    Pause,
    Procedure,
    Role,
    Send,
    ask,
    raise_if_failed,
)
from quorate.errors import QuorateError
from quorate.protocol.groups import (
    TRANSACTION_AGE_MS_MAX,
    Pending,
    TransactionId,
    name_of,
)

LANE_TASKS_MAX: Final = 256
"""Transactions that are settled at a time with the same groups. A group that is down fills only
its own lanes."""

STEP_TIMEOUT_MS: Final = 5_000
RETRY_MS: Final = 200

Report = Callable[[str, str, QuorateError | None], None]
"""Takes the subject of some work, and what became of it or the error that stopped it."""

_RESHARDS: Final = b""
_SWEEPS: Final = b"\0"


class Supervisor:
    """Does the overdue work of a group.

    Args:
        context: a router whose sessions have the identity ``supervisor``.
        group: the one that it works for.
        report: called when some work ends.
        slice_bytes: how much a move copies at a time.
    """

    def __init__(
        self,
        context: Context,
        group: int,
        report: Report | None = None,
        slice_bytes: int = SLICE_BYTES,
    ) -> None:
        self._context, self._group, self._report = context, group, report
        self._mover = Mover(context, group, slice_bytes)
        self._begun: set[str] = set()
        self._lanes: Counter[bytes] = Counter()
        self._turn = 0

    @property
    def is_idle(self) -> bool:
        """Whether no work is in progress."""
        return not self._begun

    def attend(self, pending: Pending) -> None:
        """Begin the work that is overdue and not yet begun, as far as the bounds allow."""
        for txn, age_ms, others, _, mark in pending.transactions:
            if txn == self._mover.txn:  # it has timeouts of its own, and its tail may be long
                continue
            lane = others or bytes([txn.home])
            if age_ms >= TRANSACTION_AGE_MS_MAX and self._lanes[lane] < LANE_TASKS_MAX:
                work = self._complete(txn, others, mark) if others else self._resolve(txn)
                self._begin(f"transaction {name_of(txn)}", lane, work)
        if pending.reshards and not self._lanes[_RESHARDS]:  # hand-overs conflict with each other
            self._turn += 1  # so that one that keeps failing does not starve the rest
            path = list(pending.reshards)[self._turn % len(pending.reshards)]
            self._begin(path.decode(errors="replace"), _RESHARDS, self._mover.move(path))
        if pending.has_strays:
            self._begin("sweeping", _SWEEPS, self._mover.sweep())

    def _begin(self, subject: str, lane: bytes, work: Procedure[str]) -> None:
        if subject not in self._begun and not self._context.is_closing:
            self._begun.add(subject)
            self._lanes[lane] += 1
            self._context.spawn(self._run(subject, lane, work))

    def _run(self, subject: str, lane: bytes, work: Procedure[str]) -> Procedure[None]:
        result, failure = "", None
        try:
            result = yield from work
        except QuorateError as error:
            failure = error
        if self._report is not None and (result or failure):
            self._report(subject, result, failure)
        if failure is not None:
            yield Pause(RETRY_MS)
        self._begun.remove(subject)
        self._lanes -= Counter([lane])

    @property
    def _due_ms(self) -> int:
        return self._context.now_ms + STEP_TIMEOUT_MS

    def _resolve(self, txn: TransactionId) -> Procedure[str]:
        """Finish a transaction that is prepared here."""
        is_committed, mark = yield from self._outcome(txn)
        request = messages.finish(txn, (), self._due_ms, commit=is_committed, mark=mark)
        yield from ask(self._group, Role.COMMIT, request)
        return "committed" if is_committed else "aborted"

    def _outcome(self, txn: TransactionId) -> Procedure[tuple[bool, int]]:
        """Only the home knows, however long it takes to answer."""
        return ask(txn.home, Role.COMMIT, messages.outcome(txn, self._due_ms))

    def _complete(self, txn: TransactionId, others: bytes, mark: int) -> Procedure[str]:
        """Finish a transaction that was committed here in all other groups, then forget it."""
        answers = yield [
            Send(group, Role.COMMIT, messages.finish(txn, (), self._due_ms, commit=True, mark=mark))
            for group in others
        ]
        if not commit.are_all_finished(answers):
            for group, answer in zip(others, answers, strict=True):
                raise_if_failed(group, answer)
        request = messages.forget(txn.session, [txn.number], self._due_ms)
        yield from ask(self._group, Role.COMMIT, request)
        return "completed"
