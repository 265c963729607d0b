"""Cuts, marks and views in the tree."""

from struct import pack

import pytest

from quorate.lab.mutants import views as mutants
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.cuts import VIEW_IDLE_MS, VIEWS_MAX, CutAnswer
from quorate.protocol.groups import SPREAD, STAT_CURSOR, read_page
from quorate.protocol.jute import LONG, Reader, encode_buffer
from quorate.protocol.zookeeper import STAT, ErrorCode, OpCode
from quorate.protocol.zookeeper_client import Part
from quorate.tree import reads
from quorate.tree.cuts.cuts import sweep_views
from quorate.tree.store.table import Packing
from quorate.tree.tree import Tree
from support.group_trees import Caller, Namespace, decide, finish, outcome, page, prepare, reshard
from support.mutants import catches
from support.views import cut, cut_request, data_at, in_view, read_at


@pytest.fixture
def me():
    caller = Caller(Tree())
    caller.do(wire.create(b"/a", b"old"))
    return caller


def open_acl(permissions):
    return pack(">ii", 1, permissions) + encode_buffer(b"world") + encode_buffer(b"anyone")


def two_groups():
    space = Namespace(Tree(), Tree())
    space.create(b"/a", b"/b", data=b"old")
    space.reshard(b"/b", 2)
    return space, space.clients[1], space.clients[2]


def test_a_cut_is_refused_at_the_mark_and_too_soon(me):
    """The answer says whether to raise the number or to wait, and no cut takes a zxid."""
    zxid = me.tree.zxid
    assert cut(me, 5) == CutAnswer(True, 5, 0)
    assert cut(me, 6, after_ms=5) == CutAnswer(False, 5, 45)
    assert cut(me, 5) == CutAnswer(False, 5, 0)
    assert cut(me, 2**63 - 1) == CutAnswer(False, 5, 0)
    assert me.tree.zxid == zxid


@pytest.mark.parametrize("due_ms", [0, 2**50], ids=["new", "restored"])
def test_no_client_puts_a_mark_out_of_the_other_groups_reach(due_ms):
    """However often it has raised one group's, another accepts a cut at that number."""
    space, one, two = two_groups()
    one.tree.state.cut_due_ms = due_ms
    for _ in range(3):
        one.do(decide(space.new_id(1), [], wire.set_data(b"/a", b""), mark=2**62))
    assert cut(two, one.tree.state.mark).is_accepted
    # A mark that was not carried in full could leave half a transaction in the next cut.
    assert cut(one, 1, after_ms=100).retry_ms


def test_only_a_group_waits_and_then_rests_ten_times_as_long(me):
    """No client can make a group withhold its output for more than a tenth of the time."""
    _, one, _ = two_groups()
    assert cut(me, 1, 100).is_accepted
    assert cut(one, 1, 100).is_accepted
    assert (me.tree.state.commit_wait.is_on, one.tree.state.commit_wait.is_on) == (False, True)
    assert cut(one, 2, after_ms=999).retry_ms == 1
    assert one.send(cut_request(2, 101)).error == ErrorCode.BAD_ARGUMENTS


def test_a_cut_leaves_no_trace_below_level_2(me):
    """Nodes of older releases refuse it and store no reply, so this one must do the same."""
    digest, request = me.tree.digest(), cut_request(1)
    once = Part(OpCode.ONCE, pack(">qqi", 1, 1, OpCode.CUT) + request.body)
    assert {me.send(request).error, me.send(once).error} == {ErrorCode.UNIMPLEMENTED}
    assert me.tree.digest() == digest


def test_a_loaded_snapshot_has_the_mark_and_no_view():
    """A node that loads a snapshot says that it lacks the view, and first waits the maximum."""
    _, one, _ = two_groups()
    cut(one, 3)
    tree = Tree()
    tree.restore(list(one.tree.snapshot()))
    assert (tree.digest(), tree.state.commit_wait.take_timer()) == (one.tree.digest(), 100)
    assert data_at(Caller(tree), 3, b"/a") == ErrorCode.VIEW_MISSING
    assert data_at(Caller(tree), 4, b"/a") == ErrorCode.VIEW_PENDING


def test_views_end_by_size_and_when_nobody_reads(me):
    """The oldest view goes first, and without views the tree has no listener."""
    state = me.tree.state
    state.views.bytes_max = 2_500
    for number in (1, 2, 3):
        cut(me, number)
        me.do(wire.set_data(b"/a", bytes(1_000)))
    assert [data_at(me, n, b"/a") for n in (1, 3)] == [ErrorCode.VIEW_EXPIRED, bytes(1_000)]
    sweep_views(state, 0)
    sweep_views(state, VIEW_IDLE_MS)
    assert data_at(me, 3, b"/a") == ErrorCode.VIEW_EXPIRED
    assert (state.is_observed, state.views.size_bytes) == (False, 0)


def test_a_read_needs_both_acls(me):
    """A view neither outlasts a revocation nor shows what was secret at its cut."""
    cut(me, 1)
    me.do(wire.set_acl(b"/a", open_acl(16)))
    assert data_at(me, 1, b"/a") == ErrorCode.NO_AUTH
    cut(me, 2)
    me.do(wire.set_acl(b"/a", open_acl(31)))
    assert [data_at(me, n, b"/a") for n in (1, 2)] == [b"old", ErrorCode.NO_AUTH]


def test_a_revocation_counts_when_the_znode_is_packed_or_has_moved():
    """The view shows the open znode in neither case."""
    space = Namespace(Tree(packing=Packing(unpacked_max=0)), Tree())
    space.create(b"/p", b"/p/a", data=b"old")
    one = space.clients[1]
    cut(one, 1)
    one.do(wire.set_acl(b"/p/a", open_acl(16)))
    one.tree.fold_changes()
    assert isinstance(one.tree.state.znodes[b"/p/a"], bytes)
    assert data_at(one, 1, b"/p/a") == ErrorCode.NO_AUTH
    one.do(reshard(b"/p", 2))
    space.mover(1).move(b"/p")
    space.mover(1).sweep()
    assert b"/p/a" not in one.tree.znodes
    assert data_at(one, 1, b"/p/a") == ErrorCode.NO_AUTH
    assert space.trees[2].acl_of(b"/p/a").wire == open_acl(16)


def test_malformed_requests_are_answered():
    """Every prefix of a cut or of a read in a view gets an error."""
    _, one, _ = two_groups()
    cut(one, 1)
    for size in range(12):
        request = Part(OpCode.CUT, cut_request(2).body[:size])
        assert one.send(request).error == ErrorCode.MARSHALLING_ERROR
    for opcode in OpCode:
        body = in_view(1, wire.get(opcode, b"/a", watch=False)).body
        for size in range(12 if opcode == OpCode.MAP else 18):
            assert one.ask(Part(OpCode.IN_VIEW, body[:size])).error


@catches(mutants.no_safe_time)
def test_a_read_waits_for_what_was_prepared_before_the_cut():
    """Safe time: it waits for that transaction, and for no later one and no other path."""
    space, _, two = two_groups()
    cut(two, 1)
    two.do(prepare(space.new_id(1), wire.set_data(b"/b", b"new")))
    cut(two, 2)
    asked = [(1, b"/b"), (2, b"/b"), (2, b"/b/c")]
    waits = [two.must_wait(in_view(n, wire.get(OpCode.EXISTS, p, watch=False))) for n, p in asked]
    assert waits == [False, True, False]
    assert data_at(two, 2, b"/b") == ErrorCode.VIEW_PENDING


@catches(mutants.finish_after_cut)
def test_a_late_finish_is_in_the_views_above_its_mark():
    """A transaction that was decided between two cuts is in the second, though finished later."""
    space, _, two = two_groups()
    txn = space.new_id(1)
    two.do(prepare(txn, wire.set_data(b"/b", b"new"), wire.create(b"/b/c", b"")))
    cut(two, 1)
    cut(two, 2)
    two.do(finish(txn, mark=1), wire.set_data(b"/b", b"newer"))
    assert [data_at(two, n, b"/b") for n in (1, 2)] == [b"old", b"new"]
    listings = [read_at(two, n, b"/b", OpCode.GET_CHILDREN).body for n in (1, 2)]
    assert [Reader(each).strings() for each in listings] == [[], [b"c"]]


@catches(mutants.mark_not_carried)
def test_a_commit_carries_the_mark():
    """A home that has applied a transaction from after a cut refuses that cut."""
    space, one, two = two_groups()
    txn = space.new_id(1)
    cut(two, 7)
    assert two.do(prepare(txn, wire.set_data(b"/b", b"new"))).body.endswith(LONG.pack(7))
    one.do(decide(txn, [2], wire.set_data(b"/a", b"new"), mark=7))
    assert cut(one, 7) == CutAnswer(False, 7, 0)
    assert space.supervisors[1].do(outcome(txn)).body == b"\1" + LONG.pack(7)


def test_a_view_has_the_map_of_its_cut():
    """Owners and the listings of a spread path are those at the cut."""
    space, one, two = two_groups()
    space.create(b"/s")
    space.reshard(b"/s", SPREAD)
    child = space.child_in(b"/s", 2)
    space.create(child)
    cut(one, 1)
    cut(two, 1)
    two.do(wire.delete(child))
    space.reshard(b"/a", 2)
    assert [data_at(each, 1, b"/a") for each in (one, two)] == [b"old", ErrorCode.MOVED]
    assert read_page(Reader(two.ask(in_view(1, page(b"/s"))).body)).names == [child[3:]]
    assert Reader(read_at(two, 1, b"/", OpCode.COUNT).body, 8).int64() == 2


def test_the_stat_of_a_spread_path_takes_no_walk(monkeypatch):
    """With a million children, a walk would hold up the node for seconds."""
    space = Namespace(Tree(), Tree())
    space.create(b"/s")
    space.reshard(b"/s", SPREAD)
    me, child = space.clients[2], space.child_in(b"/s", 2)
    space.create(child)
    assert cut(me, 1).is_accepted
    me.do(wire.delete(child))
    monkeypatch.setattr(reads, "child_names", None)
    body = me.ask(in_view(1, page(b"/s", STAT_CURSOR))).body
    assert STAT.unpack(body[-STAT.size :])[9] == 1


def test_empty_views_are_bounded_too(me):
    """A client that keeps reading all its cuts would slow down every read in a view."""
    for number in range(1, VIEWS_MAX + 2):
        assert cut(me, number, after_ms=50).is_accepted
    assert (data_at(me, 1, b"/a"), data_at(me, 2, b"/a")) == (ErrorCode.VIEW_EXPIRED, b"old")
