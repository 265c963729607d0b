"""Rules whose mutants few runs catch, checked where they are decided."""

from types import SimpleNamespace

from quorate.cluster.auto_id import confirm_membership
from quorate.cluster.joining import JoinSettings
from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Entry, EntryKind, Persist
from quorate.lab.simulation.model import host
from support.mutants import catches
from support.scripted_node import OWN, ScriptedNode


@catches("writes-entries-ahead-of-votes")
def test_a_simulated_node_writes_no_entry_ahead_of_an_earlier_vote():
    """After a crash between the two, its log would have a later term than its hard state."""
    steps = [
        Persist(1, hard_state=b"vote"),
        Persist(2, entries=(Entry(1, 2, EntryKind.BATCH, b""),)),
    ]
    assert host.next_write(steps[:], lambda _steps: True).steps == steps


@catches("believes-any-absence")
def test_a_node_that_is_not_added_yet_does_not_take_its_absence_for_a_removal():
    """It goes on asking until it serves."""
    node = ScriptedNode(Configuration.of((2, 3)))
    node.membership = SimpleNamespace(standing="joining", index=5)
    node.script.peers = {"b:2": lambda _: {"code": 200, "absent_at": 9}}
    node.script.hellos["b:2"] = OWN._replace(node_id=2)
    settings = JoinSettings(("b:2",), "voter", 1, is_id_auto=True)
    task = confirm_membership(node.local, lambda: len(node.script.asked) > 1, settings)
    assert node.script.run(task)
