"""What a group refuses to take part in after a loss, its own or another's (``reconciling.py``)."""

from typing import Final

from quorate.protocol.groups import SPREAD
from quorate.protocol.jute import Reader
from quorate.protocol.moves import WAITING, Progress
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.old_levels import LEVEL_WITH_RECONCILING
from quorate.tree.groups import hand_over, transfer_in
from quorate.tree.groups.group import Group, require_supervisor
from quorate.tree.multi import HandOver, Part, Regroup
from quorate.tree.refused import Refused
from quorate.tree.state import State, Transaction

_AWAITS_LEASES: Final = "its group was restored, and the old leases are not over yet"


def admit_step(group: Group, parts: list[Part]) -> None:
    """A group in doubt begins no transaction, and one that has promised no change of the map."""
    is_promised = group.trust.ballot and any(isinstance(it, (HandOver, Regroup)) for it in parts)
    if is_promised or (group.trust.doubt and not group.shards.is_blank):
        raise Refused(ErrorCode.CONFLICT)


def require_memory(state: State, group: Group) -> None:
    """Refuse to speak of a transaction that this group may know only on another volume."""
    is_wiped = group.shards.is_blank and not group.trust.ballot
    if not group.trust.knows_outcomes or (is_wiped and state.level >= LEVEL_WITH_RECONCILING):
        raise Refused(ErrorCode.CONFLICT)


def begin_move(state: State, group: Group, txn: Transaction, reader: Reader) -> tuple[bool, bytes]:
    """Begin a move, or note why it waits."""
    path, moves = Reader(reader.data, reader.at, reader.end).string(), group.moves
    request = moves.requests.get(path)
    if request is None or request.group < SPREAD or not keeps_shards(state, group):
        return hand_over.begin(state, group, txn, reader)
    require_supervisor(txn.session)
    moves.progress[path] = Progress(path, request.group, WAITING, 0, 0, _AWAITS_LEASES)
    return False, b""


def keeps_shards(state: State, group: Group) -> bool:
    """Whether it waits for old leases alone, so that a target would grant their locks again."""
    return state.withholds and group.trust.rejoined_floor == state.floor


def stage(state: State, group: Group, txn: Transaction, reader: Reader) -> tuple[bool, bytes]:
    """Stage a slice, unless a reconciliation is due, which needs a tree without strays."""
    if group.trust.doubt or group.trust.ballot:
        raise Refused(ErrorCode.CONFLICT)
    return transfer_in.stage(state, group, txn, reader)
