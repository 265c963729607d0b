"""Copies of an object that differ are found, and repaired or frozen."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

import quorate
from quorate.client.core import requests
from quorate.client.core.recipes import calls
from quorate.errors import ClassMissing, RemoteProtocolError
from quorate.objects import codec, wire
from quorate.service.objects.auditor import VOTES, Vote, winner
from quorate.tree.objects import audits
from quorate.tree.objects.audits import FREEZE, NO_HASH, SETTLE, Audit
from support.audit_mutants import mutant
from support.mutants import catches
from support.object_members import RUNNING, Members
from support.object_replicas import DATE_MS, Later, Parked

LIBRARY = {"offset": 0}


@dataclass
class Moody:
    total: int = 0

    @quorate.command
    def add(self, amounts: list[int]) -> int:
        """Each node takes its own amount; it refuses 0, and waits for a negative one."""
        amount = amounts[RUNNING["node"] - 1]
        if not amount:
            raise quorate.Refused
        if self.total + amount < 0:
            raise quorate.NotYet
        self.total += amount + LIBRARY["offset"]
        return self.total

    @quorate.query
    def get(self) -> int:
        return self.total


def totals(members: Members, path: bytes = b"/o") -> list[int]:
    return [tree.host.instances[path].live_object().total for tree in members.trees]


def test_equal_copies_are_sealed_once_and_left_alone() -> None:
    """An idle cluster logs nothing more."""
    members = Members(Moody)
    members.call("add", [1, 1, 1])
    members.wait()
    assert [run.step for run in members.runs] == [audits.MARK, audits.SEAL]
    assert not any(tree.host.unsealed for tree in members.trees)


@pytest.mark.parametrize("odd", [1, 2, 3])
@pytest.mark.parametrize("amount", [7, 0, -9], ids=["other value", "refused", "parked"])
@pytest.mark.parametrize("is_first", [False, True])
def test_the_odd_one_takes_the_copy_of_the_majority(odd: int, amount: int, is_first: bool) -> None:
    """Also if it leads, and if the call has created the object on the others only."""
    members = Members(Moody)
    members.tree = members.trees[odd % 3]
    if not is_first:
        members.call("add", [1, 1, 1])
    total = members.call("add", [amount if node == odd else 5 for node in members.ids], serial=99)
    assert len({tree.zxid for tree in members.trees}) == 1
    members.wait()
    assert (totals(members), members.repaired()) == ([total] * 3, [odd])
    assert members.agree()
    assert members.call("add", [1, 1, 1]) == total + 1


@catches(mutant("settles-with-a-stale-copy"))
def test_a_parked_call_survives_a_repair_and_a_withdrawn_one_does_not_return() -> None:
    """A copy from before the withdrawal is not taken."""
    members = Members(Moody)
    kept, gone = (members.call("add", [amount] * 3) for amount in (-5, -6))
    members.call("add", [1, 1, 2])
    members.both(lambda tree: tree.audit(Audit(FREEZE, 0, (b"/o",)), DATE_MS))
    state = members.tree.state
    stale = Audit(SETTLE, state.frozen[b"/o"].zxid, (b"/o",), audits.copy_of(state, b"/o"))
    members.send(calls.command(b"/o", "/o", b"", wire.WITHDRAW, gone.token))
    members.both(lambda tree: tree.audit(stale, DATE_MS))
    assert isinstance(members.call("add", [1, 1, 1]), Later)
    members.wait()
    assert members.call("add", [20] * 3) == 21
    assert (members.outcome(kept, "add"), totals(members)) == (16, [16] * 3)
    assert members.agree()


@catches(mutant("keeps-objects-in-the-digest"), mutant("stays-frozen-after-a-set"))
def test_without_a_majority_only_that_object_is_frozen_until_it_is_set() -> None:
    """Digests stay equal, so no node stops."""
    members = Members(Moody)
    members.call("add", [1, 2, 3], serial=1)
    members.wait(500)
    assert isinstance(members.call("get"), Later)
    members.wait(4_000)
    for call in (("add", [1, 1, 1]), ("get",)):
        with pytest.raises(quorate.CallFailed, match="frozen"):
            members.call(*call)
    assert members.call("add", [4, 4, 4], path="/other") == 4
    assert len({tree.digest() for tree in members.trees}) == 1
    assert totals(members) == [1, 2, 3]
    members.send(requests.set_data(b"/o", "/o", codec.encode({"total": 2}), None))
    members.wait()
    assert not members.tree.state.frozen
    assert (members.call("add", [1, 1, 1]), members.agree()) == (3, True)


@pytest.mark.parametrize("amount", [0, -9], ids=["set with a version", "delete"])
def test_a_write_that_only_some_copies_allow_takes_a_zxid_on_all(amount: int) -> None:
    """Sessions and fences stay equal."""
    members = Members(Moody)
    members.call("add", [1, 1, 1])
    members.call("add", [1, 1, amount])
    data = codec.encode({"total": 2})
    write = (
        requests.delete(b"/o", "/o", None) if amount else requests.set_data(b"/o", "/o", data, 2)
    )
    members.send(write, serial=99)
    members.wait()
    assert members.agree()


def test_a_stranger_cannot_put_off_a_repair_and_a_deleted_call_stays_deleted() -> None:
    """Only those with rights renew a freeze; others must withdraw their calls after it."""
    members = Members(Moody)
    stranger, parked = members.session, members.call("add", [-5] * 3)
    members.session = owner = members.open(("digest", "ann:x"))
    members.send(requests.set_acl(b"/o", "/o", quorate.CREATOR_ACL, None))
    members.both(lambda tree: tree.audit(Audit(FREEZE, 0, (b"/o",)), DATE_MS))
    frozen, members.session = members.tree.state.frozen[b"/o"], stranger
    with pytest.raises(quorate.Overloaded):
        members.send(calls.command(b"/o", "/o", b"", wire.WITHDRAW, parked.token))
    assert members.tree.state.frozen[b"/o"] == frozen
    stale = Audit(SETTLE, frozen.zxid, (b"/o",), audits.copy_of(members.tree.state, b"/o"))
    members.session = owner
    members.send(requests.delete(parked.path.encode(), parked.path, None))
    members.both(lambda tree: tree.audit(stale, DATE_MS))
    assert members.get().stat.num_children == 0


def test_a_node_in_doubt_stores_answers_of_the_same_size() -> None:
    """Else it would take a command that the others refuse for their stored answers."""
    members = Members(Moody)
    members.call("add", [1, 1, 1])
    members.trees[2].host.doubts[b"/o"] = members.tree.zxid
    members.call("add", [1, 1, 1], serial=99)
    assert len({tree.sessions[members.session].results.size_bytes for tree in members.trees}) == 1


def test_two_that_differ_wait_for_the_third() -> None:
    """Neither is believed."""
    members = Members(Moody)
    members.silent = {3}
    members.call("add", [1, 2, 2])
    members.wait(4_000)
    assert (list(members.tree.state.frozen), totals(members)) == ([b"/o"], [1, 2, 2])
    members.silent = set()
    members.wait()
    assert (members.call("get"), members.agree()) == (2, True)


@pytest.mark.parametrize("restarted", [[2], [1], [1, 2]])
def test_a_replay_that_differs_is_outvoted_even_by_one_node(
    restarted: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The seal in the log says who is right; until the repair the node gives no answer."""
    members = Members(Moody)
    members.call("add", [1, 1, 1])
    members.wait()
    with monkeypatch.context() as other_library:
        other_library.setitem(LIBRARY, "offset", 100)
        for node in restarted:
            members.replay(node)
    members.tree = members.trees[restarted[0] - 1]
    assert isinstance(members.call("get"), Later)
    with pytest.raises(quorate.OutcomeUnknown):
        members.call("add", [1, 1, 1])
    members.wait()
    assert (totals(members), members.repaired()) == ([2] * 3, restarted)


@catches(
    *map(mutant, ("settles-from-the-odd-node", "seals-any-hash", "ignores-a-seal")),
    *map(mutant, ("never-rests", "refuses-a-call-without-a-zxid")),
)
def test_a_follower_has_a_call_audited_that_the_leader_has_put_off() -> None:
    """The method rests on the leader alone, which therefore knows of no change."""
    members = Members(Moody)
    members.call("add", [1, 1, 1])
    members.wait()
    members.tree.state.throttle.charge(b"Moody.add", 1_000_000, members.time_ms)
    assert isinstance(members.call("add", [1, 1, 1]), Later)
    members.wait(3_000)
    assert (totals(members), members.repaired()) == ([2] * 3, [1])
    assert not any(tree.host.unsealed for tree in members.trees)


@catches(mutant("lets-a-doubted-copy-vote"), mutant("thaws-at-a-restore"))
def test_a_vote_does_not_outlive_the_copy_that_a_snapshot_replaces() -> None:
    """Node 1 has voted for the right copy when it gets the wrong one of node 3."""
    members = Members(Moody)
    members.silent = {2}
    members.call("add", [1, 1, 7])
    members.wait(2_000)
    members.tree.restore(list(members.trees[2].snapshot()))
    members.tree.bind_classes()
    members.tree.host.doubts[b"/o"] = 1
    members.silent = set()
    members.wait()
    assert totals(members) == [1] * 3


def test_a_single_node_notices_that_its_replay_differs(monkeypatch: pytest.MonkeyPatch) -> None:
    """The doubt is part of its snapshots."""
    members = Members(Moody, size=1)
    members.call("add", [1])
    members.wait()
    monkeypatch.setitem(LIBRARY, "offset", 100)
    members.replay(1)
    members.tree.restore(list(members.tree.snapshot()))
    members.tree.bind_classes()
    members.wait(4_000)
    with pytest.raises(quorate.CallFailed, match="frozen"):
        members.call("get")


def test_under_another_python_only_sealed_calls_are_trusted() -> None:
    """With an unsealed one the node stops, and goes on under the earlier Python."""
    members = Members(Moody, size=1)
    members.call("add", [1])
    members.wait()
    members.replay(1, "Python 3.11")
    assert (members.call("get"), members.call("add", [1])) == (1, 2)
    members.replay(1, "Python 3.11")
    with pytest.raises(ClassMissing, match=r"/o first ran under Python 3\.11"):
        members.wait()
    members.replay(1)
    members.wait()
    assert members.call("get") == 2


def test_under_another_python_the_peers_vouch_for_unsealed_calls() -> None:
    """A parked call is kept."""
    members = Members(Moody)
    assert isinstance(members.call("add", [-1] * 3), Parked)
    members.replay(2, "Python 3.11")
    members.wait()
    assert not members.trees[1].host.doubts
    assert (members.call("add", [3] * 3), totals(members)) == (3, [2] * 3)


@pytest.mark.parametrize(
    ("states", "expected"),
    [("aab", 1), ("baa", 2), ("abc", 0), ("a..", 0), ("?a.", 2), ("ab?", 0), ("???", 0)],
)
def test_who_wins_a_vote(states: str, expected: int) -> None:
    """A letter is a state, ``?`` a doubt, and ``.`` a silent node."""
    hashes = {n: NO_HASH if s == "?" else s.encode() for n, s in enumerate(states, 1) if s != "."}
    assert winner({node: Vote(each, each) for node, each in hashes.items()}, [1, 2, 3]) == expected


def test_a_malformed_vote_is_refused() -> None:
    """The link is closed."""
    with pytest.raises(RemoteProtocolError):
        Members(Moody).auditors[1].receive(2, VOTES + b"x")
