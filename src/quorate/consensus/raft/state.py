"""The state of one Raft node.

Most of it is common to all engines (``common/state.py``). Raft adds what it needs to change the
membership.
"""

from __future__ import annotations

from quorate.consensus.common.state import EngineState, Role
from quorate.consensus.engine import Draw
from quorate.consensus.entry import Recovered
from quorate.consensus.membership import Configuration
from quorate.consensus.raft.leader_state import ChangeState
from quorate.consensus.settings import EngineSettings

__all__ = ["RaftState", "Role"]


class RaftState(EngineState):
    """Everything one Raft node knows."""

    def __init__(
        self,
        *,
        node_id: int,
        configuration: Configuration,
        recovered: Recovered,
        settings: EngineSettings,
        draw: Draw,
        now_ms: int,
    ) -> None:
        self.removed_index = 0  # a committed configuration without us, as others told us
        self.change = ChangeState()
        super().__init__(
            node_id=node_id,
            configuration=configuration,
            recovered=recovered,
            settings=settings,
            draw=draw,
            now_ms=now_ms,
        )

    @property
    def is_told_removed(self) -> bool:
        """Whether a peer reported a later committed configuration that excludes us."""
        return self.removed_index > self.configurations[-1][0]

    def _drop_leadership(self) -> None:
        self.out.membership += self.change.lost()
        self.change = ChangeState()
        super()._drop_leadership()
