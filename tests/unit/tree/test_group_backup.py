"""Backups of groups hold a transaction whole, wherever in its commit each group's cut falls."""

from itertools import combinations

import pytest

from quorate.protocol import zookeeper_client as zk
from quorate.protocol.groups import TransactionId
from quorate.protocol.jute import INT, encode_buffer
from quorate.protocol.shards import roster_path
from quorate.protocol.zookeeper import OpCode
from quorate.tree.cuts.cuts import cut
from quorate.tree.groups.backup import NO_SESSION, Armed, awaits_others
from quorate.tree.groups.revival import revive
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
)
from support.mutants import catches

CUT = 1_000


def backup(cuts_at, snapshots_at):
    """Restored trees by group, with cuts and snapshots before these steps; None if it is void."""
    space = Namespace(Tree(), Tree())
    space.create(b"/a", b"/b", data=b"old")
    space.reshard(b"/b", 2)
    txn, (home, other), restored = space.new_id(1), space.clients.values(), {}
    marks = {}
    steps = [
        lambda: (other.do(prepare(txn, zk.set_data(b"/b", b"new"))), other),
        lambda: (home.do(decide(txn, [2], zk.set_data(b"/a", b"new"), mark=marks[0])), home),
        lambda: (other.do(finish(txn, mark=marks[1])), other),
        lambda: (home.do(forget(txn)), home),
        lambda: (None, home),
    ]
    for tree in space.trees.values():
        tree.state.group.armed = Armed(CUT)
    for at, step in enumerate(steps):
        for number, tree in space.trees.items():
            armed = tree.state.group.armed
            if at == cuts_at[number - 1]:
                armed.is_cut = cut(tree.state, CUT, 0, 0)
            if at == snapshots_at[number - 1]:
                if armed.is_void or not armed.is_cut:
                    return None
                armed.note_snapshot(1)
                restored[number] = Tree()
                restored[number].restore(list(tree.snapshot()))
                revive(restored[number], b"key", [1, 2], armed.forgotten)
        marks[at] = step()[1].tree.state.mark
    return restored


def settle(trees):
    """As the supervisors do."""
    callers = {number: Caller(tree, SUPERVISOR) for number, tree in trees.items()}
    for number, tree in trees.items():
        tree.begin_batch(1_000, 2)
        for txn in list(tree.state.group.ledger.prepared):
            is_committed = callers[txn.home].do(outcome(txn)).body[0]
            callers[number].do(finish(txn, commit=bool(is_committed)))
    for number, tree in trees.items():
        for txn in list(tree.state.group.ledger.committed):
            callers[number].do(forget(txn))


def all_outcomes():
    spans = [*combinations(range(5), 2), *((at, at) for at in range(5))]
    found = set()
    for first in spans:
        for second in spans:
            if trees := backup(*zip(first, second, strict=True)):
                settle(trees)
                found.add((trees[1].znodes[b"/a"].data, trees[2].znodes[b"/b"].data))
    return found


def mark_does_not_void(patches):
    patches.put(Armed, "note_mark", lambda *_: None)


def forgotten_outcome_not_kept(patches):
    patches.put(Armed, "note_forgotten", lambda *_: None)


@pytest.mark.long
@catches(mark_does_not_void, forgotten_outcome_not_kept)
def test_a_transaction_is_whole_however_late_a_cut_or_a_snapshot_comes():
    """No timing is assumed."""
    assert all_outcomes() == {(b"old", b"old"), (b"new", b"new")}


def test_restored_groups_wait_for_each_other_and_refuse_one_that_is_restored_again():
    """Nor do they know the old namespace."""
    trees = backup((0, 0), (0, 0))
    groups = [tree.state.group for tree in trees.values()]
    assert all(awaits_others(group.ledger) for group in groups)
    assert groups[0].namespace == groups[1].namespace != b"name"
    settle(trees)
    assert not any(awaits_others(group.ledger) for group in groups)
    again = backup((0, 0), (0, 0))[2]
    settle({1: trees[1], 2: again})
    assert (again.state.group.namespace, awaits_others(again.state.group.ledger)) == (b"", True)


def regroup(callers, finished):
    """Group 3 joins or leaves; only these groups hear the outcome."""
    roster = callers[1].ask(zk.Part(OpCode.ROSTER, b"")).body
    part = zk.Part(OpCode.REGROUP, encode_buffer(roster_path(3)) + INT.pack(3) + roster)
    txn = TransactionId(1, callers[1].id, 1)
    for number in (2, 3):
        callers[number].do(prepare(txn, part))
    callers[1].do(decide(txn, [2, 3], part))
    for number in finished:
        callers[number].do(finish(txn))


def test_groups_whose_maps_name_different_groups_wait_for_the_same():
    """Else group 2 forgets its pledge before group 3 is up, which then never serves."""
    space, third = Namespace(Tree(), Tree()), Tree()
    third.begin_batch(1_000, 2)
    assert third.found_group(3, 2, b"name")
    regroup({**space.supervisors, 3: Caller(third, SUPERVISOR)}, finished=[3])
    trees = {**space.trees, 3: third}
    for tree in trees.values():
        revive(tree, b"key", [1, 2, 3], {})
    for number, tree in trees.items():
        pledge = tree.state.group.ledger.committed[TransactionId(number, NO_SESSION, 0)]
        assert sorted([number, *pledge.others]) == [1, 2, 3]
    settle(trees)
    assert all(tree.state.group.shards.groups == [1, 2, 3] for tree in trees.values())


def test_no_outcome_is_kept_for_a_group_that_has_left():
    """It is not in the backup, so a supervisor would try to tell it for ever."""
    space = Namespace(Tree(), Tree(), Tree())
    regroup(space.supervisors, finished=[2, 3])
    revive(space.trees[1], b"key", [1, 2], {})
    committed = space.trees[1].state.group.ledger.committed
    assert [list(each.others) for each in committed.values()] == [[2], [2]]
