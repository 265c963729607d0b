"""Members that moved are found through their peers, and the log learns their addresses."""

from unittest.mock import Mock

import pytest

from quorate.cluster.address_updates import update_addresses
from quorate.cluster.addresses import WORKED_MS_MIN, Address, fingerprint
from quorate.cluster.link_table import LinkTable
from quorate.cluster.member_search import search_members
from quorate.consensus.member_change import Change
from support.scripted_node import ScriptedNode
from support.tasks import PEER

SECONDS = WORKED_MS_MIN / 1000


def linked_elsewhere():
    """Node 1, linked to node 2 at another address than the logged one; and its task."""
    node = ScriptedNode()
    hello = PEER._replace(began_with=fingerprint("b:2"))
    node.link(2, Address("new", 2), hello=hello, established_seconds=0, is_established=True)
    return node, update_addresses(node.local, node.members.requests.answer)


def test_a_member_that_moved_is_logged_after_a_while():
    """It is an ordinary change of addresses, and an event names both."""
    node, task = linked_elsewhere()
    node.script.run_for(task, SECONDS / 2)
    assert node.changes == []
    node.script.run_for(task, SECONDS)
    assert node.changes == [Change(addresses=((2, "new:2"),))]
    ((_, fields),) = node.script.events
    assert (str(fields["logged"]), fields["address"]) == ("b:2", "new:2")


def test_a_member_that_answers_at_both_addresses_stays_in_the_log_as_it_is():
    """A name is not replaced by what it stands for, and it is asked only once."""
    node, task = linked_elsewhere()
    node.script.peers["b:2"] = lambda _: {"code": 200}
    node.script.run_for(task, 60)
    assert (node.changes, len(node.script.asked)) == ([], 1)


@pytest.mark.parametrize("state", [{"in_progress": "add voter 4"}, {"is_committed": False}])
def test_no_address_is_logged_during_another_change(state):
    """The member is not even asked."""
    node, task = linked_elsewhere()
    vars(node.membership).update(state)
    node.script.run_for(task, 60)
    assert (node.changes, node.script.asked) == ([], [])


def test_a_follower_waits_longer_than_the_leader():
    """The leader may see the move, too."""
    node, task = linked_elsewhere()
    node.leader = 3
    node.script.run_for(task, SECONDS + 1)
    assert node.script.asked == []
    node.script.run_for(task, 5)
    assert [address for address, _ in node.script.asked] == ["b:2", "c:3"]


def test_linked_peers_are_asked_where_missing_members_are():
    """A peer that refuses the question does no harm."""
    node, other = ScriptedNode(), ScriptedNode()
    node.dial_non_members, node.learn_addresses, node.members_missing = Mock(), Mock(), lambda: [3]
    node.link(4, Address("d", 4))
    node.link(2, Address("b", 2))
    other.link(3, Address("new", 3))
    node.script.peers["d:4"] = lambda _: {"code": 400, "words": "an unknown request"}
    node.script.peers["b:2"] = lambda request: other.script.run(other.members.answer_peer(request))
    node.script.run_for(search_members(node.local), 1)
    assert [call.args for call in node.learn_addresses.mock_calls] == [({}, 4), ({3: "new:3"}, 2)]


@pytest.mark.parametrize(("has_leader", "dialled"), [(True, [2]), (False, [2, 3])])
def test_a_node_without_a_leader_also_dials_the_others_in_its_settings(has_leader, dialled):
    """Its damaged log may lack a member that only its settings can find."""
    listed = {2: Address("b", 2), 3: Address("c", 3)}
    table = LinkTable(lambda _: Mock(book=Mock(addresses=())), Mock(own=PEER), listed, {})
    table.set_members({2: listed[2]})
    table.dial_non_members(is_member=True, has_leader=has_leader)
    assert sorted(table.links) == dialled
