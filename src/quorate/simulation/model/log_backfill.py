"""Simulated log backfill: a node with a damaged log fetches the missing entries from its peers.

Production code finds and fills the gaps. Here a peer answers instantly if the links in both
directions are up. The timeout is drawn at each start and may be zero, so that the fallback, repair
by the leader while the node does not vote, is tested too.

Invariant: no attempt survives a power loss or a wipe.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from quorate.consensus.entry import Entry
from quorate.consensus.membership import Configuration
from quorate.simulation.world import World
from quorate.storage.disk import Disk
from quorate.storage.gaps import EntryRange
from quorate.storage.identity import load_identity
from quorate.storage.log_backfill import LogBackfill
from quorate.storage.store import Store

PATIENCE_US = (0, 300_000, 2_000_000)
PAUSE_US = 50_000


class VirtualBackfill:
    """The backfill of one host, between detecting damage and starting.

    Attributes:
        ask: ``ask(node, wanted)`` fetches entries from a peer; set by the cluster.
        patience_us: the timeouts to draw from.
    """

    def __init__(self, node_id: int, world: World) -> None:
        self.ask: Callable[[int, EntryRange], list[Entry] | None] = lambda _node, _wanted: None
        self.patience_us = PATIENCE_US
        self.completed = 0
        self._node_id = node_id
        self._world = world
        self._rng = world.rng(f"mending {node_id}")
        self._backfill: LogBackfill | None = None

    @property
    def is_busy(self) -> bool:
        """Whether the start waits for others."""
        return self._backfill is not None

    def cancel(self) -> None:
        """Abort the attempt."""
        self._backfill = None

    def tell(self, wanted: EntryRange, store: Store | None) -> list[Entry] | None:
        """Entries for a peer's log, from this node's damaged log or its open store."""
        if self._backfill is not None:
            return self._backfill.entries(wanted)
        return store.entries_between(wanted) if store is not None else None

    def begin(self, disk: Disk, go_on: Callable[[Callable[[], None]], None]) -> bool:
        """Start a backfill; return False if none is attempted.

        Args:
            disk: the damaged directory.
            go_on: called at the end with a function that writes the fetched entries.
        """
        patience_us = self._rng.pick(self.patience_us)
        identity = load_identity(disk)
        if not patience_us or identity is None:
            return False
        backfill = LogBackfill.find(disk, identity)
        if backfill is None or self._is_witness(backfill):
            return False
        self._backfill = backfill
        end_us = self._world.now_us + patience_us
        self._world.after(PAUSE_US, partial(self._try, backfill, end_us, go_on))
        return True

    def _is_witness(self, backfill: LogBackfill) -> bool:
        configurations = [Configuration.decode(text) for text in backfill.configurations]
        return bool(configurations) and configurations[-1].role(self._node_id) == "witness"

    def _try(
        self, backfill: LogBackfill, end_us: int, go_on: Callable[[Callable[[], None]], None]
    ) -> None:
        if self._backfill is not backfill:
            return
        found: dict[EntryRange, list[Entry]] = {}
        for wanted in backfill.wanted:
            entries = self.ask(self._node_id, wanted)
            if entries is not None:
                found[wanted] = entries
        is_complete = all(wanted in found for wanted in backfill.wanted)
        if not is_complete and self._world.now_us < end_us:
            self._world.after(PAUSE_US, partial(self._try, backfill, end_us, go_on))
            return
        self._backfill = None

        def fill_gaps() -> None:
            if is_complete and backfill.fill_gaps(found):
                self.completed += 1

        go_on(fill_gaps)
