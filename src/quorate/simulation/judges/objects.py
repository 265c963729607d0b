"""Checks replicated objects against plain ones that are never encoded, replayed or restored.

The first node to apply a batch shows the judge each command that it tries. The judge runs the
command on a copy of its plain object, and keeps the copy if the command returns. All other nodes
must end the batch like the first, and callers must be told what the judge saw.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any, Final

from quorate.errors import NotYet, Refused
from quorate.objects.context import HERE
from quorate.objects.interface import interface_of
from quorate.objects.wire import PARKED
from quorate.replication.state_machine import ApplyContext
from quorate.simulation.properties import safety
from quorate.simulation.workloads.object_classes import Stock, StockV1
from quorate.tree.tree import Tree

NAME: Final = b"Stock"
WAITS: Final = "waits"
_DOCS: Final = "documentation: objects"


@dataclass(eq=False, slots=True)
class Call:
    """One call of a client.

    Attributes:
        token: unique in the run.
        outcome: in the log: its result, its error as text, or ``WAITS``; None if it was not tried.
        is_abandoned: the caller has begun to withdraw it.
        is_denied: the caller was told that it did not happen.
    """

    token: int
    path: bytes
    verb: str
    arguments: list[Any]
    outcome: int | str | None = None
    session_id: int = 0
    is_abandoned: bool = False
    is_denied: bool = False

    def __str__(self) -> str:
        arguments = ", ".join(map(repr, self.arguments))
        return f"call {self.token}, {self.path.decode()} {self.verb}({arguments})"

    def read(self, answer: bytes) -> Any:
        """An answer in the form of ``outcome``."""
        if answer[:1] == PARKED:
            return WAITS
        try:
            return interface_of(Stock).methods[self.verb].read(answer)
        except Exception as error:
            return repr(error)


def _copy(it: StockV1) -> StockV1:
    return replace(it, left=dict(it.left), tally=[0])


class ObjectJudge:
    """Judge of what nodes do with calls, and of what callers are told.

    Attributes:
        calls: by token.
        plain: the objects as they must be, by path.
        version: of the class, in the log.
        converted: 1 once a switch has converted existing objects.
        unprepared: nodes that were always members with data, and never had the second version.
    """

    def __init__(self, nodes: int) -> None:
        self.calls: list[Call] = []
        self.plain: dict[bytes, StockV1] = {}
        self.version = self.converted = 0
        self.unprepared = set(range(1, nodes + 1))
        self._parked: list[Call] = []  # oldest first
        self._looks = {StockV1().look(), Stock().look()}
        self._seen_changes: dict[bytes, int] = {}
        self._endings: dict[tuple[int, int, int], object] = {}
        self._batch = (0, 0, 0)
        self._is_first = False
        self._tries = self._judged_tries = 0  # within that batch

    # ---- nodes ---------------------------------------------------------------------------------

    def on_batch(self, context: ApplyContext) -> None:
        """A node begins a batch. If it lacks a class, it stops halfway, and the next is first."""
        self._batch = (context.node, context.incarnation, context.number)
        self._is_first, self._tries = self._batch not in self._endings, 0

    def on_tried(
        self, tree: Tree, path: bytes, packed: bytes, answer: bytes, session_id: int, token: int
    ) -> None:
        """A node has tried a command."""
        self._tries += 1
        if not self._is_first or self._tries <= self._judged_tries:
            return
        self._judged_tries = self._tries
        self._follow(tree)
        call = self.calls[token]
        self.commands_happen_once(call)
        with HERE.of(packed):
            expected, after = self._try(call)
        self.objects_behave_like_plain_ones(f"{call} gives", call.read(answer), expected)
        was_parked, call.outcome, call.session_id = call in self._parked, expected, session_id
        if expected == WAITS and not was_parked:
            self._parked.append(call)
        elif expected != WAITS and was_parked:
            older = self._parked[: self._parked.index(call)]
            with HERE.of(packed):
                self.parked_calls_are_served_in_order(call, [c for c in older if c.path == path])
            self._parked.remove(call)
        if isinstance(expected, int) or expected == WAITS:
            self._keep(path, after)
        self.denied_calls_never_happen(call)

    def on_applied(self, node: int, tree: Tree) -> None:
        """A node has applied a batch."""
        living = {path: each.living() for path, each in tree.host.instances.items()}
        looks = {path: it.look() for path, it in living.items()}
        if self._is_first:
            self._judged_tries = 0
            self._follow(tree)
            expected = {path: it.look() for path, it in self.plain.items()}
            self.objects_behave_like_plain_ones(f"node {node} has", looks, expected)
            self.no_parked_call_could_run()
        aliases = {path: list(it.alias) for path, it in living.items()}
        ending = (tree.class_version(NAME), looks, aliases)
        first = self._endings.setdefault(self._batch, ending)
        self.replicas_have_equal_objects(node, ending, first)

    def _try(self, call: Call) -> tuple[int | str, StockV1]:
        before = self.plain.get(call.path) or (Stock if self.version == 2 else StockV1)()
        after = _copy(before)
        try:
            return getattr(after, call.verb)(*call.arguments), after
        except NotYet:
            return WAITS, before
        except (Refused, KeyError) as error:
            return repr(error), before

    def _keep(self, path: bytes, it: StockV1) -> None:
        self.plain[path] = it
        self._looks.add(it.look())

    def _follow(self, tree: Tree) -> None:
        """Take over what happened without a command: a switch, and the removal of parked calls."""
        if tree.class_version(NAME) > self.version:
            self.version = tree.class_version(NAME)
            self.upgrades_wait_until_they_can_succeed()
            self.converted = int(bool(self.plain))
            for path, it in self.plain.items():
                self._keep(path, Stock.upgrade(_copy(it)))
        for call in list(self._parked):
            exists = b"%s/call-%x-%d" % (call.path, call.session_id, call.token) in tree.znodes
            self.parked_calls_last_as_long_as_their_session(call, tree, exists)
            if not exists:
                self._parked.remove(call)

    @safety("dissertation §6.3")
    def commands_happen_once(self, call: Call) -> str | None:
        """A command is tried again only while it is parked."""
        if call.outcome is None or call in self._parked:
            return None
        return f"{call} is tried again after its outcome {call.outcome!r}"

    @safety(_DOCS)
    def objects_behave_like_plain_ones(self, what: str, found: object, plain: object) -> str | None:
        """Answers and fields equal those of a plain object that undoes each command that raises."""
        return None if found == plain else f"{what} {found} instead of {plain}"

    @safety("Schneider 1990")
    def replicas_have_equal_objects(self, node: int, found: object, first: object) -> str | None:
        """After each batch, all nodes have the same version of the class and the same objects."""
        return None if found == first else f"node {node} has {found}; the first had {first}"

    @safety(_DOCS)
    def parked_calls_are_served_in_order(self, call: Call, older: list[Call]) -> str | None:
        """A parked call is answered only if all older ones of its object still have to wait."""
        return next((f"{call} overtakes {c}" for c in older if self._try(c)[0] != WAITS), None)

    @safety(_DOCS)
    def no_parked_call_could_run(self) -> str | None:
        """A change answers, in the same batch, all parked calls that it lets succeed."""
        for call in self._parked:
            if call.verb != "hold":
                item, count = call.arguments
                if self.plain[call.path].left[item] >= count:
                    return f"{call} still waits at {self.plain[call.path].left}"
        return None

    @safety(_DOCS)
    def parked_calls_last_as_long_as_their_session(
        self, call: Call, tree: Tree, exists: bool
    ) -> str | None:
        """A parked call ends with its session, and before that only if its caller withdraws it."""
        if call.session_id not in tree.sessions:
            return f"{call} has outlived its session" if exists else None
        return None if exists or call.is_abandoned else f"{call} is lost"

    @safety(_DOCS)
    def upgrades_wait_until_they_can_succeed(self) -> str | None:
        """A class is switched only if all members have had its code and all objects convert."""
        if self.version == 2 and self.unprepared:
            return f"nodes {sorted(self.unprepared)} never had the new version"
        sealed = [path.decode() for path, it in self.plain.items() if it.is_sealed]
        return f"{sealed} cannot be converted" if sealed else None

    # ---- callers -------------------------------------------------------------------------------

    def seen_changes(self, path: bytes) -> int:
        """The newest state of this object that any caller knows of."""
        return self._seen_changes.get(path, 0)

    @safety("Herlihy & Wing 1990")
    def callers_get_their_outcome(self, call: Call, told: int | str) -> str | None:
        """A caller gets the result or the error that its command had in the log."""
        if isinstance(told, int):
            self._seen_changes[call.path] = max(told, self.seen_changes(call.path))
        return None if told == call.outcome else f"{call} was told {told}, not {call.outcome}"

    @safety(_DOCS)
    def denied_calls_never_happen(self, call: Call) -> str | None:
        """A call that was withdrawn or reported as not done has no effect, before or after."""
        has_happened = isinstance(call.outcome, int)
        return f"{call} returned {call.outcome}" if call.is_denied and has_happened else None

    @safety("Herlihy & Wing 1990")
    def queries_are_current(self, call: Call, told: tuple[int, str], least: int) -> str | None:
        """A query sees a state that existed, and none older than any caller knew when it began."""
        if told not in self._looks or told[0] < least:
            return f"{call} saw {told} after change {least} was known"
        self._seen_changes[call.path] = max(told[0], self.seen_changes(call.path))
        return None
