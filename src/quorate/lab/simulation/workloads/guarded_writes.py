"""Plain writes in the blocks of holds, and the check that none of a lost hold comes late."""

from collections import Counter
from contextlib import suppress
from typing import Final

from quorate.client import Hold, HoldLostBefore, NoNode
from quorate.lab.simulation.model.client_process import CALL_ERRORS, ClientProcess
from quorate.lab.simulation.properties import safety
from quorate.tree.tree import Tree

CELL: Final = "/written"


class GuardedWrites:
    """Those of one run. Each writes the path of its holder's znode into one cell."""

    def __init__(self, counts: Counter[str]) -> None:
        self._counts = counts
        self._holds: dict[bytes, Hold] = {}
        self._present: dict[bytes, Hold] = {}  # their znodes were in the last tree
        self._tree_zxid = self._zxid = 0

    async def write(self, process: ClientProcess, hold: Hold) -> None:
        """Write without ``under``, and without asking whether the hold is sure."""
        name = hold.path.encode()
        if name not in self._holds:
            self._present[name] = hold
        self._holds[name] = hold
        with suppress(*CALL_ERRORS):
            try:
                await process.client.set(CELL, name)
                self._counts["block_writes"] += 1
            except NoNode:
                await process.client.create(CELL, name)
            except HoldLostBefore:
                self._counts["block_writes_refused"] += 1

    def on_tree(self, tree: Tree) -> None:
        """Check the latest write, against the holders that were gone before this tree."""
        if tree.zxid < self._tree_zxid:  # of a node that lags
            return
        self._tree_zxid = tree.zxid
        cell = tree.znodes.get(CELL.encode())
        if cell is not None and cell.mzxid > self._zxid:
            self._zxid = cell.mzxid
            self.blocks_of_lost_holds_write_nothing(cell.data or b"")
        for name in [name for name in self._present if tree.znodes.get(name) is None]:
            del self._present[name]

    @safety("documentation: locks")
    def blocks_of_lost_holds_write_nothing(self, name: bytes) -> str | None:
        """A write in the block of a lost hold takes effect only while the holder's znode exists."""
        hold = self._holds[name]
        if name in self._present or (hold.contender.wants_out and not hold.lost):
            return None
        return f"{hold.path} was gone, and the next holder could enter, when its block wrote"
