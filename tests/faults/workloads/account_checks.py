"""Compares what the callers of accounts.py were told with the accounts' journals."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import NamedTuple

from faults.workloads.accounts import AMOUNT_MAX, TICK_MS, Entry


@dataclass(slots=True)
class Call:
    """``told`` is "done", "refused" or "unknown"; ``length`` is the place that it has returned."""

    teller: str
    kind: str
    key: str
    amount: int
    to: str = ""
    told: str = "unknown"
    length: int = 0

    def effects(self) -> list[tuple[str, str, int]]:
        """Account, role and amount of each entry, if it happens."""
        key, to, amount = self.key, self.to, self.amount
        return {
            "deposit": [(key, "deposit", amount)],
            "send": [(key, "send", amount)],
            "transfer": [(key, "transfer", -amount), (to, "credit", amount)],
            "pay": [(key, "pay", -amount), (to, "receipt", amount)],
            "promise": [(key, "promise", 0), (key, "kept", amount)],
        }[self.kind]


class Read(NamedTuple):
    """A query's answer; ``known`` is the length that somebody knew of when it was sent."""

    key: str
    known: int
    length: int
    balance: int


@dataclass
class History:
    """A whole run.

    Attributes:
        calls: by name, in the order in which they began.
        journals: by account.
        balances: by account, at the end of its journal.
        retried: the calls of which a job was set aside, and retried at the end.
    """

    calls: dict[str, Call] = field(default_factory=dict)
    reads: list[Read] = field(default_factory=list)
    journals: dict[str, list[Entry]] = field(default_factory=lambda: defaultdict(list))
    balances: dict[str, int] = field(default_factory=dict)
    retried: set[str] = field(default_factory=set)


def check(history: History) -> list[str]:
    """All violations, once no message or promise is left."""
    checks = (_check_calls, _check_money, _check_reads, _check_order, _check_ticks)
    return [problem for each in checks for problem in each(history)]


def _check_calls(history: History) -> Iterator[str]:
    found = defaultdict(list)
    for key, journal in history.journals.items():
        for entry in journal:
            if entry.role != "tick":
                found[entry.call].append((key, entry.role, entry.amount))
    for name, call in history.calls.items():
        effects, wanted = Counter(found.pop(name, ())), Counter(call.effects())
        journal = history.journals[call.key]
        if effects and (call.told == "refused" or call.amount > AMOUNT_MAX):
            yield f"{name} was refused, but has happened: {call}"
        elif effects - wanted:
            yield f"{name} has happened too often: {call}, {list(effects - wanted)}"
        elif effects != wanted and (effects or call.told == "done" or name in history.retried):
            yield f"{name} is lost: {call}, {list(wanted - effects)}"
        elif call.length and [it.call for it in journal[call.length - 1 : call.length]] != [name]:
            yield f"{name} got the answer of a run that was not saved: {call}"
    yield from (f"nobody has asked for {effects}" for effects in found.values())


def _check_money(history: History) -> Iterator[str]:
    paid_in = 0
    for key, journal in history.journals.items():
        paid_in += sum(it.amount for it in journal if it.role in ("deposit", "send", "kept"))
        if (total := sum(entry.amount for entry in journal)) != history.balances[key]:
            yield f"{key} has {history.balances[key]}, and its journal says {total}"
    if (total := sum(history.balances.values())) != paid_in:
        yield f"the bank has {total}, and {paid_in} was paid in"


def _check_reads(history: History) -> Iterator[str]:
    balances = {
        key: list(accumulate((entry.amount for entry in journal), initial=0))
        for key, journal in history.journals.items()
    }
    for read in history.reads:
        if read.length < read.known:
            yield f"a query was stale: {read}"
        elif balances[read.key][read.length : read.length + 1] != [read.balance]:
            yield f"a query saw a state that was not saved: {read}"


def _check_order(history: History) -> Iterator[str]:
    """A ``send`` without an answer may be saved late, and a retried message has lost its place."""
    began = {name: number for number, name in enumerate(history.calls)}
    for key, journal in history.journals.items():
        latest: dict[str, int] = {}
        for entry in journal:
            if entry.call in history.retried or (call := history.calls.get(entry.call)) is None:
                continue
            if entry.role == "receipt":
                sender, number = entry.proof
            elif entry.role == "send" and call.told == "done":
                sender, number = call.teller, began[entry.call]
            else:
                continue
            if number < latest.get(sender, 0):
                yield f"{entry.call} from {sender} to {key} was overtaken"
            latest[sender] = number


def _check_ticks(history: History) -> Iterator[str]:
    for key, journal in history.journals.items():
        for before, due in pairwise(int(it.call) for it in journal if it.role == "tick"):
            if due != before + TICK_MS:
                yield f"the reminder of {key} ran for {before}, and next for {due}"
