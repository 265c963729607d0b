"""The trees' side of the directory, and of groups that join and leave."""

import pytest

from quorate.lab.mutants import regrouping
from quorate.lab.mutants.mutant import Patches
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.directory import Servers, encode_directory
from quorate.protocol.groups import SPREAD
from quorate.protocol.jute import INT, encode_buffer
from quorate.protocol.shards import RANGES, evened, roster_path
from quorate.protocol.zookeeper import STAT, ErrorCode, OpCode
from quorate.tree.groups import roster
from quorate.tree.groups.commit import HANDLERS, TURN_HANDLERS
from quorate.tree.tree import Tree
from support.group_trees import (
    OWNER,
    SUPERVISOR,
    Caller,
    Namespace,
    decide,
    finish,
    forget,
    prepare,
    reshard,
)
from support.mutants import catches
from support.views import cut, read_at

ONLY_READ = wire.encode_acl((1, "world", "anyone"))


# No seed shows these three mutants: an operator's command checks the same first, or they need
# two clusters with one number.
def founder_joins(patches: Patches) -> None:
    """Only a group that has never been a member joins."""
    patches.put(roster, "is_new", lambda *_: True)


def owner_leaves(patches: Patches) -> None:
    """Only a group that owns nothing leaves."""
    patches.put(roster, "is_possible", lambda *_: True)


def later_claim_wins(patches: Patches) -> None:
    """Of two clusters that are offered with one number, the first keeps it."""
    patches.put(roster, "is_taken", lambda *_: False)


def with_outsider(count=2):
    """Two groups, and a tree founded as group 3 of ``count``."""
    space, tree = Namespace(Tree(), Tree()), Tree()
    tree.begin_batch(1_000, 2)
    assert tree.found_group(3, count, b"name")
    return space, Caller(tree, SUPERVISOR)


def with_spread_path():
    space, third = with_outsider()
    space.create(b"/s")
    space.reshard(b"/s", SPREAD)
    return space, third


def change(space, number):
    exported = space.supervisors[1].ask(wire.Part(OpCode.ROSTER, b"")).body
    body = encode_buffer(roster_path(number)) + INT.pack(number) + exported
    return space.new_id(1, space.supervisors[1]), wire.Part(OpCode.REGROUP, body)


def set_acl(space):
    part, txn = wire.set_acl(b"/s", ONLY_READ), space.new_id(1)
    space.clients[2].do(prepare(txn, part))
    space.clients[1].do(decide(txn, [2], part))
    space.clients[2].do(finish(txn))
    space.clients[1].do(forget(txn))


def test_a_group_joins_with_the_map_its_shells_and_their_acls():
    """It owns nothing, and can leave again; its number then stays used."""
    space, third = with_spread_path()
    set_acl(space)
    for groups in ([1, 2, 3], [1, 2]):
        txn, part = change(space, 3)
        for each in (space.supervisors[2], third):
            each.do(prepare(txn, part))
        assert space.supervisors[1].send(decide(txn, [2], part)).error == ErrorCode.BAD_ARGUMENTS
        space.supervisors[1].do(decide(txn, [2, 3], part))
        for each in (space.supervisors[2], third):
            each.do(finish(txn))
        space.supervisors[1].do(forget(txn))
        assert third.tree.state.group.shards.groups == groups
        assert third.tree.znodes[b"/s"].acl.wire == space.trees[1].znodes[b"/s"].acl.wire
        assert third.tree.znodes[b"/s"].aversion == 1
    assert space.supervisors[2].send(prepare(*change(space, 3))).error == ErrorCode.BAD_ARGUMENTS


def a_founder_joins():
    space, third = with_outsider(count=3)
    return third.send(prepare(*change(space, 3)))


def an_owner_leaves():
    space, _ = with_spread_path()
    return space.supervisors[2].send(prepare(*change(space, 2)))


def a_group_joins_with_an_old_acl():
    space, _ = with_spread_path()
    txn, part = change(space, 3)
    set_acl(space)
    return space.supervisors[2].send(prepare(txn, part))


def an_acl_changes_while_a_group_joins():
    space, _ = with_spread_path()
    space.supervisors[2].do(prepare(*change(space, 3)))
    return space.clients[2].send(decide(space.new_id(2), [1], wire.set_acl(b"/s", ONLY_READ)))


def the_home_of_a_prepared_transaction_leaves():
    space, _ = with_outsider()
    space.clients[1].do(prepare(space.new_id(2), wire.create(b"/a")))
    txn, part = change(space, 2)
    return space.supervisors[1].send(decide(txn, [2], part))


def a_leaving_group_becomes_a_home():
    space, _ = with_outsider()
    space.supervisors[2].do(prepare(*change(space, 2)))
    return space.clients[2].send(decide(space.new_id(2), [1]))


@pytest.mark.parametrize(
    ("story", "mutant"),
    [
        (a_founder_joins, founder_joins),
        (an_owner_leaves, owner_leaves),
        (a_group_joins_with_an_old_acl, regrouping.joins_with_old_roster),
        (an_acl_changes_while_a_group_joins, regrouping.acl_misses_new_group),
        (the_home_of_a_prepared_transaction_leaves, regrouping.needed_group_leaves),
        (a_leaving_group_becomes_a_home, regrouping.commit_with_leaving_group),
    ],
)
def test_an_unsafe_change_is_refused(story, mutant):
    """And it is this rule that refuses it: without the rule, the change is accepted."""

    @catches(mutant, match="accepted")
    def is_refused():
        error = story().error
        assert error, "accepted"
        assert error in (ErrorCode.CONFLICT, ErrorCode.BAD_ARGUMENTS)

    is_refused()


@catches(later_claim_wins)
def test_the_first_claim_of_a_number_keeps_it():
    """A merge alone would take the greater addresses."""
    space, _ = with_outsider()
    for hosts in ("a:1", "b:1"):
        body = encode_directory({3: Servers(1, hosts)}) + INT.pack(3)
        space.supervisors[1].do(wire.Part(OpCode.PUBLISH, body))
    assert space.trees[1].state.group.directory == {3: Servers(1, "a:1")}


@pytest.mark.parametrize("source", [1, 2, 3])
def test_the_source_completes_a_first_spread_alone(source):
    """Its caller may have gone, so no other group must be left with a range too many."""
    space = Namespace(Tree(), Tree(), Tree())
    space.create(b"/s", b"/s/child")
    space.reshard(b"/s", source)
    space.reshard(b"/s", SPREAD)
    owners = space.trees[1].state.group.shards.spread[b"/s"]
    assert sorted(map(owners.count, (1, 2, 3))) == [85, 85, 86]


def test_the_reason_of_a_withdrawn_move_needs_the_right_to_move():
    """It may name a znode that others cannot list."""
    space, _ = with_outsider()
    space.create(b"/s")
    plain = Caller(space.trees[1], password=bytes(16))
    plain.do(wire.create(b"/s/hidden", flags=1))
    space.clients[1].do(reshard(b"/s", 2))
    assert "/s/hidden" in space.mover(1).move(b"/s")
    moves = wire.Part(OpCode.MOVES, b"")
    assert b"hidden" in plain.ask(moves).body
    plain.do(wire.set_acl(b"/s", wire.encode_acl((31, "ip", "192.0.2.1"))))
    assert b"hidden" not in plain.ask(moves).body
    assert b"hidden" in space.supervisors[1].ask(moves).body


def test_a_view_counts_no_strays_among_the_children_of_a_spread_path():
    """The source of a move keeps them until its sweep."""
    space, _ = with_spread_path()
    space.create(space.child_in(b"/s", 1))
    space.clients[1].do(reshard(b"/s", 2, bytes(range(RANGES // 2))))
    space.mover(1).move(b"/s")
    assert space.trees[1].state.children_of(b"/s")
    assert cut(space.clients[1], 1).is_accepted
    for opcode in (OpCode.GET_DATA, OpCode.EXISTS):
        stat = read_at(space.clients[1], 1, b"/s", opcode).body[-STAT.size :]
        assert STAT.unpack(stat)[9] == 0


def test_the_directory_keeps_the_newest_addresses_in_snapshots_and_the_digest():
    """Only a supervisor writes it, and only with addresses that ``envi`` can show."""
    space, _ = with_outsider()
    tree, before = space.trees[1], space.trees[1].digest()

    def publish(version, hosts):
        return wire.Part(OpCode.PUBLISH, encode_directory({2: Servers(version, hosts)}))

    assert space.clients[1].send(publish(1, "a:1")).error == ErrorCode.NO_AUTH
    assert space.supervisors[1].send(publish(1, "a:1\nb")).error == ErrorCode.BAD_ARGUMENTS
    space.supervisors[1].do(publish(2, "new:1"), publish(1, "old:1"))
    copy = Tree()
    copy.restore(tree.snapshot())
    assert copy.state.group.directory == {2: Servers(2, "new:1")}
    assert copy.digest() == tree.digest() != before


def test_evening_out_moves_only_what_a_new_group_gets():
    """The shares then differ by one range at most."""
    before = evened(b"\1" * RANGES, [1, 2])
    after = evened(before, [1, 2, 5])
    assert sorted(after.count(group) for group in (1, 2, 5)) == [85, 85, 86]
    assert {new for old, new in zip(before, after, strict=True) if old != new} == {5}


@pytest.mark.parametrize("opcode", sorted({*HANDLERS, *TURN_HANDLERS, OpCode.CUT}))
def test_no_request_of_groups_reads_beyond_its_frame(opcode):
    """Nodes join parked frames differently, so what follows one must not change its reply."""
    for size in range(0, 48, 4):
        frame, replies = wire.Part(opcode, bytes(size)).frame(1), []
        for frames in (frame, frame + wire.set_data(b"/", b"").frame(2)):
            caller, out = Namespace(Tree(), Tree()).supervisors[1], []
            caller.tree.apply_frames(caller.id, OWNER, frames, 1_000, out)
            replies.append(out[0])
        assert replies[0] == replies[1]
