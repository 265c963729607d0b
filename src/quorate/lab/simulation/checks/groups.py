"""Safety and liveness of groups: judges a ``Ledger`` (``group_history.py``), and single answers."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from quorate.checking.explain import explain
from quorate.checking.linearizability import check
from quorate.checking.models.transactions import MultiRegister
from quorate.checking.verdict import Answer, Budget, Verdict
from quorate.client.values import EventKind, Znode
from quorate.lab.simulation.checks.group_history import ABSENT, Call, Change, Ledger
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.properties import liveness, safety
from quorate.protocol.shards import is_within
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree.groups.group import Group

CONFIGURATIONS_MAX: Final = 50_000
_MODEL: Final = MultiRegister(ABSENT)
_SOURCE: Final = "documentation: groups"
_ANSWERS_TO_ANY_CLIENT: Final = (
    ErrorCode.OK,
    ErrorCode.NO_NODE,
    ErrorCode.NO_AUTH,
    ErrorCode.THROTTLED_OP,
    ErrorCode.SESSION_EXPIRED,
)


@dataclass(slots=True, eq=False)
class Watcher:
    """A watch, and what it has reported.

    Attributes:
        owed_from: the position after which it must report every change; moved by ``MISSED``.
            None once the watch has ended.
    """

    process: ClientProcess
    path: str
    recursive: bool
    owed_from: int | None = None
    events: set[tuple[EventKind, str, int]] = field(default_factory=set)

    def event_for(self, change: Change) -> tuple[EventKind, str, int] | None:
        """What it must report of a change, if anything."""
        top, parent = self.path, change.path.rpartition("/")[0]
        if self.recursive or change.path == top:
            is_below = is_within(change.path.encode(), top.encode())
            return (change.kind, change.path, change.zxid) if is_below else None
        is_listed = parent == top and change.kind is not EventKind.CHANGED
        return (EventKind.CHILDREN, top, change.zxid) if is_listed else None


class GroupChecker:
    """The properties of one namespace over several groups.

    Attributes:
        undecided: 1 if the search for an order of all calls ran out of its budget.
    """

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._fences: dict[Call, tuple[str, int]] = {}
        self.undecided = 0

    def on_guarded(self, call: Call, lock: str, fence: int) -> None:
        """Note a write under a hold."""
        self._fences[call] = lock, fence

    def check_calls(self) -> None:
        """Judge all calls, at the end of a run."""
        for call in self._ledger.calls.values():
            self.transactions_are_all_or_nothing(call)
            self.callers_are_told_what_happened(call)
        self.guards_hold_across_groups()
        verdict = self._search(with_plain_reads=True)
        self.undecided += verdict.answer is Answer.UNDECIDED
        if verdict.answer is not Answer.LINEARIZABLE:
            self.calls_are_strictly_serializable(self._search(with_plain_reads=False))
            self.plain_reads_see_what_their_client_has_seen(verdict)

    def _search(self, *, with_plain_reads: bool) -> Verdict:
        history = self._ledger.history(with_plain_reads=with_plain_reads)
        return check(history, _MODEL, budget=Budget(CONFIGURATIONS_MAX))

    def unreported(self, watcher: Watcher) -> list[Change]:
        """The changes that a watch still has to report."""
        if watcher.owed_from is None or watcher.process.died_us:
            return []
        return [
            change
            for change in self._ledger.changes
            if change.at > watcher.owed_from
            and (event := watcher.event_for(change)) is not None
            and event not in watcher.events
        ]

    # ---- properties ----------------------------------------------------------------------------

    @safety("Herlihy & Wing 1990; Spanner §1")
    def calls_are_strictly_serializable(self, verdict: Verdict) -> str | None:
        """One order that respects real time explains all transactions, writes and fresh reads."""
        return _unexplained(verdict)

    @safety(_SOURCE)
    def plain_reads_see_what_their_client_has_seen(self, verdict: Verdict) -> str | None:
        """A plain read or listing is ordered after its client's earlier calls, in any group."""
        return _unexplained(verdict)

    @safety("Gray 1978")
    def transactions_are_all_or_nothing(self, call: Call) -> str | None:
        """Either each write of a transaction is applied once, or none is."""
        changed = sorted(change.path for change in call.changes)
        return None if changed in ([], call.marked_paths) else f"{call}, has changed {changed}"

    @safety(_SOURCE)
    def callers_are_told_what_happened(self, call: Call) -> str | None:
        """A call that succeeds has happened, and one that raises `DidNotHappen` never does."""
        if call.outcome is None or not call.marked_paths or call.outcome == bool(call.changes):
            return None
        return f"{call}, {'succeeded without an effect' if call.outcome else 'failed but happened'}"

    @safety("Gray 1978")
    def transfers_keep_the_sum(self, who: str, balances: Sequence[int], total: int) -> str | None:
        """All accounts together hold what they held at first, in every commit and snapshot."""
        return None if sum(balances) == total else f"{who} has {balances}, not a sum of {total}"

    @safety("Chubby §2.4")
    def guards_hold_across_groups(self) -> str | None:
        """Writes under the holds of one lock change a znode in the order of their fences."""
        applied = [(each.at, call, each.path) for call in self._fences for each in call.changes]
        highest: dict[tuple[str, str], int] = {}
        for _, call, path in sorted(applied, key=lambda each: each[0]):
            lock, fence = self._fences[call]
            if fence < highest.setdefault((lock, path), fence):
                return f"{call}, with fence {fence}, came after fence {highest[lock, path]}"
            highest[lock, path] = fence
        return None

    @safety(_SOURCE)
    def listings_give_each_child_once(
        self, path: str, names: Sequence[str], lasting: Iterable[str]
    ) -> str | None:
        """A listing has no name twice, and has every child that nobody deletes."""
        times = Counter(names)
        if any(times[name] != 1 for name in (*names, *lasting)):
            return f"{path} is listed as {names}"
        return None

    @safety(_SOURCE)
    def stats_count_the_children(
        self, path: str, names: Sequence[str], znode: Znode | None, count: int | None = None
    ) -> str | None:
        """In a snapshot, or a transaction that commits, a Stat agrees with its listing."""
        if count not in (None, len(names)):
            return f"{path} has a count of {count} and the children {names}"
        if znode is None or znode.stat.num_children == len(names):
            return None
        return f"{path} has {znode.stat} and the children {names}"

    @safety("Chubby §2.4: sequencers")
    def moves_keep_zxids_rising(self, group: int, zxid: int, highest: int) -> str | None:
        """A group's next write gets a zxid above those of the znodes that have moved to it."""
        return (
            f"group {group} is at {zxid}, and has a znode of {highest}" if highest > zxid else None
        )

    @safety("ZooKeeper §2.3: FIFO client order")
    def pipelined_writes_keep_their_order(self, calls: Sequence[Call]) -> str | None:
        """Overlapping writes of a client to one shard are applied in order, even if one waits."""
        for call, later in pairwise(each for each in calls if each.outcome and each.changes):
            if later.changes[0].at < call.changes[0].at:
                return f"{later}, has overtaken {call}"
        return None

    @safety(_SOURCE)
    def plain_clients_see_only_a_delay(
        self, path: str, code: int, is_foreign: bool | None
    ) -> str | None:
        """A ZooKeeper client gets `NO_AUTH` for another group's path, and no error for a lock."""
        is_served = code in (ErrorCode.OK, ErrorCode.NO_NODE)
        is_wrong = is_served if is_foreign else is_foreign is False and code == ErrorCode.NO_AUTH
        if is_wrong or code not in _ANSWERS_TO_ANY_CLIENT:
            return f"{path}, {'a foreign' if is_foreign else 'a'} path, is answered with {code}"
        return None

    @safety("ZooKeeper §2.1")
    def watches_report_only_changes(
        self, watcher: Watcher, event: tuple[EventKind, str, int]
    ) -> str | None:
        """A watch over several groups reports each change at most once, and no hand-over as one."""
        changes = reversed(self._ledger.changes)
        if event in watcher.events or all((it.kind, it.path, it.zxid) != event for it in changes):
            return f"{watcher.process.name} is told of {event}"
        return None

    @safety(_SOURCE)
    def removed_groups_are_not_needed(self, group: Group) -> str | None:
        """A removed group owns nothing, and no transaction but its removal waits for it."""
        shards, ledger = group.shards, group.ledger
        if len(shards.groups) == shards.last_group:
            return None
        needed = shards.groups_within(b"/") + [txn.home for txn in ledger.prepared]
        if ledger.prepared or ledger.committed:
            needed.append(group.number)
        told = Counter(other for each in ledger.committed.values() for other in each.others)
        needed += [other for other, count in told.items() if count > (group.number == 1)]
        gone = sorted(set(filter(shards.has_removed, needed)))
        return f"group {group.number} needs the removed groups {gone}" if gone else None

    @safety(_SOURCE)
    def spread_paths_have_one_acl(self, path: str, acls: dict[int, bytes]) -> str | None:
        """All groups, also added ones, have the same ACL of a spread path."""
        return f"{path} has the ACLs {acls}" if len(set(acls.values())) > 1 else None

    @liveness("ZooKeeper §2.1")
    def watches_miss_nothing_in_silence(self, watcher: Watcher) -> str | None:
        """A watch over several groups reports every change, or `MISSED` after it."""
        missing = self.unreported(watcher)
        return f"{watcher.process.name} is not told of {missing}" if missing else None

    @liveness(_SOURCE)
    def clients_finish_their_own_commits(self, what: str, *, is_calm: bool) -> str | None:
        """Until the first fault, no commit waits for a supervisor, and no session is lost."""
        return what if is_calm else None

    @liveness("Paxos Made Live §5.1")
    def groups_come_to_rest(self, left: Sequence[str], describe: Callable[[], str]) -> str | None:
        """Once faults stop, calls return, maps agree, and no lock, outcome or wait is left."""
        return "\n".join([*left, describe()]) if left else None


def _unexplained(verdict: Verdict) -> str | None:
    if verdict.counterexample is None:
        return None
    return f"no order explains them\n{explain(verdict.counterexample, _MODEL)}"
