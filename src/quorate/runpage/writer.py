"""Records a run as the lines that the run page reads (docs/reference/run-page.md).

The writer depends on no simulator and no particular engine. It reads logs from an engine's effects,
and everything else through the engine's ``Inspector``.

Invariants:
    * recording changes nothing in the engines
    * the payload of an entry appears only as ``label`` describes it
"""

import json
from bisect import bisect_right, insort
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from operator import itemgetter
from typing import Any, TypeAlias, cast

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import Effects, Engine, Event, Message
from quorate.consensus.entry import Entry, EntryKind, Persist, Recovered
from quorate.consensus.inspection import Inspector, MessageView, Purpose
from quorate.consensus.registry import inspector
from quorate.errors import RemoteProtocolError
from quorate.replication.batch import decode_entry
from quorate.replication.turn import Channel

FORMAT = 1
LABEL_CHARACTERS_MAX = 120
LABEL_BATCHES_MAX = 8
TEXT_CHARACTERS_MAX = 6_000
MESSAGES_KEPT = 60_000
"""A long run keeps one to two times this many of its latest messages."""

GROUP_STRIDE = 100
"""If the first line has ``groups``, node 3 of group 2 is written as 203."""

Line: TypeAlias = tuple[Any, ...]
"""Time in microseconds, kind, fields."""

_ROLES = {"leader": "L", "candidate": "C", "pre_candidate": "P"}
_UNKNOWN = MessageView("unknown", Purpose.ROUTINE, "A message that cannot be decoded")
_CHANNELS: dict[int, MessageView] = {
    Channel.FORWARD: MessageView(
        "forward", Purpose.DATA, "Client requests for the leader", label="Forward"
    ),
    Channel.NOTICE: MessageView(
        "notice", Purpose.ROUTINE, "Live sessions, clocks or a report", label="Notice"
    ),
    Channel.DIGEST: MessageView("digest", Purpose.ROUTINE, "A digest of the state", label="Digest"),
}
_time_of = itemgetter(0)


class _WatchedEngine:
    def __init__(
        self, engine: Engine, stepped: Callable[[], None], took: Callable[[Effects], None]
    ) -> None:
        self.inner = engine
        self._stepped = stepped
        self._took = took

    def step(self, event: Event) -> None:
        try:
            self.inner.step(event)
        finally:  # show the state that broke an invariant
            self._stepped()

    def take(self) -> Effects:
        effects = self.inner.take()
        self._took(effects)
        return effects

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)


def watched(engine: Engine, stepped: Callable[[], None], took: Callable[[Effects], None]) -> Engine:
    """Wrap an engine, with callbacks after each ``step`` and ``take``."""
    return cast("Engine", _WatchedEngine(engine, stepped, took))


@dataclass(slots=True)
class _Node:
    """A running node, and what was last written about it."""

    engine: Engine
    written: dict[str, Any] = field(default_factory=dict)
    deadline_ms: int = -1


class RunWriter:
    """Collects the events of one run.

    Args:
        now_us: the run's clock; it never goes back.
        head: fields of the first line, such as ``title``.

    Attributes:
        head: the first line.
        events: the other lines, in order of time.
        label: describes the payload of one sub-batch.
    """

    def __init__(self, now_us: Callable[[], int], **head: Any) -> None:
        self.head: dict[str, Any] = {"quorate run": FORMAT, "kinds": {}, **head}
        self.events: list[Line] = []
        self.label: Callable[[bytes], str] = lambda payload: f"{len(payload)} B"
        self._now_us = now_us
        self._inspector = Inspector()
        self._decode: Callable[[bytes], Message] | None = None
        self._nodes: dict[int, _Node] = {}
        self._labelled: set[tuple[int, ...]] = set()
        self._cuts: dict[int, list[tuple[int, int]]] = {}  # by group
        self._sent = self._requests = self._keep_from_us = 0

    def _write(self, kind: str, *fields: Any) -> None:
        self.events.append((self._now_us(), kind, *fields))

    def text(self) -> str:
        """The run as JSON lines."""
        encode = json.JSONEncoder(separators=(",", ":")).encode
        lines, before_us = [encode(self.head)], 0
        for at_us, *fields in self.events:
            lines.append(encode([at_us - before_us, *fields]))
            before_us = at_us
        return "\n".join(lines) + "\n"

    # ---- nodes ---------------------------------------------------------------------------------

    def watch(self, node: int, engine: Engine, recovered: Recovered) -> Engine:
        """Record a node's start; return a wrapper that calls ``stepped`` and ``took``."""
        self.started(node, engine, recovered)
        return watched(engine, partial(self.stepped, node), partial(self.took, node))

    def started(self, node: int, engine: Engine, recovered: Recovered, applied: int = 0) -> None:
        """A node starts with what its disk held; one that ran before has ``applied`` entries."""
        name = engine.statistics().engine
        self._inspector, self._decode = inspector(name), engine.decode
        self.head.update(engine=name, vocabulary=self._inspector.vocabulary())
        self._nodes[node] = _Node(engine)
        snapshot = recovered.snapshot
        base = snapshot.index if snapshot is not None else 0
        log = [0, snapshot.epoch, base] if snapshot is not None else [0]
        log += self._ranges(node, (entry for entry in recovered.entries if entry.index > base))
        self._update(
            node, {"a": applied or base, "b": base, "m": _members(engine.configuration())}, log
        )
        self._write("up", node)

    def stepped(self, node: int) -> None:
        """A node's engine has handled an event."""
        self._update(node, None, [])

    def took(self, node: int, effects: Effects) -> None:
        """A node's engine has returned the effects of a turn."""
        state: dict[str, Any] = {}
        log = self._persist(node, effects.persist, state) if effects.persist is not None else []
        if effects.install is not None:
            state["a"] = effects.install.index
        if effects.committed:
            state["a"] = effects.committed[-1].index
        if effects.configuration is not None:
            state["m"] = _members(effects.configuration.configuration)
        self._update(node, state, log)

    def _persist(self, node: int, step: Persist, state: dict[str, Any]) -> list[int]:
        """The change of the log, if any; a new snapshot index goes into ``state``."""
        if step.compact_to is not None:
            state["b"] = step.compact_to
        chunk = step.chunk
        if chunk is not None and chunk.last:
            state["b"] = chunk.meta.index
            if chunk.discard_log:
                return [0, chunk.meta.epoch, chunk.meta.index]
        if step.entries:
            return [step.entries[0].index - 1, *self._ranges(node, step.entries)]
        return [] if step.truncate_from is None else [step.truncate_from - 1]

    def _update(self, node: int, turn: dict[str, Any] | None, log: list[int]) -> None:
        known = self._nodes[node]
        view = self._inspector.node(known.engine)
        state = {"r": _ROLES.get(view.role, "F"), "t": view.epoch, "v": view.vote, "l": view.leader}
        if view.accepted is not None:
            state["k"] = view.accepted
        if turn is not None:  # between turns, the commit index may be ahead of the recorded log
            state.update(turn, c=view.commit_index)
        changes = {key: value for key, value in state.items() if known.written.get(key) != value}
        known.written.update(changes)
        if view.deadline_ms != known.deadline_ms:
            known.deadline_ms = view.deadline_ms
            changes["d"] = max(0, view.deadline_ms - view.now_ms)
        if log:
            changes["log"] = log
        if changes:
            self._write("n", node, changes)

    def _ranges(self, node: int, entries: Iterable[Entry]) -> list[int]:
        """Epoch and last index of each range of entries; new entries get their label."""
        ranges: list[int] = []
        group = [node // GROUP_STRIDE] if "groups" in self.head else []
        for entry in entries:
            key = entry.index, entry.epoch, *group
            if key not in self._labelled and entry.kind != EntryKind.WITHHELD:
                self._labelled.add(key)
                label = _shorten(self._describe(entry), LABEL_CHARACTERS_MAX)
                self._write("e", entry.index, entry.epoch, label, *group)
            if ranges and ranges[-2] == entry.epoch:
                ranges[-1] = entry.index
            else:
                ranges += entry.epoch, entry.index
        return ranges

    def _describe(self, entry: Entry) -> str:
        if entry.kind == EntryKind.NOOP:
            return ""
        if entry.kind == EntryKind.CONFIGURATION:
            members = Configuration.decode(entry.payload)
            if members.is_planned:
                return "plan " + ",".join(map(str, members.next_voters))
            halves = [half for half in (members.outgoing, members.voters) if half]
            return "voters " + "+".join(",".join(map(str, half)) for half in halves)
        try:
            batches = list(islice(decode_entry(entry.payload)[1], LABEL_BATCHES_MAX))
        except RemoteProtocolError:  # proposed to a bare engine
            return self.label(entry.payload)
        labels = [self.label(each.payload) for each in batches if each.node and each.payload]
        return "; ".join(labels) or "internal"

    def down(self, node: int, why: str = "") -> None:
        """A node's process ends."""
        if self._nodes.pop(node, None) is not None:
            self._write("down", node, why)

    def paused(self, node: int) -> None:
        """A node's process is suspended."""
        self._write("halt", node)

    def resumed(self, node: int) -> None:
        """A suspended process continues."""
        self._write("go", node)

    # ---- messages ------------------------------------------------------------------------------

    def sent(self, sender: int, receiver: int, channel: int, payload: bytes) -> int:
        """A message leaves; return its number, for ``arrived`` and ``lost``."""
        if channel != Channel.ENGINE or self._decode is None:
            return self.sent_view(sender, receiver, _CHANNELS.get(channel, _UNKNOWN))
        try:
            message = self._decode(payload)
        except RemoteProtocolError:
            return self.sent_view(sender, receiver, _UNKNOWN)
        return self.sent_message(sender, receiver, message)

    def sent_message(self, sender: int, receiver: int, message: Message) -> int:
        """Like ``sent``, for an engine's message that is not encoded."""
        return self.sent_view(sender, receiver, self._inspector.message(message))

    def sent_view(self, sender: int, receiver: int, view: MessageView) -> int:
        """Like ``sent``, for a message that the caller describes."""
        if view.kind not in self.head["kinds"]:
            self.head["kinds"][view.kind] = [view.purpose.value, view.text, view.label or view.kind]
        self._write("m", sender, receiver, view.kind, view.epoch, *view.values)
        self._sent += 1
        if self._sent % MESSAGES_KEPT == 0:
            self._drop_old_messages()
        return self._sent

    def _drop_old_messages(self) -> None:
        """Drop old messages and timer resets; roles, logs, faults and requests stay."""
        if self._keep_from_us:
            old = bisect_right(self.events, self._keep_from_us, key=_time_of)
            self.events[:old] = [line for line in self.events[:old] if not _is_detail(line)]
            self.head["messages_from_us"] = self._keep_from_us
        self._keep_from_us = self._now_us()

    def arrived(self, number: int) -> None:
        """A message arrives, perhaps for the second time."""
        self._write("a", self._sent - number)

    def lost(self, number: int, why: str) -> None:
        """A message is dropped: "cut", "lost", "damaged", or "down" if its receiver is."""
        self._write("x", self._sent - number, why)

    # ---- faults and clients --------------------------------------------------------------------

    def cut(self, links: Iterable[tuple[int, int]], group: int = 0) -> None:
        """From now on, exactly these one-way links are cut, of all or of this group's."""
        cuts = sorted(links)
        if cuts != self._cuts.get(group, []):
            self._cuts[group] = cuts
            self._write("cut", cuts, *[group] if group else [])

    def fault(self, text: str, group: int = 0) -> None:
        """A fault is injected, everywhere or in this group."""
        self._write("f", text, *[group] if group else [])

    def faults_ended(self) -> None:
        """No more faults are injected."""
        self._write("calm")

    def request(self, client: int, text: str) -> int:
        """A client sends a request; return its number, for ``reply``."""
        self._requests += 1
        self._write("q", self._requests, client, _shorten(text, LABEL_CHARACTERS_MAX))
        return self._requests

    def reply(self, number: int, answer: str | None) -> None:
        """A request ends; None: its outcome is unknown."""
        self._write("w", number, answer and _shorten(answer, LABEL_CHARACTERS_MAX))

    def transaction(self, *fields: Any) -> None:
        """A group applies a step of a transaction across groups (``transactions.py``)."""
        self._write("t", *fields)

    # ---- narration and the end -----------------------------------------------------------------

    def event(self, text: str, node: int = 0) -> None:
        """Add a line to the list of steps."""
        self._write("i", _shorten(text), node)

    def note(
        self,
        headline: str,
        text: str = "",
        nodes: Sequence[int] = (),
        entries: Sequence[int] = (),
        at_us: int | None = None,
    ) -> None:
        """Add a step of a story, now or at an earlier time."""
        where = {"nodes": list(nodes), "entries": list(entries)}
        line = (self._now_us() if at_us is None else at_us, "say", headline, text, where)
        insort(self.events, line, key=_time_of)

    def violated(
        self,
        name: str,
        claim: str,
        seen: str,
        nodes: Sequence[int] = (),
        entries: Sequence[int] = (),
    ) -> None:
        """The run ends because a property does not hold."""
        where = {"nodes": list(nodes), "entries": list(entries)}
        self._write("!", name, claim, _shorten(seen), where)

    def end(self, text: str = "") -> None:
        """The run ends."""
        self._write("end", text)


def _members(configuration: Configuration) -> dict[str, tuple[int, ...]]:
    groups = {
        "voters": configuration.voters,
        "outgoing": configuration.outgoing,
        "learners": tuple(n for n in configuration.members if not configuration.is_voter(n)),
        "witnesses": configuration.witnesses,
    }
    return {name: ids for name, ids in groups.items() if ids}


def _is_detail(line: Line) -> bool:
    return line[1] in ("m", "a", "x") or (line[1] == "n" and list(line[3]) == ["d"])


def _shorten(text: str, characters_max: int = TEXT_CHARACTERS_MAX) -> str:
    return text if len(text) <= characters_max else text[: characters_max - 1] + "…"
