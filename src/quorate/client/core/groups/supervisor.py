"""The supervisor of one group: resolves dead clients' transactions, and runs shard moves.

It has no durable state: all its requests are idempotent, and the groups check them against their
logs. So it may be killed at any time, and a deposed leader's may run beside the new leader's.

Invariants:
    * a prepared transaction is finished only with the outcome that its home has recorded
    * a commit is forgotten only when every other group has acknowledged its finish
    * a restored group has the access policy of a pledge's home, or a newer one, before its finish
"""

from collections import Counter
from collections.abc import Callable
from typing import Final

from quorate.client.core.groups import commit, messages, policies
from quorate.client.core.groups.inspector import LISTEN_MS, Inspector
from quorate.client.core.groups.mover import SLICE_BYTES, Mover
from quorate.client.core.groups.procedure import (
    Context,
    Pause,
    Procedure,
    Role,
    Send,
    ask,
    raise_if_failed,
)
from quorate.client.errors import Conflict
from quorate.errors import QuorateError
from quorate.protocol.groups import TRANSACTION_AGE_MS_MAX, Pending, TransactionId, name_of
from quorate.protocol.reconciling import GroupReport

LANE_TASKS_MAX: Final = 256
"""The most transactions resolved at once per *lane*: the set of groups that they need. So a group
that is down does not stall the transactions of others.
"""

STEP_TIMEOUT_MS: Final = 5_000
RETRY_MS: Final = 200

Report = Callable[[str, str, QuorateError | None], None]
"""A callback that gets a task's description, its outcome, and its error if it failed."""

_RESHARDS: Final = b""
_SWEEPS: Final = b"\0"
_CHECKS: Final = b"\0\0"
CHECKING: Final = "the check of the groups"


class Supervisor:
    """Resolves a group's abandoned transactions, moves its shards, and cleans up after moves.

    Args:
        context: a router whose sessions have the identity ``supervisor``.
        group: the one that it works for.
        report: called when some work ends.
        slice_bytes: how much a move copies at a time.
        listen_ms: how long a group in doubt that knows no other waits to be found.
    """

    def __init__(
        self,
        context: Context,
        group: int,
        report: Report | None = None,
        slice_bytes: int = SLICE_BYTES,
        listen_ms: int = LISTEN_MS,
    ) -> None:
        self._context, self._group, self._report = context, group, report
        self._mover = Mover(context, group, slice_bytes)
        self._inspector = Inspector(context, group, listen_ms)
        self._begun: set[str] = set()
        self._lanes: Counter[bytes] = Counter()
        self._turn = 0
        self._has_worked = False

    @property
    def is_idle(self) -> bool:
        """Whether no work is in progress, apart from checks."""
        return self._begun <= {CHECKING}

    def has_spare_sessions(self, own: GroupReport) -> bool:
        """Whether work has left sessions in other groups, and no check is urgent."""
        return self._has_worked and not (own.doubt or own.ballot)

    def check_groups(self, own: GroupReport, *, is_suspect: bool) -> None:
        """Start a round of ``Inspector.check``, unless one is in progress."""
        # If other nodes have replaced this group, it must not mistake their report for its own.
        self._context.pin_group(0 if own.doubt else self._group)
        if not own.is_pledged or own.ballot:
            self._begin(CHECKING, _CHECKS, self._inspector.check(own, is_suspect=is_suspect))

    def start_due_work(self, pending: Pending) -> None:
        """Start tasks for overdue transactions, moves and clean-up, within concurrency limits."""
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
            self._has_worked |= lane != _CHECKS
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
        """Commit or abort a transaction prepared in this group, as its deciding group says."""
        try:
            is_committed, mark = yield from self._outcome(txn)
        except Conflict:
            if txn.number >= 0:
                raise
            yield Pause(RETRY_MS)  # a pin, on which a write may still depend (``pins.py``)
            return ""
        if is_committed:
            yield from self._before_finish(txn, bytes([self._group]))
        request = messages.finish(txn, (), self._due_ms, commit=is_committed, mark=mark)
        yield from ask(self._group, Role.COMMIT, request)
        return "committed" if is_committed else "aborted"

    def _before_finish(self, txn: TransactionId, groups: bytes) -> Procedure[None]:
        if not txn.session:  # a pledge: the backup may have met a change of the policy half-way
            yield from policies.copy(self._context, txn.home, groups, Role.COMMIT)

    def _outcome(self, txn: TransactionId) -> Procedure[tuple[bool, int]]:
        """Ask the deciding group whether ``txn`` has committed; no other group may decide."""
        return ask(txn.home, Role.COMMIT, messages.outcome(txn, self._due_ms))

    def _complete(self, txn: TransactionId, others: bytes, mark: int) -> Procedure[str]:
        """Tell the other groups of a commit that this group decided, then drop its record."""
        yield from self._before_finish(txn, others)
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
