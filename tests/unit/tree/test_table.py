"""The forms of znodes show nowhere: a tree with pages behaves as one that is a plain dict."""

import random
import sys
from itertools import pairwise
from zlib import crc32

import pytest

from quorate.errors import CorruptData
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import OpCode
from quorate.service.monitoring import counters
from quorate.tree.access import acl
from quorate.tree.sessions.sessions import Owner
from quorate.tree.state import check_state
from quorate.tree.store import digest, path_index, snapshot
from quorate.tree.store.page import PagedChildren
from quorate.tree.store.pages import KeptSlots, Pages
from quorate.tree.store.path_index import PathIndex
from quorate.tree.store.table import PAGED_BYTES_MAX, Packing
from quorate.tree.store.znode import Znode, encode_record
from quorate.tree.tree import Tree
from support.mutants import catches

OWNER = Owner(1, 1, 1)
NEVER = Packing(paged_from=10**9, unpacked_max=10**9)
OFTEN = Packing(paged_from=0, page_slots=4, unpacked_max=3, hot_zxids=3)
TWINS = [b"/a/plumless", b"/a/buckeroo"]
"""They have the same CRC-32."""
ACLS = [wire.encode_acl((bits, "world", "anyone")) for bits in (31, 31, 31, 23, 29, 30)]
ACLS += [wire.encode_acl((31, "world", "anyone"), (1, "sasl", "x" * n)) for n in (1, 300, 600)]


def new_tree(packing):
    tree = Tree(packing=packing)
    tree.open_session(bytes(16), 1, OWNER, ())
    return tree


def apply(tree, *parts):
    """The replies to one batch of the newest session."""
    out = []
    frames = b"".join(part.frame(1) for part in parts)
    tree.apply_frames(max(tree.sessions), OWNER, frames, 1_000 + tree.zxid, out)
    tree.fold_changes()
    return out


def read(tree, opcode, path):
    out = []
    tree.read(tree.sessions[max(tree.sessions)], wire.get(opcode, path).frame(1), None, out)
    return out


def loaded(chunks):
    """What a snapshot holds: each record with the children in their order, and the digest."""
    tree = Tree(packing=NEVER)
    tree.restore(chunks)
    znodes = tree.znodes.items()
    return {p: (encode_record(p, z), list(z.children or ())) for p, z in znodes}, tree.digest()


HEADER = bytearray(100).__alloc__() - 100
"""What Python counts beside the room for a bytearray's contents."""


def check_pages(tree):
    """Pages are never empty, neighbours never both sparse, and buffers tight."""
    table = tree.state.znodes
    for znode in table.loose.values():
        if isinstance(znode, Znode) and isinstance(znode.children, PagedChildren):
            pages = znode.children.pages
            assert min(page.count for page in pages) > 0
            assert all(2 * max(a.count, b.count) > table.pages.slots for a, b in pairwise(pages))
            assert all(p._buffer.__alloc__() - HEADER <= 1.3 * len(p._buffer) + 15 for p in pages)


def draw_write(draw, deletes):
    parent = draw.choice([b"", b"/a", b"/a", b"/a", b"/b", b"/a/%d" % draw.randrange(3)])
    path = b"%b/%d" % (parent, draw.randrange(40 if parent == b"/a" else 9))
    path = draw.choice([path] * 12 + [parent or b"/", draw.choice(TWINS)])
    sizes = [8] * 6 + [0, draw.randrange(200), PAGED_BYTES_MAX]
    data = draw.randbytes(draw.choice(sizes)) if draw.random() < 0.95 else None
    if draw.random() < deletes:
        return wire.delete(path)
    return draw.choice(
        [
            *[wire.create(path, data, acl=draw.choice(ACLS if parent else ACLS[-3:]))] * 3,
            *[wire.set_data(path, data)] * 4,
            wire.set_data(path, data, draw.randrange(3)),
            wire.create(path, data, draw.choice([0, 1])),
        ]
    )


def draw_request(draw, deletes):
    kind = draw.random()
    if kind < 0.15:
        return wire.multi([draw_write(draw, deletes) for _ in range(draw.randrange(2, 5))])
    if kind < 0.18:
        return wire.set_acl(b"/a/%d" % draw.randrange(40), draw.choice(ACLS))
    if kind > 0.95:
        path = b"/a/%d" % draw.randrange(40)
        more = [draw_write(draw, deletes) for _ in range(draw.randrange(4))]
        return wire.multi([wire.delete(path), wire.create(path), *more])
    if kind < 0.2:
        return wire.create(b"/zookeeper/quota/a/zookeeper_stats")
    return draw_write(draw, deletes)


def compare_with_a_dict(seed, steps):
    """Both trees get the same requests, and the paged one is now and then saved or replaced."""
    draw = random.Random(seed)
    plain, paged = new_tree(NEVER), new_tree(OFTEN._replace(page_slots=draw.choice([2, 4, 7])))
    if seed % 2:
        for tree in (plain, paged):
            apply(tree, wire.create(b"/zookeeper/quota/a"))
    running, chunks, expected, saved = None, [], [], 0
    for step in range(steps):
        deletes = 0.8 if step % 300 > 220 else 0.1
        parts = [draw_request(draw, deletes) for _ in range(draw.randrange(1, 5))]
        assert apply(paged, *parts) == apply(plain, *parts)
        path = draw.choice([b"/", b"/a", *TWINS, *[b"/a/%d" % draw.randrange(40)] * 3])
        opcode = draw.choice([OpCode.GET_DATA, OpCode.EXISTS, OpCode.GET_CHILDREN2, OpCode.GET_ACL])
        assert read(paged, opcode, path) == read(plain, opcode, path)
        if draw.random() < 0.02:
            for tree in (plain, paged):
                tree.expire_session(max(tree.sessions))
                tree.open_session(bytes(16), 1, OWNER, ())
        if draw.random() < 0.2:
            paged.catch_up()
        if draw.random() < 0.05:
            assert paged.digest() == plain.digest()
            check_state(paged.state)
            check_pages(paged)
        if running is None:
            if draw.random() < 0.2:
                running, chunks, expected = paged.snapshot(), [], list(plain.snapshot())
        elif (chunk := next(running, None)) is not None:
            chunks.append(chunk)
        else:
            assert loaded(chunks) == loaded(expected)
            running, saved = None, saved + 1
            if draw.random() < 0.5:
                paged.restore(list(paged.snapshot()))
    assert saved
    assert not plain.state.znodes.pages.count
    assert paged.digest() == plain.digest()


@pytest.fixture
def small_slices(monkeypatch):
    monkeypatch.setattr(snapshot, "CHUNK_SIZE", 400)
    monkeypatch.setattr(digest, "SLICE_ZNODES", 3)
    monkeypatch.setattr(acl, "INTERNED_MAX", 3)
    monkeypatch.setattr(path_index, "BUCKET_ENTRIES_MAX", 9)


@pytest.mark.long
@pytest.mark.usefixtures("small_slices")
@pytest.mark.parametrize("seed", range(20))
def test_a_paged_tree_equals_a_plain_one(seed):
    """Replies, digests and snapshots agree while pages are made, merged, saved and loaded."""
    compare_with_a_dict(seed, 900)


def keeps_no_slots(patches):
    patches.put(KeptSlots, "keep", lambda *_: None)


def keeps_no_children(patches):
    patches.put(snapshot.Capture, "keep_children", lambda *_: None)


def leaves_loaded_pages_unhashed(patches):
    patches.put(Pages, "_hash", lambda *_: None)


@catches(keeps_no_slots, keeps_no_children, leaves_loaded_pages_unhashed)
def test_a_snapshot_of_pages_is_exact_and_gives_the_digest():
    """Later writes and creates stay out of it."""
    tree, copy = filled(12), Tree(packing=OFTEN)
    expected, before = list(tree.snapshot()), tree.digest()
    running = tree.snapshot()
    apply(tree, *[wire.set_data(b"/%d" % number, b"later") for number in range(12)])
    apply(tree, wire.create(b"/new"))
    assert list(running) == expected
    copy.restore(expected)
    assert copy.digest() == before


def test_a_snapshot_keeps_no_object_for_each_overwritten_znode():
    """The allocator would keep their arenas long after it."""
    tree = filled(3_000, Packing(paged_from=0, unpacked_max=0))
    running = tree.snapshot()
    apply(tree, *[wire.set_data(b"/%d" % number, bytes(128)) for number in range(3_000)])
    before = sys.getallocatedblocks()
    running.close()
    del running
    assert 0 < before - sys.getallocatedblocks() < 1_000


def filled(count, packing=OFTEN):
    tree = new_tree(packing)
    apply(tree, *[wire.create(b"/%d" % number, bytes(128)) for number in range(count)])
    return tree


def test_a_znode_that_is_in_a_snapshot_twice_is_noticed_in_a_page(monkeypatch):
    """The first of the two is no longer in the dict by then."""
    monkeypatch.setattr(snapshot, "CHUNK_SIZE", 1)
    *blocks, end = filled(12).snapshot()
    twice = next(block for block in blocks if b"/1" + bytes(128) in block)
    with pytest.raises(CorruptData, match="twice"):
        Tree(packing=OFTEN).restore([*blocks, twice, end])


@pytest.mark.parametrize("count", range(12, 16))
def test_a_multi_that_replaces_a_znode_and_fails_leaves_the_digest_right(count):
    """The new znode may fill a page before the old one, which a read has unpacked, is put back."""
    tree, copy = filled(count), Tree()
    read(tree, OpCode.GET_DATA, b"/7")
    apply(tree, wire.multi([wire.delete(b"/7"), wire.create(b"/7"), wire.delete(b"/none")]))
    copy.restore(list(tree.snapshot()))
    assert tree.digest() == copy.digest()


def test_the_estimate_of_the_data_counts_the_znodes_in_pages(monkeypatch):
    """Parents, which are outside pages and often empty, do not stand for them."""
    monkeypatch.setattr(counters, "SAMPLED_ZNODES", 4)
    assert counters._estimate_data_bytes(filled(400)) == pytest.approx(400 * 132, rel=0.05)


def test_the_dict_stays_small_however_the_tree_is_used():
    """Writes, repeated writes and reads of every znode leave only the latest ones unpacked."""
    tree = filled(1_000, Packing(paged_from=0, unpacked_max=20, hot_zxids=5))
    for number in range(1_000):
        path = b"/%d" % number
        read(tree, OpCode.GET_DATA, path)
        apply(tree, *[wire.set_data(path, b"x")] * (number % 3))
        assert len(tree.state.znodes.loose) <= 4 + 32 + 20 + 1


def test_a_deleted_znode_is_not_remembered_for_packing():
    """Each hold of a lock has a new path."""
    tree = filled(3, NEVER)
    apply(tree, wire.set_data(b"/1", b"x"))
    assert b"/1" in tree.state.znodes._unpacked
    apply(tree, wire.delete(b"/1"))
    assert b"/1" not in tree.state.znodes._unpacked


def test_znodes_in_frequent_use_become_objects_and_others_do_not():
    """One write leaves a znode in its page; a second one soon after, or a cached read, does not."""
    tree = filled(40)
    loose = tree.state.znodes.loose
    apply(tree, *[wire.set_data(b"/%d" % number, b"x") for number in range(10)])
    assert b"/9" not in loose
    apply(tree, wire.set_data(b"/9", b"y"))
    read(tree, OpCode.GET_DATA, b"/20")
    assert {b"/9", b"/20"} <= set(loose)


def test_pages_and_index_shrink_with_the_tree():
    """After nine tenths are deleted at random, what is left is in few pages and buckets."""
    tree = filled(3_000, Packing(paged_from=0))
    gone = random.Random(1).sample(range(3_000), 2_700)
    apply(tree, *[wire.delete(b"/%d" % number) for number in gone])
    check_pages(tree)
    assert len(tree.znodes[b"/"].children.pages) <= 300 // 16
    assert len(tree.state.znodes.pages._index._buckets) <= 300 // 32 + 1


def test_chosen_paths_make_no_long_bucket(monkeypatch):
    """Paths for one bucket, or with one checksum, are found like all others."""
    monkeypatch.setattr(path_index, "BUCKET_ENTRIES_MAX", 8)
    assert crc32(TWINS[0]) == crc32(TWINS[1])
    chosen = [path for n in range(20_000) if not crc32(path := b"/%d" % n) % 64]
    index, numbers = PathIndex(load=4), {}
    for number, path in enumerate([*TWINS, *chosen, *[b"/x%d" % n for n in range(3_000)]]):
        index.add(path, number)
        numbers[path] = number
    while numbers:
        if len(numbers) % 100 < 3:
            assert {path: index.get(path) for path in numbers} == numbers
            assert max(map(len, index._buckets)) <= 8 * 8
        index.remove(numbers.popitem()[0])
