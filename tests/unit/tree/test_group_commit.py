"""Two-phase commit in the tree of one group, and conditions that survive a delete."""

import pytest

from quorate.client.core.recipes import calls
from quorate.objects.classes import register
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.extensions import COUNTER_MODE, RECIPE_MODE
from quorate.protocol.groups import ABSENT_ZXID, OpenTransaction, TransactionId, read_pending
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.tree.groups import commit, ledger
from quorate.tree.objects import audits
from quorate.tree.objects.classes import switch_to
from quorate.tree.store.table import Packing
from quorate.tree.tree import Tree
from support.group_trees import (
    OWNER,
    Caller,
    Namespace,
    Waits,
    code_of,
    decide,
    finish,
    forget,
    outcome,
    prepare,
    records,
    unchanged,
)
from support.object_replicas import host_with
from support.shop import Awkward

ANN = ("digest", "ann:hash")
ONLY_ANN = wire.encode_acl((31, *ANN))
TXN, OTHER = TransactionId(2, 7, 1), TransactionId(2, 7, 2)
CLOSE = wire.Part(OpCode.CLOSE_SESSION, b"")


@pytest.fixture(params=["without classes", "with a class"])
def space(request, watches) -> Namespace:
    """The first of two groups has /a, /a/b and /c."""
    space = Namespace(Tree(watches, host=host_with(Awkward)), Tree())
    if request.param == "with a class":
        activate(space.trees[1])
    space.create(b"/a", b"/a/b", b"/c")
    return space


@pytest.fixture
def me(space: Namespace) -> Caller:
    return space.clients[1]


def activate(tree: Tree) -> None:
    if not tree.state.classes:
        tree.switch(switch_to(tree.state, register(Awkward, is_checked=False), 1), 1, 0)


def call(path: bytes, name: str, *args: object) -> wire.Part:
    kind = register(Awkward, is_checked=False)
    method = kind.interface.methods[name].encode(args, {})
    request = calls.command(path, path.decode(), kind.name.encode(), method, 1, b"")
    return wire.Part(request.opcode, request.body)


@pytest.mark.parametrize("packing", [Packing(), Packing(0, 2, 0, 0)])
def test_unchanged_tells_a_znode_from_its_successor(packing: Packing) -> None:
    """On a single cluster too, from feature level 2 on, and only with READ."""
    tree = Tree(packing=packing)
    me = Caller(tree)

    def code(*arguments) -> int:
        return code_of(me.send(wire.multi([unchanged(*arguments)])))

    zxid = me.do(wire.create(b"/a")).zxid
    me.do(*[wire.create(b"/n", flags=2)] * 4, wire.create(b"/ann", acl=ONLY_ANN))
    assert code(b"/a", zxid) == ErrorCode.MARSHALLING_ERROR
    tree.begin_batch(0, 2)
    assert code(b"/a", zxid, zxid) == code(b"/b", ABSENT_ZXID) == 0
    assert code(b"/a", ABSENT_ZXID) == ErrorCode.NODE_EXISTS
    assert code(b"/ann") == code(b"/ann", ABSENT_ZXID) == ErrorCode.NO_AUTH
    assert code(b"b", ABSENT_ZXID) == ErrorCode.BAD_ARGUMENTS
    me.do(wire.create(b"/a/b"), wire.delete(b"/a/b"))
    assert (code(b"/a", zxid), code(b"/a", -1, zxid)) == (0, ErrorCode.BAD_VERSION)
    me.do(wire.delete(b"/a"))
    assert code(b"/a", zxid) == ErrorCode.NO_NODE
    me.do(wire.create(b"/a"))
    assert code(b"/a", zxid) == ErrorCode.BAD_VERSION


def test_a_trial_leaves_no_trace(me: Caller, watches) -> None:
    """Whether it succeeds or not: no event, zxid, excess, or recipe's path made persistent."""
    me.do(wire.create(b"/r", flags=RECIPE_MODE), wire.create(b"/zookeeper/quota/a"))
    me.do(wire.create(b"/zookeeper/quota/a/zookeeper_limits", b"count=2"))
    parts = [wire.create(b"/a/n", flags=2), wire.delete(b"/a/b"), wire.set_data(b"/r", b"x")]
    watches.recursive[b"/"], watches.hears_all = "me", True
    before = (me.tree.digest(), records(me.tree), me.tree.zxid)
    assert code_of(me.send(prepare(TXN, wire.create(b"/r")))) == ErrorCode.NODE_EXISTS
    tried = me.do(prepare(TXN, *parts))
    assert (records(me.tree), me.tree.zxid) == before[1:]
    me.do(finish(TXN, commit=False))
    assert (me.tree.digest(), watches.told, me.tree.excesses) == (before[0], [], {})
    assert me.do(prepare(TXN, *parts), finish(TXN)).body == tried.body
    assert (me.tree.zxid, len(watches.told)) == (before[2] + 1, 3)
    assert me.do(finish(TXN)).body == b""


def test_writes_wait_at_a_lock_before_any_error(me: Caller) -> None:
    """A multi undoes its parts, ``once`` stores nothing, and prepare and decide conflict."""
    me.do(prepare(TXN, wire.create(b"/a/n", flags=2), unchanged(b"/c"), unchanged(b"/d", -2)))
    before, new = (records(me.tree), me.tree.zxid), b"/a/n0000000001"
    for path, write in [
        (new, wire.set_data(new, b"")),
        (new, wire.create(new + b"/x")),
        (b"/a", wire.set_data(b"/a", b"", 9)),
        (b"/a", wire.delete(b"/a/b")),
        (b"/a", wire.delete(b"/a/none")),
        (b"/a", wire.create(b"/a/b")),
        (b"/a", wire.set_acl(b"/a", ONLY_ANN)),
        (b"/a", wire.create(b"/a", flags=COUNTER_MODE, ttl_ms=9)),
        (b"/a", wire.multi([wire.set_data(b"/a/b", b"x"), wire.check(b"/a", 9)])),
        (b"/c", wire.once(wire.delete(b"/c"), 1, 1)),
        (b"/d", wire.create(b"/d")),
    ]:
        assert me.send(write) == Waits(path)
    for part in (wire.check(b"/a", -1), wire.set_data(b"/c", b"")):
        assert me.send(prepare(OTHER, part)).error == ErrorCode.CONFLICT
        assert me.send(decide(TransactionId(1, me.id, 1), [2], part)).error == ErrorCode.CONFLICT
    assert (records(me.tree), me.tree.zxid) == before
    frames = [wire.set_data(path, b"x").frame(1) for path in (b"/a/b", b"/c", b"/a/b")]
    out: list[bytes] = []
    assert me.tree.apply_frames(me.id, OWNER, b"".join(frames), 0, out) == (len(frames[0]), b"/c")
    assert len(out) == 1
    me.do(prepare(OTHER, wire.check(b"/c", 0)), finish(TXN))
    assert me.send(wire.delete(b"/c")) == Waits(b"/c")
    me.do(finish(OTHER), wire.once(wire.delete(b"/c"), 1, 1))


def test_a_sequential_name_waits_for_a_lock_on_its_absence(me: Caller) -> None:
    """And no prepare takes a lock that a parked write waits for."""
    me.do(prepare(TXN, unchanged(b"/c/n0000000000", ABSENT_ZXID)))
    assert me.send(wire.create(b"/c/n", flags=2)) == Waits(b"/c/n0000000000")
    me.tree.state.group.parking.park(me.id, wire.delete(b"/a").frame(1), b"/a")
    assert me.send(prepare(OTHER, wire.check(b"/a", 0))).error == ErrorCode.CONFLICT


def test_reads_wait_only_for_what_may_change(me: Caller) -> None:
    """The children of a locked parent, counts above a lock, and a session's ephemerals too."""
    me.do(wire.create(b"/a/b/e", flags=1))
    me.do(prepare(TXN, wire.delete(b"/a/b/e"), unchanged(b"/c")))
    for opcode, path, waits in [
        *[(OpCode.GET_DATA, b"/a/b/e", True), (OpCode.GET_DATA, b"/a", False)],
        *[(OpCode.GET_CHILDREN, b"/a/b", True), (OpCode.LIST, b"/a/b", True)],
        *[(OpCode.COUNT, b"/a", True), (OpCode.GET_ALL_CHILDREN_NUMBER, b"/", True)],
        *[(OpCode.EXISTS, b"/c", False), (OpCode.COUNT, b"/c", False)],
        *[(OpCode.GET_EPHEMERALS, b"/", True), (OpCode.EXPORT, b"/a/b", False)],
    ]:
        assert me.must_wait(wire.get(opcode, path)) == waits, (opcode, path)
    both = [wire.get(OpCode.GET_DATA, path) for path in (b"/c", b"/a/b")]
    assert me.must_wait(wire.multi(both, OpCode.MULTI_READ))


@pytest.mark.parametrize("part", [wire.check(b"/c/e", 0), wire.set_data(b"/c", b"")])
def test_neither_sessions_nor_reaping_remove_a_pinned_znode(me: Caller, part) -> None:
    """Whether it is locked itself, or its parent."""
    holder = Caller(me.tree)
    holder.do(wire.create(b"/c/e", flags=1))
    me.do(prepare(TXN, part))
    before = me.tree.digest()
    assert isinstance(holder.send(CLOSE), Waits)
    assert me.tree.digest() == before
    me.tree.expire_session(holder.id)
    assert b"/c/e" in me.tree.znodes
    me.tree.state.group.parking.drop(holder.id)
    me.do(finish(TXN))
    holder.do(CLOSE)
    me.do(wire.create(b"/c/e", flags=5, ttl_ms=1), prepare(TXN, part))
    assert not me.tree.reap(b"/c/e", 2**40)
    me.do(finish(TXN))
    assert me.tree.reap(b"/c/e", 2**40)


def test_a_supervisor_finishes_with_the_rights_of_the_prepare(space: Namespace, me: Caller) -> None:
    """Its session has ended, and the quota is used up; nobody else may finish it."""
    ann = Caller(me.tree, ANN)
    ann.do(wire.set_acl(b"/a/b", ONLY_ANN), wire.create(b"/zookeeper/quota/a"))
    ann.do(wire.create(b"/zookeeper/quota/a/zookeeper_limits", b"countHardLimit=3"))
    part = wire.create(b"/a/b/x", acl=wire.encode_acl((31, "auth", "")))
    assert code_of(me.send(prepare(TXN, wire.create(b"/a/b/x")))) == ErrorCode.NO_AUTH
    ann.do(prepare(TXN, part), CLOSE)
    me.do(wire.create(b"/a/last"))
    assert me.send(finish(TXN, commit=False)).error == ErrorCode.NO_AUTH
    assert me.send(prepare(TXN, wire.delete(b"/c"))).error == ErrorCode.CONFLICT
    space.supervisors[1].do(finish(TXN))
    assert me.tree.acl_of(b"/a/b/x").wire == ONLY_ANN
    assert me.send(wire.create(b"/a/more")).error == ErrorCode.QUOTA_EXCEEDED


def test_objects_come_and_go_only_where_nothing_is_locked(me: Caller) -> None:
    """A command ends ``unchanged``; at a locked parent, first calls wait and repairs pass by."""
    tree = me.tree
    activate(tree)
    first = me.do(call(b"/o", "grow", 1)).zxid
    second = me.do(call(b"/o", "grow", 1)).zxid
    assert code_of(me.send(wire.multi([unchanged(b"/o", first)]))) == ErrorCode.BAD_VERSION
    me.do(wire.multi([unchanged(b"/o", second)]), call(b"/o", "until", 2_000))
    me.do(prepare(TXN, wire.delete(b"/c")))
    before, zxid = records(tree), tree.zxid
    assert me.send(call(b"/c/new", "grow", 1)) == Waits(b"/c")
    assert tree.zxid == zxid
    tree.audit(audits.Audit(audits.FREEZE, 0, (b"/o",)), 0)
    removal = audits.Audit(audits.SETTLE, tree.zxid, (b"/o",), bytes(28))
    tree.audit(removal, 0)
    assert records(tree) == before
    me.do(finish(TXN))
    tree.audit(removal, 0)
    assert b"/o" not in tree.znodes


def test_a_multi_that_waits_has_replaced_no_object(me: Caller) -> None:
    """Else the next write would end the object's freeze, but not on a restored replica."""
    activate(me.tree)
    me.do(call(b"/o", "grow", 1), prepare(TXN, wire.check(b"/c", 0)))
    me.tree.audit(audits.Audit(audits.FREEZE, 0, (b"/o",)), 0)
    assert me.send(wire.multi([wire.delete(b"/o"), wire.delete(b"/c")])) == Waits(b"/c")
    me.do(wire.set_data(b"/a", b""))
    assert b"/o" in me.tree.state.frozen


def test_calls_go_to_the_owner_of_their_path(space: Namespace, me: Caller) -> None:
    """Neither a stub nor a missing foreign path is taken for an object, or becomes one."""
    activate(me.tree)
    space.reshard(b"/c", 2)
    for path in (b"/c", b"/c/o"):
        assert me.send(call(path, "grow", 1)).error == ErrorCode.MOVED
        assert me.ask(wire.Part(OpCode.ASK, call(path, "grow", 1).body)).error == ErrorCode.MOVED


def test_a_repair_brings_back_no_object_below_a_stub(space: Namespace, me: Caller) -> None:
    """The object was missing here, so its parent could be handed over."""
    tree = me.tree
    activate(tree)
    me.do(call(b"/c/o", "grow", 1))
    copy = audits.copy_of(tree.state, b"/c/o")
    me.do(wire.delete(b"/c/o"))
    space.reshard(b"/c", 2)
    tree.audit(audits.Audit(audits.FREEZE, 0, (b"/c/o",)), 0)
    tree.audit(audits.Audit(audits.SETTLE, tree.zxid, (b"/c/o",), copy), 0)
    assert (b"/c/o" in tree.znodes, tree.state.frozen) == (False, {})


def test_parts_that_could_fail_later_are_refused(me: Caller) -> None:
    """In a decide too, so that it does not matter which group is the home."""
    activate(me.tree)
    me.do(call(b"/o", "until", 2_000))
    (parked,) = me.tree.state.children_of(b"/o")
    for part in [
        *[wire.create(b"/e", flags=1), wire.create(b"/e", flags=3), wire.create(b"/zookeeper/x")],
        *[wire.set_data(b"/o", b""), wire.delete(b"/o"), wire.delete(parked), unchanged(parked)],
        *[unchanged(b"/o"), wire.check(b"/o", -1)],
    ]:
        for request in (prepare(TXN, part), decide(TransactionId(1, me.id, 1), [2], part)):
            assert me.send(request).error == ErrorCode.ACROSS_SHARDS


def test_the_first_outcome_stands(space: Namespace, me: Caller) -> None:
    """A commit is kept until it is forgotten, and an abort until its session ends."""
    supervisor, group = space.supervisors[1], me.tree.state.group
    late, done, write = space.new_id(1), space.new_id(1), wire.set_data(b"/c", b"x")
    assert me.send(outcome(late)).error == ErrorCode.NO_AUTH
    assert supervisor.do(outcome(late)).body == b"\0"
    supervisor.do(forget(late))
    assert me.send(decide(late, [2], write)).error == ErrorCode.CONFLICT
    assert code_of(me.send(decide(done, [2], wire.check(b"/c", 9)))) == ErrorCode.BAD_VERSION
    assert not group.ledger.committed
    once = wire.once(decide(done, [2], write), 1, 1)
    assert me.do(once) == me.do(once)
    assert me.send(decide(done, [2], write)).error == ErrorCode.BAD_ARGUMENTS
    assert Caller(me.tree).send(forget(done)).error == ErrorCode.NO_AUTH
    me.do(CLOSE)
    assert [supervisor.do(outcome(txn)).body for txn in (late, done)] == [b"\0", b"\1"]
    assert not group.ledger.aborted
    supervisor.do(forget(done))
    assert not group.ledger.committed


def test_ids_and_groups_that_cannot_be_are_refused(space: Namespace, me: Caller) -> None:
    """No supervisor could settle them."""
    mine, before = space.new_id(1), me.tree.digest()
    requests = [prepare(TransactionId(home, 7, 1)) for home in (-1, 0, 1)]
    requests += [decide(mine, others) for others in ([0], [1], [2, 2])]
    for early in (prepare(TransactionId(3, 7, 1)), decide(mine, [3])):  # it may be joining
        assert me.send(early).error == ErrorCode.CONFLICT
    requests.append(decide(mine._replace(home=2), [2]))
    assert {me.send(request).error for request in requests} == {ErrorCode.BAD_ARGUMENTS}
    assert me.send(decide(mine._replace(session=me.id + 1), [2])).error == ErrorCode.CONFLICT
    assert space.supervisors[1].send(outcome(TXN)).error == ErrorCode.BAD_ARGUMENTS
    for opcode, body in (prepare(TXN, wire.delete(b"/c")), decide(mine, [2]), finish(TXN)):
        errors = {me.send(wire.Part(opcode, body[:end])).error for end in range(len(body))}
        assert errors == {ErrorCode.MARSHALLING_ERROR}
    assert me.tree.digest() == before


def test_the_ledger_is_bounded(space: Namespace, me: Caller, monkeypatch) -> None:
    """A full one conflicts, and an abort whose number has been dropped still stands."""
    for name, limit in [("PREPARED_MAX", 1), ("PREPARED_BYTES_MAX", 10)]:
        with monkeypatch.context() as patch:
            patch.setattr(ledger, name, limit)
            me.do(prepare(TXN, wire.check(b"/a", 0)))
            assert me.send(prepare(OTHER)).error == ErrorCode.CONFLICT
            me.do(finish(TXN), prepare(OTHER), finish(OTHER))
    aborted = [space.new_id(1) for _ in range(2 * ledger.ABORTED_MAX)]
    space.supervisors[1].do(*map(outcome, aborted))
    assert len(me.tree.state.group.ledger.aborted[me.id]) == ledger.ABORTED_MAX
    assert {me.send(decide(txn, [2])).error for txn in aborted} == {ErrorCode.CONFLICT}
    monkeypatch.setattr(commit, "COMMITTED_MAX", 1)
    first, second = space.new_id(1), space.new_id(1)
    me.do(decide(first, [2]))
    assert me.send(decide(second, [2])).error == ErrorCode.CONFLICT
    me.do(decide(second, [2], forget=[first.number]))


def test_pending_lists_the_oldest_first(space: Namespace, me: Caller) -> None:
    """With ages in the log's time."""
    done = space.new_id(1)
    me.do(decide(done, [2]))
    me.tree.begin_batch(1_500, 2)
    me.do(prepare(TXN, wire.delete(b"/a/b")))
    me.tree.begin_batch(1_700, 2)
    pending = read_pending(Reader(me.ask(wire.Part(OpCode.PENDING, b"")).body))
    expected = [OpenTransaction(done, 700, b"\2", 0), OpenTransaction(TXN, 200, b"", 2)]
    assert pending.transactions == expected
