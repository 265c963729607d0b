"""What a restore changes in the tree of a group. Equal arguments give equal trees."""

from hashlib import sha256

from quorate.protocol.groups import TransactionId
from quorate.protocol.shards import is_within
from quorate.tree.groups.adoption import release_owners
from quorate.tree.groups.backup import add_pledges
from quorate.tree.groups.ledger import Committed
from quorate.tree.paths import MACHINES
from quorate.tree.tree import Tree
from quorate.tree.writes import remove


def revive(
    tree: Tree, key: bytes, groups: list[int], forgotten: dict[TransactionId, Committed]
) -> None:
    """Cut a tree off from the old groups, and bind it to the ``groups`` of the backup ``key``.

    Its own map may name others, if a group was joining or leaving.
    """
    state, group = tree.state, tree.state.group
    assert group is not None
    group.namespace = sha256(b"namespace" + key).digest()[: len(group.namespace)]
    group.directory = {}
    ledger = group.ledger
    outcomes, ledger.committed = {**ledger.committed, **forgotten}, {}
    for txn, done in outcomes.items():
        if others := bytes([each for each in done.others if each in groups]):
            ledger.committed[txn] = done._replace(others=others)
    add_pledges(ledger, group.number, groups)
    for session_id in state.sessions:  # the floor keeps their clients from resuming them
        group.parking.drop(session_id)
    for move in sorted(
        {each.owner.incarnation for each in state.sessions.values() if each.standing}
    ):
        release_owners(state, group, move)
    if MACHINES in state.znodes:  # these name the old machines
        for path in sorted([p for p in state.znodes if is_within(p, MACHINES)], reverse=True):
            state.find(path.rpartition(b"/")[0])
            znode = state.find(path)
            assert znode is not None
            remove(state, tree.watches, state.zxid, path, znode)
