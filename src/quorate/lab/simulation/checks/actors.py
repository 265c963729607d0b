"""Properties of actors: compares what callers are told with each version of the accounts' records.

An *order* is one call or message, and has a *leg* for each entry that it must make. The checker
reads the tree of whichever node of a group has applied the most, before that node's replies leave.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import combinations, pairwise
from typing import Any, Final, NamedTuple

from quorate.actors.classes import ActorClass
from quorate.errors import DidNotHappen
from quorate.lab.simulation.properties import liveness, safety
from quorate.lab.simulation.world import World
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor, delayed_until, folder_of, partition_of
from quorate.protocol.actor_records import Letter, Record, State
from quorate.tree.broken_holds import is_broken
from quorate.tree.tree import Tree

ACCOUNTS: Final = ("ann", "ben", "cat", "dee", "eli", "fay")
"""Their hashes spread them over 2, 3, 4 or 6 partitions."""

LEGS_MAX: Final = 10
"""An entry is this times the number of its order, plus that of its leg."""

STALL_US: Final = 3_000_000
"""Less than a worker's ``drain_ms``."""

_SOURCE: Final = "documentation: actors"


class Leg(NamedTuple):
    """One entry. ``is_later``: a message or a reminder of the order makes it."""

    key: str
    amount: int
    is_later: bool = False


@dataclass(eq=False)
class Order:
    """A call or a message.

    Attributes:
        entry: of its first leg.
        reads: the accounts whose query it awaits.
        owed: of a query, the entries that somebody knew of when it began.
        has_happened: what its caller was told; None: nothing, or that the outcome is unknown.
        has_key: it has an idempotency key, and any process may repeat it.
        answer: of such an order, the first result or refusal that a caller has got.
        is_delayed: its messages have a delay.
    """

    entry: int
    client: str
    verb: str
    key: str
    began_us: int
    legs: list[Leg] = field(default_factory=list)
    reads: list[str] = field(default_factory=list)
    owed: frozenset[int] = frozenset()
    is_mail: bool = False
    must_fail: bool = False
    has_happened: bool | None = None
    ended_us: int = 0
    has_key: bool = False
    answer: str = ""
    is_delayed: bool = False

    def __str__(self) -> str:
        return f"{self.verb} {self.key} of {self.client} (entry {self.entry})"

    def entries(self, *, is_later: bool) -> dict[int, str]:
        """The entries of its own save, or the later ones, with their accounts."""
        legs = enumerate(self.legs, self.entry)
        return {entry: leg.key for entry, leg in legs if leg.is_later == is_later}


class ActorChecker:
    """Checks the accounts of one run. ``kind`` is the newest text of their class."""

    def __init__(self, world: World, kind: ActorClass, partitions: int, groups: int) -> None:
        self.partitions = partitions
        self.actors = {it: Actor(kind.name, partition_of(it, partitions), it) for it in ACCOUNTS}
        self.orders: list[Order] = []
        self._world, self.kind, self._has_groups = world, kind, groups > 1
        self._paths = {key: each.path("state").encode() for key, each in self.actors.items()}
        self._locks = [folder_of(kind.name, it, "lock").encode() for it in range(partitions)]
        self._trees: dict[int, tuple[int, Tree]] = {}  # the newest of each group, with its zxid
        self._data: dict[tuple[int, str], bytes | None] = {}  # by group and account
        self._holds: dict[int, dict[bytes, int]] = defaultdict(dict)  # fences, by partition
        self._accounts = {key: kind.cls() for key in ACCOUNTS}
        self._due_ms: dict[str, int] = {}  # of the reminders
        self._delayed_ms: dict[int, int] = {}  # by entry, the earliest date that a sender has meant
        self._call_ids: dict[int, str] = {}  # by entry
        self._saved: set[int] = set()
        self._known: dict[str, set[int]] = {key: set() for key in ACCOUNTS}
        self._shown: list[tuple[Order, list[int]]] = []

    def account_in(self, record: Record) -> Any:
        """The fields in a record, whichever text has written it."""
        state = self.kind.fit(record.state)
        assert isinstance(state, State), state
        return self.kind.layout.load(state.base)[0]

    def used(self) -> list[str]:
        """The accounts that have entries."""
        return [key for key, account in self._accounts.items() if account.entries]

    def last_due_ms(self) -> int:
        """When the last reminder or delayed message is due."""
        names = [path.rpartition(b"/")[2].decode() for path, _ in self._znodes("inbox")]
        return max([0, *self._due_ms.values(), *map(delayed_until, names)])

    def _order_of(self, entry: int) -> Order:
        return self.orders[entry // LEGS_MAX - 1]

    # ---- what callers are told -----------------------------------------------------------------

    def begin(self, client: str, verb: str, key: str) -> Order:
        """Note an order before it is sent."""
        order = Order(LEGS_MAX * (len(self.orders) + 1), client, verb, key, self._world.now_us)
        order.owed = frozenset(self._known[key] if verb == "get" else ())
        self.orders.append(order)
        return order

    def end(self, order: Order, outcome: Any) -> None:
        """Note its result or its error."""
        order.ended_us = self._world.now_us
        if isinstance(outcome, Exception):
            order.has_happened = False if isinstance(outcome, DidNotHappen) else None
            self.refused_calls_change_nothing(order)
            return
        order.has_happened = True
        if order.verb == "get":
            entries, _fence = outcome
            self._shown.append((order, entries))
            self.no_query_is_stale(order, entries)
            for entry in entries:
                self._learn(self._order_of(entry), entry)
        elif not order.is_mail:
            self._learn(order, order.entry)
            if not self._has_groups:  # a group may apply its part after the answer
                self.answered_calls_are_saved(order)

    def end_attempt(self, order: Order, outcome: Any, *, is_declined: bool) -> None:
        """The same for an order with a key. Any other error says nothing of its other attempts."""
        if is_declined or not isinstance(outcome, Exception):
            self.repeats_get_the_first_answer(order, repr(outcome))
            if not order.answer:
                order.answer = repr(outcome)
                self.end(order, outcome)

    def on_delayed(self, entry: int, due_ms: int) -> None:
        """Note that a message is sent with a delay. A run or a repeat may do so again."""
        self._delayed_ms[entry] = min(self._delayed_ms.get(entry, due_ms), due_ms)

    def is_watched(self, entry: int) -> bool:
        """Whether ``on_deposit`` has anything to check."""
        return entry in self._delayed_ms or self._order_of(entry).has_key

    def on_deposit(self, entry: int, call_id: str, date_ms: int) -> None:
        """Note a run, with the latest date that its worker's clock has shown."""
        self.no_delayed_message_is_early(entry, self._delayed_ms.get(entry, 0) - date_ms)
        if self._order_of(entry).has_key:
            self.one_key_gives_one_id(entry, self._call_ids.setdefault(entry, call_id), call_id)

    @safety(_SOURCE)
    def repeats_get_the_first_answer(self, order: Order, answer: str) -> str | None:
        """All calls with one idempotency key that return or are refused get the same answer."""
        return None if order.answer in ("", answer) else f"{order}: {order.answer}, then {answer}"

    @safety(_SOURCE)
    def one_key_gives_one_id(self, entry: int, first: str, now: str) -> str | None:
        """All runs for one idempotency key have one ``this_call().id``, as have their callees."""
        return None if first == now else f"{entry} has run as {first}, and now as {now}"

    @safety(_SOURCE)
    def no_delayed_message_is_early(self, entry: int, early_ms: int) -> str | None:
        """A delayed message runs only after its worker's clock has shown its date."""
        return f"{entry} runs {early_ms} ms early" if early_ms > 0 else None

    def _learn(self, order: Order, entry: int) -> None:
        if order.verb != "set":  # queries lag behind an operator's write until the next save
            self._known[order.legs[entry - order.entry].key].add(entry)
            for each, key in order.entries(is_later=False).items():
                self._known[key].add(each)

    @safety(_SOURCE)
    def answered_calls_are_saved(self, order: Order) -> str | None:
        """A command that has returned is in the records of all its accounts."""
        missing = [it for it in order.entries(is_later=False) if it not in self._saved]
        return f"{order} has returned, but {missing} is not saved" if missing else None

    @safety(_SOURCE)
    def refused_calls_change_nothing(self, order: Order) -> str | None:
        """A command that has raised, or whose error says that it did not happen, saves nothing."""
        if not (order.must_fail or order.has_happened is False):
            return None
        found = [it for it, _ in enumerate(order.legs, order.entry) if it in self._saved]
        return f"{order} has failed, but {found} is saved" if found else None

    @safety(_SOURCE)
    def no_query_is_stale(self, order: Order, entries: list[int]) -> str | None:
        """A query shows all that any caller could know of when it began."""
        missing = sorted(order.owed.difference(entries))
        return f"{order} lacks {missing}: {entries}" if missing else None

    @safety(_SOURCE)
    def no_reminder_is_early(self, client: str, early_ms: int) -> str | None:
        """A reminder runs only after its worker's clock has shown its date."""
        return f"{client} runs one {early_ms} ms early" if early_ms > 0 else None

    @safety(_SOURCE)
    def workers_never_break(self, failure: str) -> str | None:
        """No fault makes a caller or a worker raise an unexpected error, or stop."""
        return failure

    @safety(_SOURCE)
    def drains_disturb_nobody(self, what: object, took_us: int, error: object) -> str | None:
        """With no fault but SIGTERM, no call fails, and no call or drain stalls."""
        if error is not None:
            return f"{what} has failed: {error!r}"
        return f"{what} took {took_us // 1_000} ms" if took_us > STALL_US else None

    # ---- the records ---------------------------------------------------------------------------

    def on_tree(self, group: int, tree: Tree) -> None:
        """Read a node's tree if it is the newest of its group."""
        newest = self._trees.get(group, (0, tree))[0]
        if tree.zxid >= newest:
            self._trees[group] = tree.zxid, tree
        if tree.zxid <= newest:
            return
        before = dict(self._holds)
        for number, path in enumerate(self._locks):
            if _owns(tree, path):
                known, children = self._holds[number], _children(tree, path)
                self._holds[number] = {
                    it: known.get(it) or tree.znodes[it].czxid
                    for it in children
                    if not is_broken(tree.znodes[it])
                }
        for key, path in self._paths.items():
            znode = tree.znodes.get(path)
            data = None if znode is None else znode.data
            if data != self._data.get((group, key)) and _owns(tree, path):
                self._data[group, key], number = data, self.actors[key].partition
                fences = [*before.get(number, {}).values(), *self._holds[number].values()]
                self._on_record(key, records.decode(data or b"", Record) or Record(), fences)

    def _on_record(self, key: str, record: Record, fences: list[int]) -> None:
        old, new = self._accounts[key], self.account_in(record)
        self._accounts[key] = new
        self._due_ms[key] = max((each.due_ms for each in record.reminders.values()), default=0)
        self.no_save_is_lost(key, old.entries, new.entries)
        self.no_field_is_lost(key, old.stamp, new.stamp)
        for entry in new.entries[len(old.entries) :]:
            if self._order_of(entry).has_key:
                self.one_key_changes_state_once(key, entry)
            self.nothing_is_saved_twice(key, entry)
            self._saved.add(entry)
            self.refused_calls_change_nothing(self._order_of(entry))
        if new.fence and new.entries != old.entries:
            self.only_holders_save(key, new.fence, fences)

    @safety(_SOURCE)
    def no_save_is_lost(self, key: str, old: list[int], new: list[int]) -> str | None:
        """Each version of an actor's record builds on the one before, whoever has written that."""
        return None if new[: len(old)] == old else f"{key} had {old}, and now has {new}"

    @safety(_SOURCE)
    def no_field_is_lost(self, key: str, old: int, new: int) -> str | None:
        """A worker keeps the fields that its text of the class does not know."""
        return f"the stamp of {key} was {old}, and is now {new}" if new < old else None

    @safety(_SOURCE)
    def nothing_is_saved_twice(self, key: str, entry: int) -> str | None:
        """The changes of a call, a message or an occurrence of a reminder are saved once."""
        is_known = entry in self._saved
        return f"{key} has {entry} twice, by {self._order_of(entry)}" if is_known else None

    @safety(_SOURCE)
    def one_key_changes_state_once(self, key: str, entry: int) -> str | None:
        """Calls or messages with one idempotency key are saved once, whoever repeats them."""
        is_known = entry in self._saved
        return f"{key} has {entry} twice, by {self._order_of(entry)}" if is_known else None

    @safety(_SOURCE)
    def only_holders_save(self, key: str, fence: int, fences: list[int]) -> str | None:
        """An actor's change is saved only while the hold under which it ran exists."""
        return None if fence in fences else f"{key} is saved under {fence}; there are {fences}"

    # ---- the end -------------------------------------------------------------------------------

    def _znodes(self, folder: str) -> Iterator[tuple[bytes, bytes]]:
        """The paths and the data in this folder of every partition."""
        for _, tree in self._trees.values():
            for number in range(self.partitions):
                path = folder_of(self.kind.name, number, folder).encode()
                for child in _children(tree, path) if _owns(tree, path) else ():
                    yield child, tree.znodes[child].data or b""

    def pending(self) -> list[str]:
        """The messages and reminders that have yet to run, and transactions that may add some."""
        left = [f"{path.decode()} has not run" for path, _ in self._znodes("inbox")]
        for number, (_, tree) in self._trees.items():
            if tree.state.group is not None and tree.state.group.ledger.prepared:
                left.append(f"group {number} has a prepared transaction")
        return left + [f"a reminder of {key} has not run" for key, it in self._due_ms.items() if it]

    def check_end(self, left: list[str], describe: Callable[[], str]) -> None:
        """Check the whole run."""
        self.all_actors_come_to_rest(left, describe)
        aside: set[int] = set()
        stopped: set[str] = set()  # accounts whose reminder was set aside
        for path, data in self._znodes("failed"):
            letter = records.decode(data, Letter)
            assert letter is not None
            method, body = self.kind.method_of(letter.asked)
            assert method is not None
            if letter.reminder is None:
                aside.add(entry := method.take(body)["entry"])
                self.what_is_set_aside_has_not_happened(entry)
            else:
                stopped.add(path.decode().rpartition("/k")[2].partition("-")[0])
        for order in self.orders:
            self.commands_are_saved_whole(order)
            if order.has_happened and not order.is_mail:
                self.answered_calls_are_saved(order)
            self.no_message_or_reminder_is_lost(order, aside, stopped)
        for order, entries in self._shown:
            self.queries_show_only_what_is_saved(order, entries)
        for key in ACCOUNTS:
            self.balances_match_their_entries(key)
            self.messages_keep_their_order(key)
        self.commands_are_serializable()

    def _command_of(self, entry: int) -> int:
        """The first entry of the transaction that has made this one."""
        order = self._order_of(entry)
        return entry if order.legs[entry - order.entry].is_later else order.entry

    @safety(_SOURCE)
    def commands_are_serializable(self) -> str | None:
        """One order of all commands explains every record, and what each awaited query has seen."""
        writers = {k: [*map(self._command_of, it.entries)] for k, it in self._accounts.items()}
        chains = list(writers.values())
        for account in self._accounts.values():
            for entry, counts in account.seen.items():
                for key, count in zip(self._order_of(entry).reads, counts, strict=True):
                    chains.append([*writers[key][:count], entry, *writers[key][count:]])
        sorter: TopologicalSorter[int] = TopologicalSorter()
        for first, second in (pair for chain in chains for pair in pairwise(chain)):
            sorter.add(second, *[first] * (first != second))
        try:
            sorter.prepare()
        except CycleError as error:
            return f"each of the entries {error.args[1]} must precede the next"
        return None

    @liveness(_SOURCE)
    def all_actors_come_to_rest(self, left: list[str], describe: Callable[[], str]) -> str | None:
        """Once faults stop, calls are answered, messages and reminders run, and workers drain."""
        return "\n".join([*left, describe()]) if left else None

    @safety(_SOURCE)
    def what_is_set_aside_has_not_happened(self, entry: int) -> str | None:
        """A call or a message in ``failed`` has changed nothing."""
        return f"{entry} of {self._order_of(entry)} is saved too" if entry in self._saved else None

    @safety(_SOURCE)
    def commands_are_saved_whole(self, order: Order) -> str | None:
        """A command and those that it awaits are all saved, or none, and before their messages."""
        missing = [it for it in order.entries(is_later=False) if it not in self._saved]
        found = [it for it, _ in enumerate(order.legs, order.entry) if it in self._saved]
        return f"{order} has saved {found} without {missing}" if found and missing else None

    @safety(_SOURCE)
    def no_message_or_reminder_is_lost(
        self, order: Order, aside: set[int], stopped: set[str]
    ) -> str | None:
        """A saved message or reminder runs, unless it is replaced or is set aside in ``failed``."""
        owed = [order.entry] if order.is_mail and order.has_happened else []
        is_replaced = order.verb == "promise" and self._accounts[order.key].promised != order.entry
        is_void = is_replaced or (order.key in stopped and order.verb in ("promise", "plan"))
        if order.entry in self._saved and not is_void:
            owed += order.entries(is_later=True)
        lost = [entry for entry in owed if entry not in self._saved and entry not in aside]
        return f"{lost} of {order} has never run" if lost else None

    @safety(_SOURCE)
    def queries_show_only_what_is_saved(self, order: Order, entries: list[int]) -> str | None:
        """A query shows a state that its actor's record has had."""
        saved = self._accounts[order.key].entries
        return None if saved[: len(entries)] == entries else f"{order} has {entries}, not {saved}"

    @safety(_SOURCE)
    def balances_match_their_entries(self, key: str) -> str | None:
        """An account has exactly the money of the commands that are saved in it."""
        account = self._accounts[key]
        legs = [self._order_of(entry).legs[entry % LEGS_MAX] for entry in account.entries]
        is_right = account.balance == sum(leg.amount for leg in legs if leg.key == key)
        return None if is_right else f"{key} has {account.balance} after {account.entries}"

    @safety(_SOURCE)
    def messages_keep_their_order(self, key: str) -> str | None:
        """The messages of one sender to one actor run in the order in which they were saved."""
        for first, second in combinations(self._accounts[key].entries, 2):
            one, other = self._order_of(first), self._order_of(second)
            if one.is_delayed or other.is_delayed:
                continue
            if one.verb == other.verb == "post" and first % LEGS_MAX and second % LEGS_MAX:
                sent = self._accounts[one.key].entries.index
                is_late = one.key == other.key and (sent(one.entry), first) > (
                    sent(other.entry),
                    second,
                )
            else:
                are_mail = (
                    one.is_mail and other.is_mail and (first, second) == (one.entry, other.entry)
                )
                is_late = are_mail and bool(other.has_happened) and other.ended_us < one.began_us
            if is_late:
                return f"{key} has run {first} before {second}"
        return None


def _owns(tree: Tree, path: bytes) -> bool:
    return tree.state.group is None or tree.state.group.owns(path)


def _children(tree: Tree, path: bytes) -> list[bytes]:
    parent = tree.znodes.get(path)
    return sorted(parent.children or ()) if parent else []
