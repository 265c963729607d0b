"""Backups whose groups are cut and captured at unrelated steps of a move, and their restore."""

from functools import partial

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import OpCode
from quorate.tree.cuts.cuts import cut
from quorate.tree.groups import commit
from quorate.tree.groups.backup import Armed, awaits_others
from quorate.tree.groups.moves import IMPORT_IDLE_MS
from quorate.tree.groups.revival import revive
from quorate.tree.state import check_state
from quorate.tree.tree import Tree
from support.group_trees import (
    SUPERVISOR,
    Caller,
    Namespace,
    decide,
    finish,
    forget,
    outcome,
    prepare,
    reshard,
    routes,
)
from support.mutants import must_fail
from support.tree_mover import TreeMover

pytestmark = pytest.mark.long

CUT = 1_000
KEPT = [b"/p", b"/p/0", b"/p/1", b"/p/0/x"]


def story(space):
    """A transaction with group 3 is open in /p when that moves from group 1 to 2."""
    source, home, txn = space.clients[1], space.clients[3], space.new_id(3)
    source.do(prepare(txn, wire.set_data(b"/p/t", b"new")), routes(), reshard(b"/p", 2))
    mover, is_open = space.mover(1), True
    for _, part in mover.steps(mover.mover.move(b"/p")):
        yield
        if is_open and source.tree.state.group.ledger.handing and part.opcode == OpCode.EXPORT:
            is_open = False
            home.do(decide(txn, [1], wire.set_data(b"/q", b"new")))
            yield
            source.do(finish(txn, mark=home.tree.state.mark))
            yield
            home.do(forget(txn))
    for _ in mover.steps(mover.mover.sweep()):
        yield
    while True:
        yield


def backup(steps):
    """The restored trees, if each group is captured before its step; None if that is void."""
    space = Namespace(Tree(), Tree(), Tree())
    space.create(*KEPT, b"/p/t", b"/q", data=b"old")
    space.clients[1].do(wire.create(b"/p/e", flags=1))
    space.reshard(b"/q", 3)
    restored = {}
    for tree in space.trees.values():
        tree.state.group.armed = Armed(CUT)
    for at, _ in zip(range(max(steps) + 1), story(space), strict=False):
        for number, tree in space.trees.items():
            armed = tree.state.group.armed
            if at == steps[number - 1]:
                armed.is_cut = cut(tree.state, CUT, 0, 0)
                armed.note_snapshot(1)
                if armed.is_void or not armed.is_cut:
                    return None
                restored[number] = Tree()
                restored[number].restore(list(tree.snapshot()))
                revive(restored[number], b"key", [1, 2, 3], armed.forgotten)
    return restored


def go_on(trees):
    """As the leaders and their supervisors do, if the newest transaction's home answers first."""
    callers = {number: Caller(tree, SUPERVISOR) for number, tree in trees.items()}
    for number, tree in trees.items():
        tree.begin_batch(1_000 + IMPORT_IDLE_MS, 2)
        for _ in range(2):
            for txn in reversed(list(tree.state.group.ledger.prepared)):
                is_committed = callers[txn.home].do(outcome(txn)).body[0]
                callers[number].send(finish(txn, commit=bool(is_committed)))
    for _ in range(4):
        for number, tree in trees.items():
            mover = TreeMover(callers, number)
            list(mover.steps(mover.mover.sweep()))
            for path in list(tree.state.group.reshards):
                mover.move(path)


@pytest.mark.parametrize("lags", [(0, 0, 0), (0, 12, 12), (12, 0, 12)])
def test_a_move_ends_after_a_restore(lags):
    """The target owns everything, the transaction is whole, and ephemerals expire."""
    backups = [backup([first + lag for lag in lags]) for first in range(8, 34)]
    assert backups[-1] and not backups[-1][1].state.group.is_moving
    for trees in filter(None, backups):
        go_on(trees)
        for tree in trees.values():
            check_state(tree.state)
            group = tree.state.group
            assert (group.shards.owner_of(b"/p"), awaits_others(group.ledger)) == (2, False)
            assert not (group.is_moving or group.locks or group.reshards)
        target = trees[2]
        assert {target.znodes[path].data for path in KEPT} == {b"old"}
        assert target.znodes[b"/p/t"].data == trees[3].znodes[b"/q"].data
        assert target.expire_session(target.znodes[b"/p/e"].ephemeral_owner)
        assert b"/p/e" not in target.znodes


def hand_over_finished_first(patches):
    patches.put(commit, "_seal_awaits_transactions", lambda _group: False)


def test_a_source_that_finishes_the_hand_over_first_stops():
    """The test above can fail."""
    scenario = partial(test_a_move_ends_after_a_restore, (0, 12, 12))
    must_fail(hand_over_finished_first, scenario, "a prepared transaction was refused")
