"""The ``moves`` workload: that of ``groups``, while shards with data change their group."""

from typing import Any, Final

from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.workloads.groups.plan import _Plan
from quorate.lab.simulation.workloads.groups.steps import FOLDERS, NODE_FAULTS
from quorate.lab.simulation.workloads.groups.workload import GroupsWorkload
from quorate.lab.simulation.workloads.workload import Stage

EVERY_US: Final = 500 * MS
SLICE_BYTES: Final = 200
"""One or two znodes, so that a small shard takes many slices."""


class MovePlan(_Plan):
    """Adds moves, and calls and faults that meet them."""

    def draw(self) -> None:
        rng, duration_us = self._rng, self._scenario.duration_us
        super().draw()
        for _ in range(duration_us // EVERY_US):
            at_us = rng.draw(duration_us)
            rng.pick((self._move_folder, self._move_ranges, self._move_ranges))(at_us)
            if self._scenario.actions and rng.chance(0.3):
                fault = f"{rng.pick(NODE_FAULTS)} group={self._group()} in={rng.draw(150)}ms"
                self._add(at_us, self._client(), f"{fault} for={self._span(20, 600)}")

    def _move_folder(self, at_us: int) -> None:
        rng, folder = self._rng, self._rng.pick(FOLDERS)
        cells = [f"{folder}/x", f"{folder}/y"]
        for cell in cells:
            self._add(max(0, at_us - 30 * MS), self._client(), f"create {cell}")
        text = f"spread {folder}" if rng.chance(0.4) else f"place {folder} {self._group()}"
        self._meet(at_us, text, folder, [*cells, folder])
        if rng.chance(0.5):
            undo = f"gather {folder}" if text.startswith("spread") else f"recall {folder}"
            self._meet(at_us + rng.draw(EVERY_US), undo, folder, [*cells, folder])

    def _move_ranges(self, at_us: int) -> None:
        rng = self._rng
        text = f"move {rng.pick(('bank', 'cells', 'cells'))} {self._group()} {rng.between(1, 3)}"
        self._meet(at_us, "gather cells" if rng.chance(0.2) else text, "cells", self._kept)

    def _meet(self, at_us: int, move: str, parent: str, cells: list[str]) -> None:
        """Begin a move, perhaps with a transaction prepared in its shard, and keep using that."""
        rng, (one, other) = self._rng, self._two_clients()
        if rng.chance(0.4):
            self._add(at_us, other, f"pause when=decided for={self._span(300, 700)}")
            self._add(at_us, other, f"both {rng.pick(cells)} {rng.pick(self._kept)}")
        elif rng.chance(0.5):
            for number in range(30):
                self._add(at_us + number * 6 * MS, other, f"list {parent}")
        self._add(at_us, one, move)
        for _ in range(rng.between(8, 16)):
            cell, client = rng.pick(cells), self._client()
            texts = (f"set {cell} {cell}", f"update {cell}", f"get {cell}", f"list {parent}")
            text = rng.pick((*texts, f"list {parent}", self._calls("transfer")[0]))
            self._add(at_us + rng.draw(150 * MS), other if client == one else client, text)


class MovesWorkload(GroupsWorkload):
    """Programs that move subtrees and ranges, while others use them."""

    plan = staticmethod(MovePlan.draw_steps)

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self._space.slice_bytes, self._space.has_moves = SLICE_BYTES, True

    def on_turn(self, host: Host, turn: Any) -> None:
        tree = host.core.service.tree
        if tree.state.group is not None and tree.state.group.is_moving:
            zxid = max(znode.mzxid for znode in tree.znodes.values())
            self._space.checker.moves_keep_zxids_rising(host.group, tree.zxid, zxid)
        super().on_turn(host, turn)
