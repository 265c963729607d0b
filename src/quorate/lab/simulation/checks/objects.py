"""Checks replicated objects against plain ones that are never encoded, replayed or restored.

The checker watches a reference replica (``object_copies.py``). It runs each command that this tries
on a copy of its plain object, and keeps the copy if the command returns. A command that differs by
node does what it did in the runner whose effect the log has. Callers must be told what the checker
saw.
"""

from collections import Counter
from copy import deepcopy
from dataclasses import dataclass, fields
from typing import Any, Final, NamedTuple

from quorate.client.core.recipes.calls import ParkedCall
from quorate.errors import NotYet, Refused
from quorate.lab.simulation.properties import safety
from quorate.objects.context import HERE
from quorate.objects.declare import version_of
from quorate.objects.interface import interface_of
from quorate.objects.running import Copy
from quorate.objects.wire import CALL_HEAD, INACTIVE, OUT_OF_STEPS, PARKED, WITHDRAWN, pack_call
from quorate.protocol.zookeeper import Permission
from quorate.simulation.workloads.object_classes import EFFECTS, TEXTS, Stock, StockV1
from quorate.tree.state import State
from quorate.tree.store.znode import data_of

NAME: Final = b"Stock"
WAITS: Final = "waits"
RUNS_AWAY: Final = "runs away"
DENIED: Final = "did not happen"
UNKNOWN: Final = "unknown"
_OUTCOMES: Final = {WITHDRAWN: DENIED, INACTIVE: DENIED, b"": UNKNOWN}
OUT_OF_STEPS_TEXT: Final = OUT_OF_STEPS[1:].partition(b";")[0].decode()
ENDED_TEXTS: Final = ("it crashed", "it was ended")
DOCS: Final = "documentation: objects"


class Made(NamedTuple):
    """A write of a client.

    Attributes:
        number: rises in the order in which writes are made.
        done: the client's writes that were executed, each with its place in the log.
    """

    number: int
    done: list[tuple[float, Made]]


@dataclass(eq=False, slots=True)
class Call:
    """One attempt at a call. A handle makes another if the nodes give a parked command back.

    Attributes:
        number: of the call; its attempts share it.
        is_early: it began before the cluster ran the class.
        token: names a command's attempt in the log, uniquely in the run; -1 for a query.
        parked: the client's state machine that waits for it or withdraws it.
        outcome: in the log: its result, its error as text, or ``WAITS``; None if it was not tried.
        position: of its change among all changes.
        is_denied: the caller was told that it did not happen, or the handle has sent it again.
        made: its place among the writes of its client.
    """

    number: int
    path: bytes
    verb: str
    arguments: list[Any]
    is_early: bool = False
    token: int = -1
    parked: ParkedCall | None = None
    outcome: int | str | None = None
    position: int = 0
    session_id: int = 0
    is_denied: bool = False
    made: Made | None = None

    def __str__(self) -> str:
        arguments = ", ".join(map(repr, self.arguments))
        return f"call {self.number}, {self.path.decode()} {self.verb}({arguments})"

    def read(self, answer: bytes) -> Any:
        """An answer in the form of ``outcome``."""
        if answer[:1] == PARKED:
            return WAITS
        if answer in _OUTCOMES:
            return _OUTCOMES[answer]
        if OUT_OF_STEPS_TEXT.encode() in answer:
            return RUNS_AWAY
        if any(text.encode() in answer for text in ENDED_TEXTS):
            return DENIED
        try:
            return interface_of(Stock).methods[self.verb].read(answer)
        except Exception as error:
            return repr(error)


def set_fields(origin: int) -> dict[str, Any]:
    """What a client sets an object to."""
    return {"left": {"x": 2}, "origin": origin}


def _seen(it: StockV1) -> tuple[object, ...]:
    return *it.look(), it.tally, it.alias, it.alias is it.tally


def _has_items_for(it: StockV1, call: Call) -> bool:
    is_plain = call.verb not in ("hold", "shaky")
    return is_plain and it.left.get(call.arguments[0], -1) >= call.arguments[1]


class ObjectChecker:
    """Checks what the reference does with calls, and what callers are told.

    Attributes:
        calls: by token.
        open: the attempts whose callers wait, by the caller's task.
        seen: by path, the position of the newest state that any caller knows of.
        abandoned: the numbers of the calls that their callers have given up.
        plain: the objects as they must be stored, by path.
        text: of the class, in the log.
        converted: how many switches have met existing objects.
        unusable: paths whose calls may have failed without being run.
        effects: by its time and seed, what a runner has made of a try of a ``shaky`` command.
        harmful: the numbers of the calls that hang or crash on some node.
    """

    def __init__(self, state: State) -> None:
        self.calls: list[Call] = []
        self.open: dict[Any, Call] = {}
        self.seen: Counter[bytes] = Counter()
        self.abandoned: set[int] = set()
        self.plain: dict[bytes, StockV1] = {}
        self.text: Any = None
        self.converted = 0
        self.unusable: set[bytes] = set()
        self.effects: dict[bytes, int | str] = {}
        self.harmful: set[int] = set()
        self._state = state
        self._copies: dict[bytes, Copy] = {}
        self._made = 0
        self._since = b""  # the switch, as a call
        self._parked: list[Call] = []  # oldest first
        self._asleep: set[bytes] = set()  # their parked calls wait for the leader's timer
        self._position = 0
        self._looks: dict[tuple[bytes, object], tuple[int, int]] = {}  # first and last position

    # ---- the plain objects ---------------------------------------------------------------------

    def current(self, path: bytes, text: Any = None) -> StockV1 | None:
        """A copy of an object under this text of the class; None if it cannot be converted."""
        text = text or self.text
        it = deepcopy(self.plain[path]) if path in self.plain else text()
        if version_of(type(it)) > version_of(text):  # no text has a way back
            return None
        if version_of(type(it)) < version_of(text):
            with HERE.of(self._since):
                return None if it.is_sealed else text.upgrade(it)
        new: StockV1 = text(**{each.name: getattr(it, each.name) for each in fields(StockV1)})
        return new

    def _try(self, call: Call, effect: int | str | None = None) -> tuple[int | str, StockV1 | None]:
        """The outcome of a call, and the object after it if that has changed."""
        if "spin" in (call.verb, effect):
            return RUNS_AWAY, None
        after = self.current(call.path)
        EFFECTS.update({} if effect is None else {call.number: effect})
        try:
            return getattr(after, call.verb)(*call.arguments), after
        except NotYet:
            return WAITS, None
        except (Refused, KeyError) as error:
            return repr(error), None
        finally:
            EFFECTS.clear()

    def could_run(self, call: Call) -> bool:
        """Whether a parked call waits for items that its object has."""
        it = self.current(call.path) if call in self._parked else None
        return it is not None and _has_items_for(it, call)

    def _keep(self, path: bytes, it: StockV1) -> None:
        self.plain[path] = it
        self._position += 1
        if (shown := self.current(path)) is None:
            self.unusable.add(path)
            return
        key = (path, shown.look())
        self._looks[key] = (self._looks.get(key, (self._position,))[0], self._position)

    def make_write(self, done: list[tuple[float, Made]]) -> Made:
        """Number a write that a client makes now; ``done`` is that client's."""
        self._made += 1
        return Made(self._made, done)

    # ---- the reference -------------------------------------------------------------------------

    def on_tried(
        self, path: bytes, packed: bytes, answer: bytes, session_id: int, token: int
    ) -> None:
        """The reference has tried a command."""
        self.follow()
        call = self.calls[token]
        self.commands_happen_once(call)
        if call.outcome is None and call.made is not None:  # without audits it has no zxid yet
            self.writes_keep_their_order(call.made, self._state.zxid + 0.5)
        self.calls_run_only_with_their_rights(call)
        if call.outcome is None and self._state.has_runner(self._state.classes[NAME]):
            self.no_command_overtakes_a_parked_call(call)
        with HERE.of(packed):
            expected, after = self._try(call, self.effects.get(packed[: CALL_HEAD.size]))
        if call.number in self.harmful and call.read(answer) == DENIED:
            expected, after = DENIED, None
        self.objects_behave_like_plain_ones(f"{call} gives", call.read(answer), expected)
        was_parked, call.outcome, call.session_id = call in self._parked, expected, session_id
        if was_parked:
            self._asleep.discard(path)
        if expected == WAITS and not was_parked:
            self._parked.append(call)
            self._keep(path, self.plain.get(path) or self.text())
        elif expected != WAITS and was_parked:
            older = self._parked[: self._parked.index(call)]
            older = [each for each in older if each.path == path and each.verb != "shaky"]
            with HERE.of(packed):
                self.parked_calls_are_served_in_order(call, older)
            self._parked.remove(call)
        if after is not None:
            self._keep(path, after)
            call.position = self._position
        self.denied_calls_never_happen(call)

    def follow(self) -> None:
        """Take over what happened without a command: switches, conversions, sets, withdrawals."""
        state = self._state
        active = state.classes.get(NAME)
        if active is not None and active.kind.cls is not self.text:
            self.text, self._since = active.kind.cls, pack_call(b"", state.time_ms, 0, 0)
            self.converted += bool(self.plain)
            self._asleep.update(self.plain if active.lineage else ())
            for path, it in self.plain.items():
                self._keep(path, it)
        for path, it in self.plain.items():
            instance = state.objects[path].instance
            if instance.is_outdated:
                continue
            if (origin := self._living(instance).origin) != it.origin:
                self._keep(path, self.text(**set_fields(origin)))
            elif type(it) is not self.text:
                self.plain[path] = self.current(path) or it
        for call in list(self._parked):
            child = self._child_of(call)
            self.parked_calls_last_as_long_as_their_session(call, child is not None)
            if child is None or (data_of(child) == WITHDRAWN and call.path in self.unusable):
                self._parked.remove(call)

    def _living(self, instance: Any) -> Any:
        """The state of an object of the reference; a stored one is decoded only once."""
        if not instance.is_stored or instance.history.kind is not instance.active.kind:
            return instance.live_object()
        return self._copies.setdefault(instance.path, Copy()).of(instance.history)

    def _child_of(self, call: Call) -> Any:
        return self._state.znodes.get(b"%s/call-%x-%d" % (call.path, call.session_id, call.token))

    def compare(self) -> None:
        """Check the reference between two runs of the log."""
        self.follow()
        objects = self._state.objects
        self.objects_behave_like_plain_ones("the tree has", sorted(objects), sorted(self.plain))
        for path, it in self.plain.items():
            instance = objects[path].instance
            if not instance.is_outdated:
                found = _seen(self._living(instance))
                self.objects_behave_like_plain_ones(f"{path.decode()} is", found, _seen(it))
        self.no_parked_call_could_run()

    @safety("dissertation §6.3")
    def commands_happen_once(self, call: Call) -> str | None:
        """A command is tried again only while it is parked."""
        if call.outcome is None or call in self._parked:
            return None
        return f"{call} is tried again after its outcome {call.outcome!r}"

    @safety("ZooKeeper §2.3")
    def writes_keep_their_order(self, made: Made, place: float) -> str | None:
        """A client's writes are executed, or parked, in the order made, also if one is put off."""
        for other_place, other in made.done:
            first, second = (made, other) if made.number < other.number else (other, made)
            is_swapped = place > other_place if first is made else place < other_place
            if is_swapped:
                return f"write {second.number} has overtaken write {first.number} of its client"
        made.done.append((place, made))
        return None

    @safety(DOCS)
    def objects_behave_like_plain_ones(self, what: str, found: object, plain: object) -> str | None:
        """Answers and fields equal those of a plain object that undoes each command that raises."""
        return None if found == plain else f"{what} {found} instead of {plain}"

    @safety(DOCS)
    def calls_run_only_with_their_rights(self, call: Call) -> str | None:
        """A command, parked or not, runs only while the ACL of its object lets its caller write."""
        znode = self._state.objects.get(call.path)
        if znode is None:
            return None
        return None if znode.acl.permits(int(Permission.WRITE), ()) else f"{call} is forbidden"

    @safety(DOCS)
    def parked_calls_are_served_in_order(self, call: Call, older: list[Call]) -> str | None:
        """A parked call is answered only if all older ones of its object still have to wait."""
        return next((f"{call} overtakes {c}" for c in older if self._try(c)[0] != WAITS), None)

    @safety(DOCS)
    def no_parked_call_could_run(self) -> str | None:
        """A command answers the parked calls that it lets succeed, or leaves them due at once."""
        state = self._state
        for call in self._parked:
            it, active = self.plain[call.path], state.classes[NAME]
            due_ms = state.host.timers.due_ms.get(call.path, state.time_ms + 1)
            is_due = state.has_runner(active) and due_ms <= state.time_ms
            if call.path not in self._asleep and not is_due and _has_items_for(it, call):
                return f"{call} still waits at {it.left}"
        return None

    @safety(DOCS)
    def no_command_overtakes_a_parked_call(self, new: Call) -> str | None:
        """If a runner has not tried a parked call after a change, it does before any command."""
        for call in self._parked:
            if call.path == new.path and _has_items_for(self.plain[call.path], call):
                return f"{new} overtakes {call}"
        return None

    @safety(DOCS)
    def parked_calls_last_as_long_as_their_session(self, call: Call, exists: bool) -> str | None:
        """A parked call ends with its session, and before that only if its caller withdraws it."""
        if call.session_id not in self._state.sessions:
            return f"{call} has outlived its session" if exists else None
        is_lost = not exists and call.number not in self.abandoned
        return f"{call} is lost" if is_lost else None

    # ---- callers -------------------------------------------------------------------------------

    @safety("Herlihy & Wing 1990")
    def callers_get_their_outcome(self, call: Call, told: int | str) -> str | None:
        """A caller gets the result or the error that its command had in the log."""
        if told == call.outcome:
            self.seen[call.path] = max(call.position, self.seen[call.path])
            return None
        return f"{call} was told {told}, not {call.outcome}"

    @safety(DOCS)
    def denied_calls_never_happen(self, call: Call) -> str | None:
        """A call that was withdrawn or reported as not done has no effect, before or after."""
        has_happened = call.is_denied and isinstance(call.outcome, int)
        return f"{call} returned {call.outcome}" if has_happened else None

    @safety(DOCS)
    def sound_objects_are_served(self, call: Call, reason: str) -> str | None:
        """A call fails only if it hangs or crashes, or its object is forbidden or unconvertible."""
        if call.is_early and "is not active" in reason:
            return None
        if any(text in reason for text in ENDED_TEXTS):
            return None if call.number in self.harmful else f"{call}: {reason}"
        return None if call.path in self.unusable else f"{call}: {reason}"

    @safety("Herlihy & Wing 1990")
    def queries_are_current(self, call: Call, told: object, least: int) -> str | None:
        """A query sees a state that existed, and none older than any caller knew when it began."""
        if (call.verb, told) == ("stare", RUNS_AWAY):
            return None
        first, last = self._looks.get((call.path, told), (0, -1))
        if told in [text().look() for text in TEXTS]:  # also before the object exists
            first, last = 0, max(last, 0)
        if last < least:
            return f"{call} saw {told} after change {least} was known"
        self.seen[call.path] = max(first, self.seen[call.path])
        return None
