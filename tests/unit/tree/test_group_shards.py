"""Which group answers for a path, and how hand-overs change that."""

from types import SimpleNamespace

import pytest

from quorate.errors import CorruptData
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.extensions import COUNTER_MODE, RECIPE_MODE
from quorate.protocol.groups import SPREAD, STAT_CURSOR, read_page
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import ErrorCode, EventType, OpCode, decode_stat, encode_event
from quorate.tree.groups import hand_over as hand_overs
from quorate.tree.groups import listings
from quorate.tree.store.table import Packing
from quorate.tree.tree import Tree
from quorate.tree.watching.watches import ClientWatches, Kind
from support.group_trees import (
    ZOOKEEPER,
    Caller,
    Namespace,
    code_of,
    decide,
    finish,
    page,
    prepare,
    records,
    reshard,
    unchanged,
)

ANN = ("digest", "ann:hash")
ONLY_ANN = wire.encode_acl((31, *ANN))
READS = (OpCode.GET_DATA, OpCode.EXISTS, OpCode.GET_ACL, OpCode.GET_CHILDREN, OpCode.GET_CHILDREN2)


@pytest.fixture
def space() -> Namespace:
    """Of three groups, the second owns /a/top, and all share the children of /s."""
    space = Namespace(*[Tree(ClientWatches(), packing=Packing(8, 4, 4, 2)) for _ in range(3)])
    space.create(b"/a", b"/a/top", b"/s", data=b"secret")
    space.reshard(b"/a/top", 2)
    space.reshard(b"/s", SPREAD)
    return space


def quota_on(caller: Caller, path: bytes) -> int:
    for end in [at for at in range(1, len(path) + 1) if (path + b"/")[at] == ord("/")]:
        caller.send(wire.create(b"/zookeeper/quota" + path[:end]))
    return caller.send(wire.create(b"/zookeeper/quota%b/zookeeper_limits" % path)).error


def listed(caller: Caller, path: bytes, cursor: bytes = b""):
    reader = Reader(caller.ask(page(path, cursor)).body)
    return read_page(reader), decode_stat(reader.data, reader.at)


def test_only_the_first_group_may_have_data() -> None:
    """A tree becomes a group once, and a single cluster knows none of their requests."""
    tree = Tree()
    caller = Caller(tree)
    caller.do(wire.create(b"/a"))
    assert caller.send(reshard(b"/a", 2)).error == ErrorCode.UNIMPLEMENTED
    assert caller.ask(page(b"/a")).error == ErrorCode.UNIMPLEMENTED
    assert caller.send(wire.once(reshard(b"/a", 2), 1, 1)).error == ErrorCode.UNIMPLEMENTED
    assert tree.sessions[caller.id].results is None
    before = tree.digest()
    assert [tree.found_group(number, 2, b"n") for number in (0, 3, 2)] == [False] * 3
    assert tree.digest() == before
    assert [tree.found_group(1, 2, b"n") for _ in range(2)] == [True, False]
    assert tree.digest() != before


@pytest.mark.parametrize(
    ("group", "path"),
    [
        *[(1, b"/a/top"), (1, b"/a/top/x"), (1, b"/a/top/x/y")],
        *[(2, b"/a"), (2, b"/a/x"), (2, b"/x"), (2, b"/s"), (3, b"/a"), (3, b"/a/top")],
    ],
)
def test_every_request_for_a_foreign_path_is_refused(space: Namespace, group, path) -> None:
    """With MOVED for quorate's client and NO_AUTH for others; stubs and ancestors stay empty."""
    tree = space.trees[group]
    writes = [wire.create(path), wire.delete(path), wire.set_data(path, b"x")]
    parts = [*writes, wire.check(path, 7), unchanged(path, 7)]
    writes += [wire.set_acl(path, wire.OPEN_ACL_WIRE), wire.create(path + b"/n", flags=2)]
    writes.append(wire.create(path, flags=COUNTER_MODE, ttl_ms=5))
    if path == b"/s":
        del writes[-2]
    writes += [wire.multi([wire.create(b"/zookeeper/own"), part]) for part in parts]
    reads = [wire.get(opcode, path) for opcode in (*READS, OpCode.GET_ALL_CHILDREN_NUMBER)]
    reads.append(wire.multi([wire.get(OpCode.GET_DATA, path)], OpCode.MULTI_READ))
    before = records(tree)
    for caller, code in [
        (space.clients[group], ErrorCode.MOVED),
        (Caller(tree, password=ZOOKEEPER), ErrorCode.NO_AUTH),
    ]:
        assert {caller.send(part).error for part in writes} == {code}
        assert {caller.ask(part).error for part in reads} == {code}
    assert records(tree) == before
    assert tree.needs_data_event(path, 0) == EventType.DATA_CHANGED
    assert tree.needs_exists_event(path) == EventType.DATA_CHANGED
    assert tree.needs_children_event(path, 2**40) == EventType.CHILDREN_CHANGED


def test_no_group_gives_a_partial_answer(space: Namespace) -> None:
    """The owner of a spread path has its data, but neither its children nor their number."""
    root = space.clients[1]
    assert root.get(b"/s").data() == b"secret"
    assert root.get(b"/a", OpCode.GET_CHILDREN).names() == [b"top"]
    assert root.get(b"/s", OpCode.GET_CHILDREN2).error == ErrorCode.MOVED
    assert root.get(b"/a", OpCode.GET_ALL_CHILDREN_NUMBER).error == ErrorCode.MOVED
    assert space.clients[2].get(b"/a/top", OpCode.GET_ALL_CHILDREN_NUMBER).error == 0
    assert space.clients[2].get(b"/a/top/x").error == ErrorCode.NO_NODE
    group = space.trees[1].state.group
    for path, is_recursive, sees_all in [
        (b"/a", False, True),
        (b"/a", True, False),
        (b"/s", False, False),
        (b"/a/top", False, False),
        (b"/x", True, True),
    ]:
        assert group.sees_all(path, is_recursive=is_recursive) == sees_all


def test_what_would_span_shards_is_refused(space: Namespace) -> None:
    """Deleting a top, a sequential name under a spread path, and a quota in either order."""
    root = space.clients[1]
    assert space.clients[2].send(wire.delete(b"/a/top")).error == ErrorCode.ACROSS_SHARDS
    assert root.send(wire.delete(b"/s")).error == ErrorCode.ACROSS_SHARDS
    assert root.send(wire.delete(b"/a")).error == ErrorCode.NOT_EMPTY
    assert root.send(wire.create(b"/s/n", flags=2)).error == ErrorCode.ACROSS_SHARDS
    other = Caller(space.trees[1], password=ZOOKEEPER)
    assert other.send(wire.delete(b"/s")).error == ErrorCode.BAD_ARGUMENTS
    assert root.do(wire.create(b"/a/top", flags=2)).path() == b"/a/top0000000001"
    assert {quota_on(root, path) for path in (b"/a", b"/s", b"/a/top")} == {ErrorCode.ACROSS_SHARDS}
    assert quota_on(space.clients[2], b"/a/top") == 0
    space.create(b"/q", b"/q/x", b"/r")
    assert quota_on(root, b"/q") == quota_on(root, b"/r/missing") == 0
    assert {root.send(reshard(path, 2)).error for path in (b"/q/x", b"/r")} == {
        ErrorCode.ACROSS_SHARDS
    }


def test_the_acl_of_a_spread_path_holds_in_every_group(space: Namespace) -> None:
    """It changes only by a part in each group, which an abort undoes."""
    change, txn = wire.set_acl(b"/s", ONLY_ANN, 0), space.new_id(1)
    assert space.clients[1].send(change).error == ErrorCode.MOVED
    assert space.clients[1].send(wire.multi([change])).error == ErrorCode.MARSHALLING_ERROR
    space.clients[3].do(prepare(txn, change), finish(txn, commit=False))
    space.clients[2].do(prepare(txn, change), finish(txn))
    assert space.clients[1].send(decide(txn, [2], change)).error == ErrorCode.CONFLICT
    space.clients[1].do(decide(txn, [2, 3], change))
    errors = [space.clients[n].send(wire.create(space.child_in(b"/s", n))).error for n in (1, 2, 3)]
    assert errors == [ErrorCode.NO_AUTH, ErrorCode.NO_AUTH, 0]
    assert space.clients[2].ask(page(b"/s")).error == ErrorCode.NO_AUTH
    plain = prepare(space.new_id(1), wire.set_acl(b"/a/top", ONLY_ANN))
    assert space.clients[2].send(plain).error == ErrorCode.ACROSS_SHARDS


def test_a_top_keeps_all_it_has_and_fences_rise(space: Namespace) -> None:
    """Its parent does not change, and no empty ancestor stays behind when it returns."""
    ann = space.clients[1] = Caller(space.trees[1], ANN)
    space.clients[3] = Caller(space.trees[3], ANN)
    ann.do(wire.create(b"/a/b"), wire.create(b"/a/b/lock", b"x", RECIPE_MODE, ONLY_ANN))
    for _ in range(20):
        ann.do(wire.delete(ann.do(wire.create(b"/a/b/lock/n", flags=2)).path()))
    fence, before, third = ann.tree.zxid, records(ann.tree), set(space.trees[3].znodes)
    stat = ann.get(b"/a/b/lock", OpCode.EXISTS).stat()
    space.reshard(b"/a/b/lock", 3)
    there = space.clients[3]
    moved = there.get(b"/a/b/lock", OpCode.EXISTS).stat()
    assert moved == stat
    assert Caller(there.tree).get(b"/a/b/lock").error == ErrorCode.NO_AUTH
    assert there.tree.reapable(2**40) == ann.tree.reapable(2**40) == []
    created = there.do(wire.create(b"/a/b/lock/n", flags=2))
    assert (created.path(), created.zxid > fence) == (b"/a/b/lock/n0000000020", True)
    there.do(wire.delete(created.path()))
    space.reshard(b"/a/b/lock", 1)
    assert set(there.tree.znodes) == third
    assert records(ann.tree)[b"/a/b"] == before[b"/a/b"]
    assert ann.get(b"/a/b/lock").data() == b"x"
    ann.do(wire.delete(b"/a/b/lock"))


def test_a_request_to_reshard_is_checked_and_bounded(space: Namespace, monkeypatch) -> None:
    """One that is fulfilled already records nothing."""
    root, group = space.clients[1], space.trees[1].state.group
    root.do(wire.create(b"/e", flags=1), wire.create(b"/t", flags=5, ttl_ms=9))
    root.do(wire.create(b"/ann", acl=ONLY_ANN), wire.create(b"/x"), wire.create(b"/y"))
    for path, target, code in [
        *[(path, 2, ErrorCode.BAD_ARGUMENTS) for path in (b"/", b"/zookeeper", b"x", b"/x" * 17)],
        *[(path, 2, ErrorCode.ACROSS_SHARDS) for path in (b"/e", b"/t")],
        *[(b"/x", 4, ErrorCode.BAD_ARGUMENTS), (b"/x", -1, ErrorCode.BAD_ARGUMENTS)],
        (b"/ann", 2, ErrorCode.NO_AUTH),
        *[(b"/none", 2, ErrorCode.NO_NODE), (b"/a/top", 3, ErrorCode.MOVED)],
        *[(b"/s", SPREAD, 0), (b"/a", 1, 0)],
    ]:
        assert root.send(reshard(path, target)).error == code, path
    assert not group.reshards
    monkeypatch.setattr(hand_overs, "RESHARDS_MAX", 1)
    root.do(reshard(b"/x", 2))
    assert root.send(reshard(b"/y", 2)).error == ErrorCode.CONFLICT
    assert group.pending(0).reshards == {b"/x": 2}
    assert root.send(reshard(b"/x", 3)).error == ErrorCode.CONFLICT
    monkeypatch.setattr(hand_overs, "SHARDS_MAX", 2)
    assert root.send(reshard(b"/y", 2)).error == ErrorCode.QUOTA_EXCEEDED
    assert "at most" in space.mover(1).move(b"/x")
    assert not group.reshards


def test_watches_that_would_miss_events_are_fired(space: Namespace) -> None:
    """The persistent watches of a client that routes see nothing of a hand-over."""

    class Watcher(SimpleNamespace):
        __hash__, __eq__ = object.__hash__, object.__eq__

    def watch(group: int, password: bytes | None, kind: Kind, path: bytes) -> list[bytes]:
        tree, told = space.trees[group], []
        caller = Caller(tree, password=password) if password else space.clients[group]
        watcher = Watcher(session=tree.sessions[caller.id], notify=told.append)
        watcher.refuse_watch = lambda: closed.append(path)
        tree.watches.arm(kind, path, watcher)
        return told

    closed: list[bytes] = []
    space.create(b"/b", b"/b/x")
    silent = [watch(group, None, Kind.RECURSIVE, b"/") for group in (1, 2)]
    silent += [watch(group, None, Kind.PERSISTENT, b"/b/x") for group in (1, 2)]
    silent += [watch(1, ZOOKEEPER, Kind.CHILDREN, b"/b"), watch(1, ZOOKEEPER, Kind.DATA, b"/b/xy")]
    told = [watch(1, ZOOKEEPER, Kind.DATA, b"/b/x"), watch(1, ZOOKEEPER, Kind.RECURSIVE, b"/b")]
    children = watch(1, ZOOKEEPER, Kind.CHILDREN, b"/b/x")
    missing = watch(1, None, Kind.DATA, b"/b/x/y")
    space.reshard(b"/b/x", 2)
    zxid = space.trees[1].zxid
    assert told == [[encode_event(EventType.DATA_CHANGED, b"/b/x", zxid)]] * 2
    assert children == [encode_event(EventType.CHILDREN_CHANGED, b"/b/x", zxid)]
    assert missing == [encode_event(EventType.DATA_CHANGED, b"/b/x/y", zxid)]
    assert closed == [b"/b"]
    space.reshard(b"/b/x", 1)
    assert not any(silent)


def test_lists_and_counts_of_all_groups_have_each_znode_once(space: Namespace) -> None:
    """Also a child that is placed outside its range, and one above a placed path."""
    children = [b"/s/c%d" % number for number in range(30)]
    placed, above = space.child_in(b"/s", 1), space.child_in(b"/s", 2)
    space.create(*children, above + b"/deep")
    space.reshard(placed, 3)
    space.reshard(above + b"/deep", 3)
    pages = [listed(client, b"/s") for client in space.clients.values()]
    found = [b"/s/" + name for each, _ in pages for name in set(each.names)]
    assert sorted(found) == sorted(children)
    assert sorted(b"".join(each.ranges for each, _ in pages)) == list(range(256))
    for client, (each, stat) in zip(space.clients.values(), pages, strict=True):
        assert stat.num_children == len(set(each.names))
        assert listed(client, b"/s", STAT_CURSOR) == (each._replace(names=[]), stat)
    for path, total in [(b"/s", 31), (b"/a", 1), (above, 1), (b"/", 37)]:
        assert sum(client.count(path) for client in space.clients.values()) == total
    assert space.clients[1].get(b"/none", OpCode.COUNT).error == ErrorCode.NO_NODE
    assert space.clients[2].ask(page(b"/a")).error == ErrorCode.MOVED


def test_a_listing_in_pages_misses_no_child_that_stays(space: Namespace, monkeypatch) -> None:
    """Siblings come and go, undone deletes reorder them, and a dropped cursor starts again."""
    monkeypatch.setattr(listings, "PAGE_BYTES", 40)
    monkeypatch.setattr(listings, "LISTINGS_MAX", 2)
    client, names = space.clients[2], [b"%04d" % number for number in range(60)]
    space.create(*[b"/a/top/" + name for name in names])
    staying, leaving = names[::3], [name for name in names if name not in names[::3]]
    first = each = listed(client, b"/a/top")[0]
    seen = list(first.names)
    while each.cursor:
        client.do(*[wire.delete(b"/a/top/" + leaving.pop(at)) for at in (0, 5, -1)])
        client.do(wire.create(b"/a/top/new", flags=2))
        undone = [wire.delete(b"/a/top/" + name) for name in staying[len(seen) % 2 :: 2]]
        assert code_of(client.send(wire.multi([*undone, wire.check(b"/a/top", 9)])))
        each = listed(client, b"/a/top", each.cursor)[0]
        assert len(each.names) <= 5
        seen += each.names
    assert set(staying) <= set(seen) <= set(names)
    assert len(seen) == len(set(seen))
    starts = [listed(client, b"/a/top")[0] for _ in range(3)]
    assert listed(client, b"/a/top", starts[2].cursor)[0].names != starts[2].names
    assert listed(client, b"/a/top", starts[0].cursor)[0].names == starts[0].names


def test_a_snapshot_without_a_piece_of_the_group_is_corrupt(space: Namespace) -> None:
    """A large ledger takes several blocks."""
    space.clients[2].do(prepare(space.new_id(1), wire.set_data(b"/a/top", bytes(200_000))))
    chunks, copy = list(space.trees[2].snapshot()), Tree()
    copy.restore(chunks)
    assert copy.digest() == space.trees[2].digest()
    with pytest.raises(CorruptData):
        copy.restore(chunks[:2] + chunks[3:])


def test_an_empty_ancestor_gives_no_count_of_what_may_not_be_read(space: Namespace) -> None:
    """Its own ACL is in another group, so those of the tops below it decide."""
    assert space.clients[2].count(b"/a") == 1
    space.clients[2].do(wire.set_acl(b"/a/top", ONLY_ANN))
    assert space.clients[2].get(b"/a", OpCode.COUNT).error == ErrorCode.NO_AUTH


def test_a_request_for_the_owner_cancels_another(space: Namespace) -> None:
    """So a move to a group that is down can be given up."""
    space.create(b"/x")
    space.clients[1].do(reshard(b"/x", 2), reshard(b"/x", 1))
    assert not space.trees[1].state.group.reshards
