"""What the clients of groups were told, and what the groups did, in one order.

Every written value ends in the number of its call. A recursive watch on each node reports every
change from whichever node applies it first. So the history knows whether a write with an unknown
outcome has happened, and what it has replaced. The search for an order has to guess only at
plain deletes, however many blind writes overlap.

In the history a znode is two registers: its data, and whether it exists.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Final, NamedTuple

from quorate.checking.history import UNKNOWN_RETURN, History, Operation
from quorate.client.core.watching import KINDS
from quorate.client.values import EventKind
from quorate.lab.simulation.checks.barriers import Listener
from quorate.tree.tree import Tree
from quorate.tree.watching.watches import ClientWatches, Kind

ABSENT: Final = "-"
PRESENT: Final = "+"


def presence(path: str) -> str:
    """The register that says whether a znode exists."""
    return path + "?"


class Change(NamedTuple):
    """One change of a znode; ``at`` is the position of its first application."""

    group: int
    zxid: int
    kind: EventKind
    path: str
    at: int


@dataclass(slots=True, eq=False)
class Call:
    """One call, or one run of a transaction's function.

    Attributes:
        number: the position of its invocation.
        reads: the values that it saw, or that it needs, by register.
        returned: the position of its return; 0 before.
        outcome: whether its client was told that it has happened; None: it was not told.
        since: for a plain read: it must show all that had returned before this position.
        after: for a plain read: the call of its client that it must follow.
        changes: those that carry its number.
        replaced: the data that each of those has replaced.
        shown: the position from which no node withholds the first of those; 0: not yet.
    """

    number: int
    client: str
    reads: dict[str, str] = field(default_factory=dict)
    writes: dict[str, str] = field(default_factory=dict)
    returned: int = 0
    outcome: bool | None = None
    since: int | None = None
    after: Call | None = None
    changes: list[Change] = field(default_factory=list)
    replaced: dict[str, str] = field(default_factory=dict)
    shown: int = 0

    def __str__(self) -> str:
        return f"call {self.number} of {self.client}, which writes {self.writes}"

    def put(self, path: str, payload: object = "", *, is_new: bool = False) -> bytes:
        """Note a set or a create, and return its data."""
        self.reads.setdefault(presence(path), ABSENT if is_new else PRESENT)
        self.writes[path] = f"{payload}#{self.number}"
        if is_new:
            self.writes[presence(path)] = PRESENT
        return self.writes[path].encode()

    def remove(self, path: str) -> None:
        """Note a delete."""
        self.reads.setdefault(presence(path), PRESENT)
        self.writes[path] = self.writes[presence(path)] = ABSENT

    @property
    def marked_paths(self) -> list[str]:
        """The paths that it writes its number to."""
        return sorted(path for path, value in self.writes.items() if "#" in value)


class Ledger:
    """The calls and the changes of one run.

    Attributes:
        paths: the znodes that are followed.
        ephemerals: those of them that only the end of a session deletes.
        tops: those that may be handed over, which neither creates nor deletes them.
        when_shown: if there are cuts, it makes a call once a commit wait that began now is over.
    """

    def __init__(self, paths: set[str], ephemerals: set[str], tops: set[str]) -> None:
        self.paths, self.ephemerals, self.tops = paths, ephemerals, tops
        self.calls: dict[int, Call] = {}
        self.changes: list[Change] = []
        self.when_shown: Callable[[Callable[[], None]], object] | None = None
        self._data: dict[str, str] = {}
        self._positions = count(1)
        self._heard: set[tuple[int, int, int, bytes]] = set()

    def now(self) -> int:
        """A new position, after all others."""
        return next(self._positions)

    def begin(self, client: str) -> Call:
        """Invoke a call."""
        call = Call(self.now(), client)
        self.calls[call.number] = call
        return call

    def end(self, call: Call, *, outcome: bool | None = True) -> None:
        """Let a call return."""
        call.returned, call.outcome = self.now(), outcome

    def note_read(self, refused: Call, register: str, value: str) -> None:
        """Note what the refusal of a write shows, as a read during that call."""
        read = Call(refused.number, refused.client, {register: value}, {}, refused.returned, True)
        self.calls[-refused.number] = read

    def listen_to(self, group: int, tree: Tree, watches: ClientWatches) -> None:
        """Follow the changes of one node's tree."""
        watches.arm(Kind.RECURSIVE, b"/", Listener(partial(self._on_event, group, tree)))

    def _on_event(self, group: int, tree: Tree, type_: int, wire_path: bytes, zxid: int) -> None:
        path, kind, event = wire_path.decode(), KINDS[type_], (group, zxid, type_, wire_path)
        if path not in self.paths or event in self._heard:
            return
        if path in self.tops and kind is not EventKind.CHANGED:
            return
        self._heard.add(event)
        change = Change(group, zxid, kind, path, self.now())
        self.changes.append(change)
        data = (
            ABSENT if kind is EventKind.DELETED else (tree.znodes[wire_path].data or b"").decode()
        )
        before, self._data[path] = self._data.get(path), data
        if "#" in data:
            call = self.calls[int(data.partition("#")[2])]
            call.changes.append(change)
            if self.when_shown is None:
                call.shown = call.shown or change.at
            elif len(call.changes) == 1:
                self.when_shown(lambda: setattr(call, "shown", self.now()))
            if before is not None:
                call.replaced[path] = before
        elif data == ABSENT and path in self.ephemerals:
            expiry = self.begin(f"the end of a session in group {group}")
            expiry.remove(path)
            self.end(expiry)
            if self.when_shown is not None:
                expiry.returned = UNKNOWN_RETURN
                self.when_shown(partial(self.end, expiry))

    def history(self, *, with_plain_reads: bool) -> History:
        """The calls that have happened or may have, as transactions on registers."""
        calls = [
            call
            for call in self.calls.values()
            if (call.outcome or call.changes or self._may_have_deleted(call))
            and (with_plain_reads or call.since is None)
        ]
        followed = {call.after for call in calls}
        # A plain read is invoked, for the search, as early as what it shows may be.
        ends = [(call.number if call.since is None else call.since, call.number) for call in calls]
        ends += [(_returned(call), call.number) for call in calls]
        position = {end: place for place, end in enumerate(sorted(ends))}
        operations = []
        for call, invoked, returned in zip(calls, ends, ends[len(calls) :], strict=False):
            steps = tuple(_steps(call, is_followed=call in followed))
            end = UNKNOWN_RETURN if returned[0] == UNKNOWN_RETURN else position[returned]
            process = f"{call.client}, call {call.number}"
            operations.append(Operation(process, "txn", None, steps, steps, position[invoked], end))
        return History(sorted(operations, key=lambda operation: operation.invoked))

    def _may_have_deleted(self, call: Call) -> bool:
        if call.outcome is not None or call.marked_paths:
            return False
        later = (each for each in self.changes if each.at > call.number)
        return any(each.kind is EventKind.DELETED and each.path in call.writes for each in later)


def _returned(call: Call) -> int:
    """A call is decided by the time that any of its writes can be read."""
    if call.outcome:
        return call.returned
    return call.shown or UNKNOWN_RETURN


def _steps(call: Call, *, is_followed: bool) -> Iterator[tuple[str, str, str]]:
    """A register for each client orders its plain reads after its earlier calls."""
    if call.after is not None:
        yield "read", call.after.client, f"call {call.after.number}"
    for key, value in dict.fromkeys([*call.reads.items(), *call.replaced.items()]):
        yield "read", key, value
    yield from (("write", key, value) for key, value in call.writes.items())
    if is_followed:
        yield "write", call.client, f"call {call.number}"
