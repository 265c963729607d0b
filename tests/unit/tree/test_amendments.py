"""Pins and the end of a spread, on bare trees and with the real mover."""

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.groups import SPREAD
from quorate.protocol.jute import INT, Reader, encode_buffer
from quorate.protocol.moves import PIN, UNSPREAD
from quorate.protocol.shards import encode_map, read_map
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.tree.groups import amendments
from quorate.tree.tree import Tree
from support.group_trees import ZOOKEEPER, Caller, Namespace, finish, prepare, reshard, unchanged
from support.mutants import catches
from unit.tree.test_group_moves import assert_restorable


def at_levels(*levels: int) -> Namespace:
    space = Namespace(*[Tree() for _ in levels])
    for tree, level in zip(space.trees.values(), levels, strict=True):
        tree.begin_batch(1_000, level)
    space.create(b"/p", b"/p/pin")
    return space


def ask(space: Namespace, path: bytes, target: int) -> str:
    space.clients[1].do(reshard(path, target))
    return space.mover(1).move(path, lambda *_: assert_restorable(space))


def gathered(*levels: int) -> Namespace:
    """Group 2 has counted one child of /p, and given its ranges back."""
    space = at_levels(*levels)
    space.reshard(b"/p", SPREAD)
    space.create(space.child_in(b"/p", 2))
    space.reshard(b"/p", 1, bytes(range(128, 256)))
    return space


@pytest.mark.parametrize("amendment", [PIN, UNSPREAD])
def test_no_group_amends_its_map_until_all_can(amendment: int) -> None:
    """The request is withdrawn, and leaves nothing locked."""
    assert (
        gathered(2, 3).clients[1].send(reshard(b"/p", amendment)).error == ErrorCode.BAD_ARGUMENTS
    )
    space = gathered(3, 2)
    groups = [tree.state.group for tree in space.trees.values()]
    old = groups[0].shards
    assert "upgrade of a group is unfinished" in ask(space, b"/p", amendment)
    assert all(group.shards.equals(old) and not group.locks for group in groups)
    space.trees[2].begin_batch(1_000, 3)
    ask(space, b"/p", amendment)
    assert groups[0].shards.equals(groups[1].shards)
    assert groups[0].shards.version == old.version + 1


def test_a_layout_has_no_group_for_a_pin() -> None:
    """So released clients pass over it, and this release reads the same map."""
    space = at_levels(3, 3)
    ask(space, b"/p/pin", PIN)
    shards = space.trees[2].state.group.shards
    encoded = encode_map(shards, for_layout=True)
    assert encoded.endswith(encode_buffer(b"/p/pin") + INT.pack(0) + encode_buffer(b""))
    assert read_map(Reader(encoded)).equals(shards)


def seals_any_pin(patches) -> None:
    patches.put(amendments, "require_sound_pins", lambda *_: None)


@pytest.mark.parametrize("is_prepared", [False, True])
@catches(seals_any_pin)
def test_a_pin_that_is_deleted_during_its_parents_move_leaves_no_stub(is_prepared: bool) -> None:
    """A ZooKeeper client deletes it, or a transaction that is prepared before the seal."""
    space = at_levels(3, 3)
    ask(space, b"/p/pin", PIN)
    space.clients[1].do(reshard(b"/p", 2))
    (rest, _), txn = space.mover(1).until(b"/p", OpCode.PREPARE), space.new_id(2)
    if is_prepared:
        space.clients[1].do(prepare(txn, wire.delete(b"/p/pin")))
        next(rest)
        space.clients[1].do(finish(txn))
    else:
        Caller(space.trees[1], password=ZOOKEEPER).do(wire.delete(b"/p/pin"))
    list(rest)
    assert space.mover(1).move(b"/p") == "unpinned"
    space.mover(2).sweep()
    space.reshard(b"/p", 2)
    assert not space.trees[2].state.children_of(b"/p")


def drops_a_locked_copy(patches) -> None:
    patches.put(amendments, "is_in_use", lambda *_: False)


def gives_no_counters(patches) -> None:
    patches.put(amendments, "counters_given", lambda *_: b"")


@catches(drops_a_locked_copy, gives_no_counters)
def test_a_spread_ends_when_no_transaction_needs_a_copy() -> None:
    """The owner then counts on from the sum."""
    space = gathered(3, 3)
    txn = space.new_id(1)
    space.clients[2].do(prepare(txn, unchanged(b"/p")))
    space.clients[1].do(reshard(b"/p", UNSPREAD))
    assert not space.mover(1).move(b"/p")
    space.clients[2].do(finish(txn))
    assert ask(space, b"/p", UNSPREAD) == "no longer spread"
    assert b"/p" not in space.trees[2].znodes
    assert b"/p/0000000002" in space.clients[1].do(wire.create(b"/p/", flags=2)).body
