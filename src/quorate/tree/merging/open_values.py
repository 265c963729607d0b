"""Keeps a plain write away from a merging value while a replica is open.

The write would drop flushed updates, and make thresholds false again. A delete is refused anyway,
because each open replica has a child.
"""

from quorate.protocol.merging import LABEL
from quorate.protocol.merging_rows import HEAD
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.levels import LEVEL_WITH_LOST_REPLICAS
from quorate.tree.refused import Refused
from quorate.tree.state import State


def refuse_overwrite(state: State, path: bytes, data: bytes | None) -> None:
    """Raise NOT_EMPTY if ``data``, which the znode has now, is a merging value with replicas."""
    if data is None or not data.startswith(HEAD):
        return
    if state.level < LEVEL_WITH_LOST_REPLICAS or state.is_finishing:  # the latter is decided
        return
    if any(LABEL.encode() in child[len(path) :] for child in state.children_of(path)):
        raise Refused(ErrorCode.NOT_EMPTY)
