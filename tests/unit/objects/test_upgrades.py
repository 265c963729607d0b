"""Versions of a class: when the leader switches, and what a switch does."""

from __future__ import annotations

import pytest

import quorate
from quorate.client.core import requests
from quorate.errors import ClassMissing, RemoteProtocolError
from quorate.objects.classes import register
from quorate.objects.host import Host
from quorate.service.batch import Wake, encode_run, read_runs
from quorate.service.object_upkeep import FRESH_MS, OFFERS, ObjectUpkeep
from quorate.tree.tree import Tree
from support.object_replicas import DATE_MS, Replicas, switch_to
from support.shop import Stock, StockV2

UPGRADE = switch_to(StockV2, 1)


@quorate.version(2)
class StockV9(StockV2):
    """Other code under the same version."""


@quorate.version(3)
class StockV3(StockV2):
    """Has dropped its earlier versions."""


def tree_with(*classes: type) -> Tree:
    return Tree(host=Host(map(register, classes)))


def offers(cls: type, *retired: str) -> bytes:
    return ObjectUpkeep(2, tree_with(cls), retired).take_notice(0)


def test_one_switch_converts_every_object_and_wakes_parked_calls() -> None:
    """Until then the old version runs; a repeated or stale switch does nothing."""
    replicas = Replicas(StockV2)
    replicas.call("put", "gift", 0)
    replicas.call("put", "apple", 7, path="/p")
    parked = replicas.call("take", "gift")
    replicas.both(lambda tree: tree.switch(UPGRADE, 2, DATE_MS))
    with pytest.raises(quorate.CallFailed, match="runs Stock version 1, which has only"):
        replicas.call("total_before")
    for _ in range(2):
        replicas.both(lambda tree: tree.switch(UPGRADE, 1, DATE_MS))
        assert [replicas.call(name, path="/p") for name in ("total_before", "total")] == [7, 8]
    assert replicas.outcome(parked, "take") == 0


def test_one_failed_conversion_leaves_all_objects_alone() -> None:
    """The leader does not propose it and names the object."""
    replicas = Replicas(StockV2)
    replicas.call("put", "apple")
    replicas.call("put", "poison", path="/p")
    before = replicas.tree.digest()
    replicas.both(lambda tree: tree.switch(UPGRADE, 1, DATE_MS))
    assert (replicas.tree.digest(), replicas.call("total")) == (before, 1)
    upkeep = ObjectUpkeep(1, replicas.tree, ())
    assert upkeep.proposals([1], 1, 0) == []
    assert "/p cannot be converted: ValueError('poisoned')" in upkeep.status()[0]["waiting"]
    replicas.send(requests.delete(b"/p", "/p", None))
    assert upkeep.proposals([1], 1, 9_000) == [UPGRADE]


@pytest.mark.parametrize(
    ("classes", "words"),
    [
        ((), "Add the class to --objects"),
        ((Stock,), "cannot be downgraded"),
        ((StockV9,), "different code under that version"),
        ((StockV3,), "no longer has"),
    ],
)
def test_a_node_without_the_code_stops(classes: tuple[type, ...], words: str) -> None:
    """Whether it meets the version in the log or in a snapshot."""
    upgraded, lacking = tree_with(StockV2), tree_with(*classes)
    upgraded.switch(switch_to(StockV2), 1, DATE_MS)
    with pytest.raises(ClassMissing, match=words):
        lacking.switch(switch_to(StockV2), 1, DATE_MS)
    lacking.restore(upgraded.snapshot())
    with pytest.raises(ClassMissing, match=words):
        lacking.bind_classes()


def test_the_leader_waits_for_a_fresh_offer_of_the_same_code_from_every_member() -> None:
    """And proposes the switch once."""
    upkeep = ObjectUpkeep(1, Replicas(StockV2).tree, ())
    for cls in (Stock, StockV9):
        upkeep.receive(2, offers(cls), 0)
        assert upkeep.proposals([1, 2], 1, 0) == []
        assert upkeep.status()[0]["waiting"].startswith("version 2 waits for node 2")
    upkeep.receive(2, offers(StockV2), 0)
    upkeep.forget(2)
    assert upkeep.proposals([1, 2], 1, 0) == []
    upkeep.receive(2, offers(StockV2), 0)
    assert upkeep.proposals([1, 2], 1, FRESH_MS + 1) == []
    upkeep.receive(2, offers(StockV2), 9_000)
    assert upkeep.proposals([1, 2], 0, 9_000) == []
    assert upkeep.proposals([1, 2], 1, 9_000) == [UPGRADE]
    assert upkeep.proposals([1, 2], 1, 9_600) == []
    with pytest.raises(RemoteProtocolError):
        upkeep.receive(2, OFFERS + b"x", 0)


@pytest.mark.parametrize("cls", [Stock, StockV2])
def test_a_new_class_starts_at_the_newest_version_that_all_have(cls: type) -> None:
    """No conversion is needed for that."""
    upkeep = ObjectUpkeep(1, tree_with(StockV2), ())
    upkeep.receive(2, offers(cls), 0)
    assert upkeep.proposals([1, 2], 1, 0) == [switch_to(cls)]


def test_a_class_without_objects_can_be_retired() -> None:
    """Afterwards a node does not need its code."""
    replicas = Replicas(Stock)
    replicas.call("put", "apple")
    upkeep = ObjectUpkeep(1, replicas.tree, ("Stock",))
    assert upkeep.proposals([1], 1, 0) == []
    assert "/o still exists" in upkeep.status()[0]["waiting"]
    replicas.send(requests.delete(b"/o", "/o", None))
    upkeep.receive(2, offers(Stock, "Stock"), 9_000)
    (run,) = upkeep.proposals([1, 2], 1, 9_000)
    replicas.both(lambda tree: tree.switch(run, 1, DATE_MS))
    assert upkeep.proposals([1], 1, 20_000) == []
    bare = Tree()
    bare.restore(replicas.tree.snapshot())
    bare.bind_classes()


def test_the_runs_survive_the_log() -> None:
    """They are read back as they were written."""
    runs = [UPGRADE, Wake(b"/o")]
    assert list(read_runs(b"".join(map(encode_run, runs)))) == runs
