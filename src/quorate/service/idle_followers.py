"""Which followers may learn of a commit with the next entry, instead of by a message of its own.

For a lone write, those messages are a third of all between the nodes, and each wakes a process. A
follower is *idle* if nobody waits for them there: no client's session is attached to it, and it
has not forwarded a batch lately. Sessions attach through the log, so the leader knows both.

No guarantee depends on this choice, because the network may delay any message.

Invariant: followers count as idle only while entries follow each other closely, so each of them
learns of a commit within two ticks.
"""

from typing import Final

from quorate.replication.replica import Replica
from quorate.tree.groups.group import is_supervisor
from quorate.tree.tree import Tree

BUSY_ENTRIES: Final = 2
BUSY_TICKS: Final = 3
"""Entries follow closely once each of so many ticks in a row has seen ``BUSY_ENTRIES``."""
FORWARD_MS: Final = 1_000
SESSIONS_MAX: Final = 64
"""More sessions are not looked at: they are spread over all nodes, and share their entries."""


class IdleFollowers:
    """Tells a leading replica who they are."""

    def __init__(self, replica: Replica, tree: Tree) -> None:
        self._replica = replica
        self._tree = tree
        self._nodes: list[int] = []
        self._waits_until_ms: dict[int, int] = {}  # by node
        self._applied_index = 0  # at the last tick
        self._busy_ticks = 0

    def forwarded(self, node: int, now_ms: int) -> None:
        """A follower has sent a batch, which may attach its first session."""
        self._waits_until_ms[node] = now_ms + FORWARD_MS
        if node in self._nodes:
            self._nodes.remove(node)
            self._replica.set_idle_followers(self._nodes)

    def tick(self, now_ms: int) -> None:
        """Choose them anew."""
        replica = self._replica
        is_busy = replica.applied_index >= self._applied_index + BUSY_ENTRIES
        self._applied_index = replica.applied_index
        self._busy_ticks = self._busy_ticks + 1 if is_busy and replica.leadership.established else 0
        if self._busy_ticks >= BUSY_TICKS and len(self._tree.sessions) <= SESSIONS_MAX:
            self._nodes = self._without_clients(now_ms)
            replica.set_idle_followers(self._nodes)
        elif self._nodes:
            self._nodes = []
            replica.set_idle_followers(self._nodes)

    def _without_clients(self, now_ms: int) -> list[int]:
        # A supervisor keeps a session in every group, and only polls.
        used = {each.owner.node for each in self._tree.sessions.values() if not is_supervisor(each)}
        return [
            node
            for node in self._replica.engine.configuration().members
            if node not in used and now_ms >= self._waits_until_ms.get(node, now_ms)
        ]
