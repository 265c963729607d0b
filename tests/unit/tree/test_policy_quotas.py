"""The quotas of the access policy: what is counted, what is refused, and that replicas agree."""

import random

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.access import UNLIMITED, Allowance, Policy
from quorate.protocol.groups import TransactionId
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree.limits import policy_quotas
from quorate.tree.limits.policy_quotas import PolicyQuota, PolicyQuotas
from quorate.tree.state import check_state
from quorate.tree.store.table import Packing
from quorate.tree.tree import Tree
from support.group_trees import Namespace, finish, prepare
from support.mutants import catches

FULL = ErrorCode.QUOTA_EXCEEDED
LONG_ACL = wire.encode_acl((31, "world", "anyone"), (1, "digest", "x" * 300 + ":y"))


def limit(tree, quotas):
    tree.state.set_policy(Policy(tree.state.gate.policy.version + 1, False, {}, [], quotas))


def restored(tree, **options):
    copy = Tree(**options)
    copy.restore(tree.snapshot())
    check_state(copy.state)
    return copy


def test_names_and_acls_count_as_they_do_for_data_max(client):
    """The limit holds to the byte, and only in its subtree."""
    before = client.tree.state.size_bytes
    limit(client.tree, {b"/a": Allowance(2_000, UNLIMITED)})
    client.create(b"/a")
    assert client.error(wire.create(b"/a/" + b"n" * 500)) == FULL
    assert client.error(wire.create(b"/a/x", acl=LONG_ACL)) == FULL
    client.create(b"/a/x")
    assert client.error(wire.set_data(b"/a/x", bytes(709))) == FULL
    assert client.error(wire.set_data(b"/a/x", bytes(708))) == 0
    assert client.error(wire.set_data(b"/a", b"x")) == FULL
    assert client.tree.state.usage() == {b"/a": (client.tree.state.size_bytes - before, 2)}
    client.create(b"/ab", bytes(5_000))


def test_the_reserve_is_bounded_and_caches_get_half(client, monkeypatch):
    """So real locks find room after them."""
    monkeypatch.setattr(policy_quotas, "RESERVE_ZNODES_MIN", 4)
    limit(client.tree, {b"/a": Allowance(UNLIMITED, 2)})
    client.create(b"/a")
    client.create(b"/a/__caches__")
    for path in (b"/a/__caches__/read-", b"/a/lock-"):
        assert [client.error(wire.create(path, flags=3)) for _ in range(3)] == [0, 0, FULL]


def test_a_multi_is_judged_as_a_whole(client):
    """It may add before it frees, but not more."""
    client.create(b"/a")
    client.create(b"/a/x", b"1")
    limit(client.tree, {b"/a": Allowance(0, 0)})
    for data, fits in ((b"12", False), (b"1", True)):
        client.write(wire.multi([wire.create(b"/a/y", data), wire.delete(b"/a/x")]))
        assert list(client.tree.state.children_of(b"/a")) == [b"/a/y" if fits else b"/a/x"]


def test_a_new_policy_walks_only_the_new_subtrees(client, monkeypatch):
    """Another limit keeps the count."""
    walked = []
    monkeypatch.setattr(PolicyQuota, "measure", lambda quota, _: walked.append(quota.path))
    limit(client.tree, {b"/a": Allowance(1, 1)})
    limit(client.tree, {b"/a": Allowance(2, 2), b"/b": Allowance(1, 1)})
    assert walked == [b"/a", b"/b"]


@pytest.mark.parametrize("seed", range(6))
def test_random_writes_keep_the_limits_and_a_snapshot_has_the_same_usage(client, monkeypatch, seed):
    """With nested quotas, packed znodes, and one of ZooKeeper's on the same subtree."""
    monkeypatch.setattr(policy_quotas, "reserve_of", lambda *_: 0)
    rng, packing = (
        random.Random(seed),
        Packing(page_slots=2, paged_from=0, unpacked_max=1, hot_zxids=0),
    )
    client = type(client)(Tree(packing=packing))
    quotas = {b"/a": Allowance(6_000, 6), b"/a/b": Allowance(3_000, 3), b"/ab": Allowance(5_000, 5)}
    limit(client.tree, quotas)
    if seed % 2:
        client.create(b"/zookeeper/quota/ab")
        client.create(b"/zookeeper/quota/ab/zookeeper_limits", b"byteHardLimit=1200")

    def write(kinds):
        path = b"".join(rng.choices([b"/a", b"/b", b"/ab"], k=rng.randint(1, 3)))
        data = rng.choice([None, b"", bytes(rng.randrange(900))])
        acl = rng.choice([LONG_ACL, *[wire.encode_acl((31, "world", "anyone"))] * 3])
        create = wire.create(path, data, acl=acl, flags=rng.choice([0, 0, 0, 1]))
        writes = [create, wire.set_data(path, data), wire.delete(path), wire.set_acl(path, acl)]
        return rng.choice(writes[:kinds])

    for step in range(500):
        client.write(write(4) if step % 3 else wire.multi([write(3), write(3)]))
        check_state(client.tree.state)
        usage = client.tree.state.usage()
        for path, quota in quotas.items():
            assert usage[path].size_bytes <= quota.size_bytes
            assert usage[path].znodes <= quota.znodes
        if step % 25 == 0:
            assert restored(client.tree, packing=packing).state.usage() == usage


def _keeps_no_room(patches):
    patches.put(PolicyQuotas, "_charge_holds", lambda *_: None)


@pytest.mark.parametrize("is_commit", [True, False])
@catches(_keeps_no_room)
def test_a_prepared_transaction_keeps_its_room(is_commit):
    """Also after a snapshot; and it commits although the limit has been lowered."""
    space, txn = Namespace(Tree(), Tree()), TransactionId(2, 7, 1)
    space.create(b"/a", b"/a/b")
    tree, caller = space.trees[1], space.clients[1]
    limit(tree, {b"/a": Allowance(UNLIMITED, 3)})
    caller.send(prepare(txn, wire.create(b"/a/b/c")))
    assert caller.send(wire.create(b"/a/d")).error == FULL
    assert restored(tree).state.usage() == tree.state.usage()
    limit(tree, {b"/a": Allowance(0, 0)})
    caller.send(finish(txn, commit=is_commit))
    assert tree.state.usage()[b"/a"].znodes == 2 + is_commit
