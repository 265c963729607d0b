"""The feature level decides whether a delete breaks a znode, and which name a shared one gets."""

import pytest

from quorate.protocol import recipe_layout as layout
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.groups import TransactionId
from quorate.replication.levels import LEVEL_WITH_BROKEN_HOLDS as LEVEL
from quorate.tree.tree import Tree
from support.group_trees import Caller, Namespace, finish, prepare

TXN = TransactionId(2, 7, 1)


def contend(caller, lock, label=layout.EXCLUSIVE):
    caller.do(wire.create(lock))
    caller.do(wire.create(lock + b"/" + layout.prefix_of(1, label).encode(), flags=3))
    (path,) = caller.tree.znodes[lock].children
    return path


@pytest.mark.parametrize("level", [LEVEL - 1, LEVEL])
def test_an_older_log_replays_as_it_was_applied(level):
    """Below the level, the znode is removed and keeps the name that its client chose."""
    tree = Tree()
    tree.begin_batch(0, level)
    path = contend(Caller(tree), b"/l", layout.SHARED)
    Caller(tree).do(wire.delete(path))
    assert (path in tree.znodes) == (b"__rlock__lock__" in path) == (level == LEVEL)


def test_a_prepared_transaction_keeps_the_rules_of_its_level():
    """It has found that the lock's path can be deleted, and must not fail after the level rises."""
    space = Namespace(Tree(), Tree())
    tree, me = space.trees[1], space.clients[1]
    tree.begin_batch(1_000, LEVEL - 1)
    me.do(prepare(TXN, wire.delete(contend(me, b"/l")), wire.delete(b"/l")))
    tree.begin_batch(1_000, LEVEL)
    me.do(finish(TXN))
    assert b"/l" not in tree.znodes
