"""Checks durability: every write confirmed to a node is present when it restarts.

The checker tracks each persistence step from request to confirmation and compares that with what
recovery returns.

Invariant: recovery returns everything confirmed, plus at most the writes in flight, or it reports
damage. After injected damage it may instead report a doubt that covers what is missing.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

from quorate.consensus.entry import Entry, Persist, Recovered
from quorate.lab.simulation.checks.shadow_log import ShadowLog
from quorate.lab.simulation.faults.ambush import PROMISED
from quorate.lab.simulation.properties import safety


class _Life:
    """One start of a node: what the disk held, and what was asked of it since."""

    def __init__(self, recovered: Recovered) -> None:
        self.log = ShadowLog(recovered)  # as confirmed
        self.hard_state = recovered.hard_state
        self.waiting: list[Persist] = []

    def confirm(self, sequence: int) -> bool:
        """Mark steps as durable; return whether they include a hard state."""
        is_promised = False
        while self.waiting and self.waiting[0].sequence <= sequence:
            step = self.waiting.pop(0)
            self.log.persist(step)
            if step.hard_state is not None:
                self.hard_state = step.hard_state
                is_promised = True
        return is_promised


class _Loss(NamedTuple):
    """A start at which a node reported that its disk was damaged."""

    before: ShadowLog  # what was confirmed
    told: set[int]  # nodes that know

    def had(self, entry: Entry) -> bool:
        """Whether the entry, or a snapshot of it, was confirmed."""
        mark = self.before.at(entry.index)
        return entry.index <= self.before.base or (mark is not None and mark[0] == entry.epoch)


class DurabilityChecker:
    """Checks what all nodes' disks keep.

    Attributes:
        on_moment: called as ``on_moment(moment, node)``; see ``ambush.py``.
    """

    def __init__(self) -> None:
        self.on_moment: Callable[[str, int], None] = lambda _moment, _node: None
        self._lives: dict[int, _Life] = {}
        self._forgotten: set[int] = set()
        self._lost: dict[int, list[_Loss]] = {}  # by damaged node
        self._reverted: dict[int, list[_Loss]] = {}

    def on_start(self, node_id: int, recovered: Recovered, *, is_harmed: bool = False) -> None:
        """Check what a starting node recovered."""
        before = self._lives.get(node_id)
        if before is not None:
            damage = recovered.damage
            if damage is None or damage.is_hard_state_known:
                self.votes_survive(node_id, before, recovered)
            if damage is None and is_harmed and recovered.doubted_index:
                self.doubts_cover_what_is_lost(node_id, before, recovered)
                self._lost.setdefault(node_id, []).append(_Loss(before.log, set()))
            elif damage is None:
                self.entries_survive(node_id, before, recovered)
                self._lost.pop(node_id, None)
            else:
                self._lost.setdefault(node_id, []).append(_Loss(before.log, set()))
        self._lives[node_id] = _Life(recovered)

    def on_reverted(self, node_id: int) -> None:
        """A node gets a directory in another state, and cannot report that at its start."""
        if (before := self._lives.pop(node_id, None)) is not None:
            self._reverted.setdefault(node_id, []).append(_Loss(before.log, set()))

    def on_asked(self, node_id: int, steps: list[Persist]) -> None:
        """The node passes these steps to its disk."""
        self._lives[node_id].waiting += steps

    def on_confirmed(self, node_id: int, sequence: int) -> None:
        """The node is told that steps up to this one are durable."""
        if self._lives[node_id].confirm(sequence):
            self.on_moment(PROMISED, node_id)

    def on_hard_state_confirmed(self, node_id: int, ahead: Persist) -> None:
        """The node is told that this hard state is durable, though not all steps before it."""
        life = self._lives[node_id]
        life.hard_state = ahead.hard_state
        life.waiting = [
            step if step.sequence > ahead.sequence else replace(step, hard_state=None)
            for step in life.waiting
        ]
        self.on_moment(PROMISED, node_id)

    def on_told(self, node_id: int, sender: int) -> None:
        """A node learns that ``sender`` lost data."""
        for loss in self._losses(sender):
            loss.told.add(node_id)

    def _losses(self, node_id: int) -> list[_Loss]:
        return self._lost.get(node_id, []) + self._reverted.get(node_id, [])

    def may_count_on(self, node_id: int, entry: Entry, by: int) -> bool:
        """Whether ``by`` may count a node among those that have stored an entry.

        The node was told that the entry, or a snapshot of it, is durable. If its disk was damaged
        since, that counts until ``by`` is told: an old acknowledgement may still be on its way.
        """
        if self.has(node_id, entry):
            return True
        return any(by not in loss.told and loss.had(entry) for loss in self._losses(node_id))

    def has(self, node_id: int, entry: Entry) -> bool:
        """Whether a node was told that this entry, or a snapshot of it, is durable.

        A node whose disk was lost on purpose may have had it.
        """
        life = self._lives.get(node_id)
        if life is None or entry.index <= life.log.base:
            return life is not None or node_id in self._forgotten
        mark = life.log.at(entry.index)
        return node_id in self._forgotten or (mark is not None and mark[0] == entry.epoch)

    def forget(self, node_id: int) -> None:
        """Expect nothing more from a disk that was wiped on purpose."""
        self._lives.pop(node_id, None)
        self._forgotten.add(node_id)

    @safety("Raft §5.6")
    def votes_survive(self, node_id: int, before: _Life, recovered: Recovered) -> str | None:
        """Term and vote after a crash are the last confirmed ones, or newer ones in flight."""
        newer = [step.hard_state for step in before.waiting if step.hard_state is not None]
        if recovered.hard_state in [before.hard_state, *newer]:
            return None
        return f"node {node_id} starts with {recovered.hard_state!r} after {before.hard_state!r}"

    @safety("Raft §5.6")
    def entries_survive(self, node_id: int, before: _Life, recovered: Recovered) -> str | None:
        """Every confirmed entry is in the log or covered by a snapshot after a crash."""
        lost = _missing(before, recovered)
        return f"node {node_id} starts without entry {lost[0]}, which was durable" if lost else None

    @safety("protocol-aware recovery, FAST '18")
    def doubts_cover_what_is_lost(
        self, node_id: int, before: _Life, recovered: Recovered
    ) -> str | None:
        """A node that cuts a damaged last group knows how far its log may have reached."""
        last = max(_missing(before, recovered), default=0)
        if last <= recovered.doubted_index:
            return None
        return f"node {node_id} lost entry {last}, and doubts only {recovered.doubted_index}"


def _missing(before: _Life, recovered: Recovered) -> list[int]:
    """The indexes of confirmed entries that neither the log nor the snapshot holds."""
    now = ShadowLog(recovered)
    covered = recovered.snapshot.index if recovered.snapshot is not None else 0
    end = before.log.last
    for step in before.waiting:
        if step.truncate_from is not None:
            end = min(end, step.truncate_from - 1)
        if step.chunk is not None and step.chunk.last and step.chunk.discard_log:
            end = min(end, step.chunk.meta.index)
    indexes = range(max(before.log.base, covered) + 1, end + 1)
    return [index for index in indexes if now.at(index) != before.log.at(index)]
