"""A znode with an ACL is packed like an open one, and is protected in each of its forms."""

import tracemalloc

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.service.limits.growth import growth_of
from quorate.tree import reads, reply_cache, writes
from quorate.tree.access import acl
from quorate.tree.store.table import Packing
from quorate.tree.tree import Tree
from support.mutants import catches

ANN, BOB = ("digest", "ann:" + "a" * 28), ("digest", "bob:" + "b" * 28)
MINE = wire.encode_acl((31, "auth", ""))
PAGED = Packing(paged_from=0, unpacked_max=0, hot_zxids=0)
LOOSE = PAGED._replace(paged_from=10**9)


def writes_without_the_acl(patches):
    patches.put(writes, "require", lambda *_: None)


def reads_without_the_acl(patches):
    patches.put(reads, "acl_of", lambda *_: acl.OPEN_ACL)


def fill(client, count, acl_of=lambda _: MINE):
    client.send(*[wire.create(b"/%d" % n, bytes(128), acl=acl_of(n)) for n in range(count)])


@pytest.mark.parametrize("is_restored", [False, True])
@pytest.mark.parametrize("packing", [LOOSE, PAGED])
@catches(writes_without_the_acl, reads_without_the_acl)
def test_a_packed_znode_obeys_its_acl(client_class, watches, monkeypatch, packing, is_restored):
    """Each request that needs no object refuses a stranger, and events carry the ACL."""
    monkeypatch.setattr(reply_cache, "ENTRIES_MAX", 0)  # or a read would unpack it
    tree = Tree(watches, packing=packing)
    ann, bob = client_class(tree, (ANN,)), client_class(tree, (BOB,))
    fill(ann, 40)
    if is_restored:
        tree.restore(list(tree.snapshot()))
    watches.recursive[b"/"], watches.hears_all = None, True
    assert not ann.error(wire.set_data(b"/7", b"new"))
    for opcode in (OpCode.GET_DATA, OpCode.EXISTS, OpCode.GET_ACL, OpCode.GET_CHILDREN):
        assert bob.read(opcode, b"/7").error == ErrorCode.NO_AUTH
    for part in (wire.set_data(b"/7", b"", 9), wire.delete(b"/7/child")):
        assert bob.error(part) == ErrorCode.NO_AUTH
    bob.write(wire.multi([wire.check(b"/7", -1), wire.create(b"/checked")]))
    assert b"/checked" not in tree.znodes
    assert ann.data(b"/7") == b"new"
    assert isinstance(tree.state.znodes[b"/7"], bytes)
    assert (b"/7" in tree.state.znodes.loose) == (packing is LOOSE)
    seen = [tree.acl_of(b"/7"), tree.znodes[b"/7"].acl]
    ann.write(wire.delete(b"/7"))
    assert [each.entries for each in seen + watches.acls[:2]] == [((31, *ANN),)] * 4


def test_equal_requests_of_two_users_get_their_own_acls(tree, new_client):
    """The latest ACL is remembered, but ``auth`` stands for whoever sends it."""
    for user in (ANN, BOB):
        path = new_client(user).create(b"/", flags=2, acl=MINE)
        assert tree.acl_of(path).entries == ((31, *user),)
    assert new_client().error(wire.create(b"/a", acl=MINE)) == ErrorCode.INVALID_ACL


def test_pages_count_and_save_an_acl_as_objects_do(client_class, monkeypatch):
    """Earlier releases keep such znodes as objects, and must agree."""

    def outcome():
        tree = Tree(packing=PAGED)
        ann = client_class(tree, (ANN,))
        fill(ann, 70)
        ann.send(wire.set_data(b"/7", b"new"), wire.delete(b"/8"))
        growth = growth_of(tree.state, ann.session, wire.set_acl(b"/9", MINE).frame(1))
        return tree.digest(), tree.state.size_bytes, growth.added_bytes, list(tree.snapshot())

    paged = outcome()
    monkeypatch.setattr(writes, "PACKED_ACL_BYTES_MAX", 0)
    assert outcome() == paged


@pytest.mark.long
def test_a_shared_acl_takes_little_memory_and_unused_ones_none(client_class, monkeypatch):
    """Only a bounded cache is left of the ACLs of deleted znodes."""
    monkeypatch.setattr(acl, "INTERNED_MAX", 8)

    def full_and_emptied(acl_of):
        ann = client_class(Tree(packing=PAGED), (ANN,))
        tracemalloc.start()
        try:
            fill(ann, 500, acl_of)
            full = tracemalloc.get_traced_memory()[0]
            ann.send(*[wire.delete(b"/%d" % number) for number in range(500)])
            return full, tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()

    full, emptied = full_and_emptied(lambda _: acl.OPEN_ACL.wire)
    assert full_and_emptied(lambda _: MINE)[0] < 1.15 * full
    own = full_and_emptied(lambda number: wire.encode_acl((31, "sasl", f"{number:200}")))
    assert own[1] < emptied + 30_000
