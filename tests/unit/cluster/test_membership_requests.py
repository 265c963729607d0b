"""Requests about the cluster: passed to the leader, answered with a code and a message."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.addresses import Address, parse_address
from quorate.cluster.change_json import parse_change
from quorate.cluster.joining import JoinSettings
from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import (
    ChangeOutcome,
    TransferLeadership,
)
from quorate.consensus.member_change import Change, planned
from quorate.errors import SettingsError
from quorate.replication.controls import NoteIncarnation
from quorate.replication.incarnations import closing_incarnation, era_of, first_incarnation
from support.mutants import catches
from support.scripted_node import OWN, ScriptedNode

ERA_1 = 1 << 40
JOIN = {
    "ask": "join",
    "node_id": 4,
    "address": "d:4",
    "directory_id": "04" * 16,
    "incarnation": 1,
    "cluster_id": "c1",
    "role": "voter",
    "dry_run": False,
}


@pytest.mark.parametrize(
    ("outcome", "code"),
    [
        (ChangeOutcome.ACCEPTED, 202),
        (ChangeOutcome.DONE, 200),
        (ChangeOutcome.REFUSED, 409),
        (ChangeOutcome.GIVEN_UP, 409),
        (ChangeOutcome.UNKNOWN, 504),
    ],
)
def test_outcomes_have_codes(outcome: ChangeOutcome, code: int) -> None:
    """Started, done, no, and "nobody knows" are four different answers."""
    leader = ScriptedNode()
    leader.outcomes = [outcome]
    answer = leader.ask({"ask": "change", "change": {"remove": [2]}})
    assert answer["code"] == code
    assert bool(answer.get("retry")) is (outcome is ChangeOutcome.REFUSED)
    assert leader.changes == [Change(remove=(2,))]


def test_what_cannot_be_asked_now_is_not_asked() -> None:
    """A leader not established, no leader, nonsense: the engine is left alone."""
    leader = ScriptedNode()
    request = {"ask": "change", "change": {"remove": [2]}}
    leader.can_commit = False
    assert leader.ask(request)["code"] == 503
    leader.leader = 0
    assert leader.ask(request)["code"] == 503
    assert leader.ask({"ask": "riddle"})["code"] == 400
    leader.leader, leader.can_commit = 1, True
    nonsense = leader.ask({"ask": "change", "change": {"remove": [9]}})
    assert (nonsense["code"], nonsense["words"]) == (404, "node 9 is not a member")
    assert not nonsense.get("retry")
    assert leader.changes == []


def test_a_request_does_not_wander_for_ever() -> None:
    """Two nodes that each take the other for the leader do not ask each other without end."""
    leader = ScriptedNode()
    leader.leader = 2
    answer = leader.ask({"ask": "status", "hops": 2})
    assert answer["code"] == 503
    assert "is unreachable from here" in answer["words"]


def test_a_leader_that_moved_is_asked_where_it_is_linked() -> None:
    """Its address in the log is out of date until it is asked to change that."""
    node = ScriptedNode()
    node.leader, node.script.peers = 2, {"new:1": lambda _: {"code": 200}}
    assert node.ask({"ask": "status"})["code"] == 503
    node.link(2, Address("new", 1))
    assert node.ask({"ask": "status"})["code"] == 200
    assert [address for address, _ in node.script.asked] == ["b:2", "new:1"]


def test_joining() -> None:
    """A free id is added, a dry run changes nothing, asking again is harmless."""
    leader = ScriptedNode()
    assert leader.ask(JOIN | {"dry_run": True})["code"] == 200
    assert leader.changes == []
    assert leader.ask(JOIN)["code"] == 202
    assert leader.changes[0].add[0][:3] == (4, leader.changes[0].add[0].role, "d:4")
    leader.now = Configuration.of((1, 2, 3, 4), addresses={1: "a:1", 4: "d:4"})
    assert leader.ask(JOIN)["code"] == 200
    assert ScriptedNode(leader.now, met={4: b"\4" * 16}).ask(JOIN)["code"] == 200
    assert len(leader.changes) == 1


@pytest.mark.parametrize("sent", [{}, {"level": 1}, {"level": "2"}])
def test_a_node_of_an_older_release_may_not_join(sent: dict[str, Any]) -> None:
    """It says which feature level it can apply; releases without levels say nothing."""
    leader = ScriptedNode()
    leader.level = 2
    answer = leader.ask(JOIN | sent)
    assert answer["code"] == 409
    assert f"node 4 can apply {int(sent == {'level': 1})} at most" in answer["words"]
    assert leader.changes == []
    assert leader.ask(JOIN | {"level": 2})["code"] == 202


@pytest.mark.parametrize(
    ("known", "changes", "words"),
    [
        ({2: b"2" * 16}, {"node_id": 2}, "quorate cluster remove 2"),
        ({}, {"node_id": 2, "address": "x:9"}, "belongs to the member at b:2"),
        ({}, {"node_id": 1}, "quorate cluster remove 1"),
        ({4: b"4" * 16}, {}, "was used before"),
        ({}, {"address": "b:2"}, "belongs to node 2"),
        ({}, {"address": "127.0.0.1:9"}, "reached from its own machine only, and node 1 is at a:1"),
        ({}, {"cluster_id": "c2"}, "this is cluster c1"),
    ],
)
def test_who_may_not_join(known: dict[int, bytes], changes: dict[str, Any], words: str) -> None:
    """Taken ids and addresses, lost disks, other clusters: refused before anything is changed."""
    leader = ScriptedNode(met=known)
    leader.link(2, Address("b", 2))
    answer = leader.ask(JOIN | changes)
    assert answer["code"] == 409
    assert words in answer["words"]
    assert not answer.get("retry")
    assert leader.changes == []


def test_a_node_at_the_address_of_a_dead_member_replaces_it() -> None:
    """In one change; the address of a founder that has left is free."""
    leader = ScriptedNode(founders={3: Address("c", 3)})
    assert leader.ask(JOIN | {"address": "c:3"})["code"] == 202
    leader.now = Configuration.of((1, 2), addresses={1: "a:1", 2: "b:2"})
    assert leader.ask(JOIN | {"address": "c:3"})["code"] == 202
    assert [(each.add[0].node_id, each.remove) for each in leader.changes] == [(4, (3,)), (4, ())]


def test_the_leader_reserves_a_fresh_id_for_each_directory() -> None:
    """Not one that the log or the leader knows, and none for a node that may not join."""
    leader = ScriptedNode(met={5: b"5" * 16})
    leader.rows = {4: closing_incarnation(0)}
    request = JOIN | {"node_id": "auto", "incarnation": 0}
    assert leader.ask(request | {"address": "a:1"})["code"] == 409
    first, second = (leader.ask(request | {"directory_id": each * 32}) for each in "ab")
    assert (first["node_id"], second["node_id"], leader.changes) == (6, 7, [])
    claim = JOIN | {"node_id": 6, "incarnation": first["first_incarnation"]}
    assert leader.ask(claim | {"incarnation": second["first_incarnation"]})["is_id_used"]
    assert leader.ask(claim)["code"] == 202


@pytest.mark.parametrize("row", [0, 1 << 39], ids=["no quorum", "another directory's"])
def test_an_id_is_not_given_unless_its_reservation_is_applied(row: int) -> None:
    """Else two nodes could leave with the same one."""
    leader = ScriptedNode()
    leader.note = lambda node, _: leader.rows.update({node: row})
    answer = leader.ask(JOIN | {"node_id": "auto", "incarnation": 0})
    assert (answer["code"], "node_id" in answer) == (503, False)


def test_the_log_says_whose_an_id_is_before_the_node_is_added() -> None:
    """Also of one that never sends a batch; a new directory is told where to begin."""
    leader = ScriptedNode(own=OWN._replace(incarnation=ERA_1 + 1))
    leader.rows = {1: ERA_1 + 1, 4: 7}  # node 4 of the cluster that this one was recovered from
    asked = leader.ask(JOIN | {"dry_run": True, "incarnation": 0})
    first = asked["first_incarnation"]
    assert (asked["code"], era_of(first), leader.rows[4]) == (200, 1, 7)
    assert leader.ask(JOIN | {"incarnation": first})["code"] == 202
    assert leader.controls[0] == NoteIncarnation(4, first - 1)
    again = JOIN | {"incarnation": first + 1}  # the change was given up, the node started again
    assert leader.ask(again)["code"] == 202
    other = JOIN | {"incarnation": first_incarnation(1, b"other"), "directory_id": "05" * 16}
    assert "was used before" in leader.ask(other)["words"]


@pytest.mark.parametrize(
    ("row", "words"),
    [
        (closing_incarnation(0), "a member that was removed"),
        (9, "was used before, with another data directory"),
    ],
)
@catches("lets-operators-add-used-ids")
def test_an_id_that_the_log_knows_is_refused_by_a_leader_that_met_nobody(
    row: int, words: str
) -> None:
    """To the node itself, to people and to clients, with what to do."""
    leader = ScriptedNode()
    leader.rows = {4: row}
    for request in (JOIN | {"incarnation": 0, "dry_run": True}, JOIN | {"incarnation": 8}):
        answer = leader.ask(request)
        assert answer["code"] == 409
        assert words in answer["words"]
        assert "choose another --id" in answer["words"]
    by_hand = {"ask": "change", "change": {"add": [{"node_id": 4, "address": "d:4"}]}}
    assert "choose another one" in leader.ask(by_hand)["words"]
    by_client = {"ask": "reconfigure", "joining": "server.4=d:4:3888:participant;2181"}
    assert "choose another one" in leader.ask(by_client)["words"]
    assert leader.changes == []


def test_a_node_that_joins_a_recovered_cluster_learns_the_id_of_its_files() -> None:
    """It must read the snapshots of the members, whose files are older than the cluster."""
    leader = ScriptedNode(files_id="f1")
    answer = leader.ask(JOIN | {"dry_run": True, "incarnation": 0})
    assert (answer["code"], answer["files_id"]) == (200, "f1")


def test_a_leader_that_cannot_write_adds_nobody() -> None:
    """Nobody would know later whose the id is: the node is told to ask again."""
    leader = ScriptedNode()
    leader.note = lambda *_: None
    assert leader.ask(JOIN | {"incarnation": 5})["code"] == 503
    leader.can_commit = False  # what was decided before may not be applied here yet
    assert leader.ask(JOIN)["code"] == 503
    assert leader.changes == []


@pytest.mark.parametrize("leads", [True, False])
def test_the_leader_closes_ids_of_removed_members(leads: bool) -> None:
    """Once the removal is committed and they know; until then nobody may come under them."""
    leader = ScriptedNode()
    leader.rows, leader.leader, leader.membership.is_committed = {3: 1}, 1 if leads else 2, False
    leader.now = Configuration.of((1, 2))
    leader.local.rows.configured(leader.now)
    task = leader.members._write_rows()
    leader.script.run_for(task, 1)
    leader.membership.is_committed = True
    leader.script.run_for(task, 1)
    assert leader.rows == {3: 1}  # it is among those who are still sent the log
    if leads:
        answer = leader.ask(JOIN | {"node_id": 3, "address": "c:3"})
        assert "a member that was removed" in answer["words"]
    leader.peers.pop()
    leader.script.run_for(task, 1)
    assert leader.rows == {3: closing_incarnation(0) if leads else 1}


@pytest.mark.parametrize("is_planned", [True, False])
def test_a_node_that_restarts_before_it_is_added_asks_again(is_planned: bool) -> None:
    """The leader may have rolled the addition back meanwhile."""
    others, added = Configuration.of([2]), Configuration.of([1, 2])
    node = ScriptedNode(planned(others, added) if is_planned else added)
    node.applied_index = node.commit_index = 0
    node.members.start(JoinSettings(("b:2",), "voter", 1), pytest.fail)
    node.script.run_for(node.tasks[0], 1)
    node.now = others
    node.script.run_for(node.tasks[0], 11)
    assert bool(node.script.asked) == is_planned


@pytest.mark.parametrize(
    "changes",
    [
        {"incarnation": "1"},
        {"incarnation": 1 << 53},
        {"node_id": "4"},
        {"node_id": True},
        {"address": "0.0.0.0:1"},
        {"address": None},
        {"address": "d:" + "4" * 5000},
        {"address": "d..example.com:4"},
        {"role": "king"},
        {"directory_id": "04"},
        {"directory_id": None},
    ],
)
def test_malformed_requests_to_join(changes: dict[str, Any]) -> None:
    """Strangers may send anything; it comes out as 400."""
    leader = ScriptedNode()
    assert leader.ask(JOIN | changes)["code"] == 400
    assert leader.changes == []


def test_addresses_from_before_configurations_had_them_travel_with_the_first_change() -> None:
    """New members must find the old ones, and a lone node says where it is."""
    founders = {node: parse_address(f"f{node}:1") for node in (1, 2, 3)}
    leader = ScriptedNode(Configuration.of((1, 2, 3)), founders=founders)
    leader.ask(JOIN)
    assert leader.changes[0].addresses == ((1, "f1:1"), (2, "f2:1"), (3, "f3:1"))
    alone = ScriptedNode(Configuration.of((1,), addresses={1: "127.0.0.1:2281"}))
    alone.ask(JOIN)
    assert alone.changes[0].addresses == ((1, "a:1"),)
    silent = ScriptedNode(alone.now, own=OWN._replace(address=""))
    answer = silent.ask(JOIN)
    assert (answer["code"], silent.changes) == (409, [])
    assert "restart it with --peer-listen" in answer["words"]


def test_leadership_transfer() -> None:
    """Done, already so, to nobody, to a learner, to one that does not answer."""
    leader = ScriptedNode()
    assert leader.ask({"ask": "transfer", "to": 1})["code"] == 200
    assert leader.ask({"ask": "transfer", "to": 9})["code"] == 404
    assert leader.ask({"ask": "transfer", "to": 3})["retry"]
    assert leader.ask({"ask": "transfer", "to": "2"})["code"] == 400
    assert leader.controls == []
    assert leader.ask({"ask": "transfer", "to": 2})["leader"] == 2
    assert leader.controls == [TransferLeadership(2)]
    leader.leader = 1
    leader.now = Configuration.of((1,), (2,))
    assert leader.ask({"ask": "transfer", "to": 2})["code"] == 409


_VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.text(max_size=20)
    | st.sampled_from(["d:4", "b:2"]),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=9), inner, max_size=3)
    ),
    max_leaves=8,
)
_KEYS = st.sampled_from(["hops", "to", "change", "cluster_id", *JOIN])
_CHANGES = st.dictionaries(
    st.sampled_from(["add", "remove", "promote", "demote", "priorities", "addresses"]), _VALUES
)


@pytest.mark.long
@given(
    operation=st.sampled_from(["join", "change", "transfer", "status"]) | _VALUES,
    given=st.dictionaries(_KEYS, _VALUES),
    change=_CHANGES,
)
def test_whatever_strangers_send_is_answered(
    operation: Any, given: dict[str, Any], change: dict[str, Any]
) -> None:
    """An exception here would stop the node: any JSON object gets a code and a message."""
    request = JOIN | {"change": change} | given | {"ask": operation}
    answer = ScriptedNode().ask(request)
    assert answer["code"] in (200, 202, 400, 404, 409, 503)
    assert isinstance(answer["words"], str)


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (None, "a change is an object"),
        ({"add": 4}, "'add' is not a list"),
        ({"add": [{"node_id": 4}]}, "'add': '' is not HOST:PORT"),
        ({"add": [{"node_id": 4, "address": "a:1", "colour": 1}]}, "a member has"),
        ({"promote": [0]}, "'promote': 0 is not a node id"),
        ({"demote": [True]}, "'demote': True is not a node id"),
        ({"priorities": {"x": 1}}, "'priorities': 'x' is not a node id"),
        ({"priorities": {"1": -1}}, "'priorities': -1 is not an integer from 0 to 65535"),
        ({"addresses": ["a:1"]}, "'addresses' is not a table"),
    ],
)
def test_half_understood_changes_are_refused(change: Any, words: str) -> None:
    """The key is named, and nothing is guessed."""
    with pytest.raises(SettingsError, match=words):
        parse_change(change)


def test_changes_are_read() -> None:
    """Everything that a change can do, at once."""
    found = parse_change(
        {
            "add": [{"node_id": 4, "address": "d:4", "role": "witness", "priority": 0}],
            "remove": [1],
            "promote": [5],
            "demote": [2],
            "priorities": {"3": 10},
            "addresses": {"3": "c:9"},
        }
    )
    assert found.describe() == (
        "add witness 4, remove 1, promote 5, demote 2, set priority of 3 to 10, set address of 3"
    )
