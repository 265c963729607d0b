"""A simulated node with a damaged log asks the others for what is missing.

What is missing and how it is put back is the real code. Here is only who can be asked and how long:
a node is asked in no time if links to and from it stand. How patient a node is, is drawn at each
start: some do not ask at all, so that the other way, being repaired without a vote, is taken too.

Invariant: nothing of an attempt is left when the power goes or the directory is lost.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from quorate.consensus.entry import Entry
from quorate.consensus.membership import Configuration
from quorate.simulation.world import World
from quorate.storage.disk import Disk
from quorate.storage.gaps import Wanted
from quorate.storage.identity import load_identity
from quorate.storage.log_backfill import LogBackfill
from quorate.storage.store import Store

PATIENCE_US = (0, 300_000, 2_000_000)
PAUSE_US = 50_000


class VirtualBackfill:
    """What one host does between finding damage and starting.

    Attributes:
        ask: gives what another node has, as ``ask(node, wanted)``; set by who owns the network.
        patience_us: from which it is drawn how long others are asked.
    """

    def __init__(self, node_id: int, world: World) -> None:
        self.ask: Callable[[int, Wanted], list[Entry] | None] = lambda _node, _wanted: None
        self.patience_us = PATIENCE_US
        self.mended = 0
        self._node_id = node_id
        self._world = world
        self._rng = world.rng(f"mending {node_id}")
        self._mending: LogBackfill | None = None

    @property
    def is_busy(self) -> bool:
        """Whether the start waits for others."""
        return self._mending is not None

    def cancel(self) -> None:
        """The power is gone, or the directory."""
        self._mending = None

    def tell(self, wanted: Wanted, store: Store | None) -> list[Entry] | None:
        """What this node has for another one's log: a damaged one itself, or with an open store."""
        if self._mending is not None:
            return self._mending.entries(wanted)
        return store.entries_between(wanted) if store is not None else None

    def begin(self, disk: Disk, go_on: Callable[[Callable[[], None]], None]) -> bool:
        """Begin to ask; False: that leads nowhere.

        Args:
            disk: the damaged directory.
            go_on: called when it is over, with what is to be done before the start goes on.
        """
        patience_us = self._rng.pick(self.patience_us)
        identity = load_identity(disk)
        if not patience_us or identity is None:
            return False
        mending = LogBackfill.find(disk, identity)
        if mending is None or self._is_witness(mending):
            return False
        self._mending = mending
        end_us = self._world.now_us + patience_us
        self._world.after(PAUSE_US, partial(self._try, mending, end_us, go_on))
        return True

    def _is_witness(self, mending: LogBackfill) -> bool:
        configurations = [Configuration.decode(text) for text in mending.configurations]
        return bool(configurations) and configurations[-1].role(self._node_id) == "witness"

    def _try(
        self, mending: LogBackfill, end_us: int, go_on: Callable[[Callable[[], None]], None]
    ) -> None:
        if self._mending is not mending:
            return
        found: dict[Wanted, list[Entry]] = {}
        for wanted in mending.wanted:
            entries = self.ask(self._node_id, wanted)
            if entries is not None:
                found[wanted] = entries
        is_complete = all(wanted in found for wanted in mending.wanted)
        if not is_complete and self._world.now_us < end_us:
            self._world.after(PAUSE_US, partial(self._try, mending, end_us, go_on))
            return
        self._mending = None

        def put_back() -> None:
            if is_complete and mending.put_back(found):
                self.mended += 1

        go_on(put_back)
