"""What a node that wants to join makes of the members' answers."""

import pytest

from quorate.cluster.joining import JoinSettings, ask_permission, ask_until_accepted
from quorate.errors import NoQuorum, SettingsError, WrongDirectory
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.replication.incarnations import INCARNATION_MAX
from quorate.storage.identity import load_identity
from support.tasks import PEER, Script

SETTINGS = JoinSettings(("down:1", "a:1"), "voter", 1)


def test_a_new_directory_starts_at_the_incarnation_that_the_leader_names():
    """An answer that names none is refused."""
    answer, disk = {"code": 200}, VirtualDisk()
    script = Script({"a:1": lambda _: answer})
    with pytest.raises(SettingsError, match="invalid incarnation"):
        script.run(ask_permission(disk, 4, "d:4", SETTINGS))
    assert script.asked[0][1]["incarnation"] == 0
    answer |= {"first_incarnation": (3 << 40) + 1, "files_id": "f1" * 16}
    identity = script.run(ask_permission(disk, 4, "d:4", SETTINGS))
    assert (identity.incarnation, identity.files_id) == (3 << 40, b"\xf1" * 16)
    assert load_identity(disk) == identity


@pytest.mark.parametrize("number", [0, "1", None, INCARNATION_MAX + 1])
def test_impossible_incarnations_are_refused(number):
    """The directory stays empty."""
    script, disk = (
        Script({"a:1": lambda _: {"code": 200, "first_incarnation": number}}),
        VirtualDisk(),
    )
    with pytest.raises(SettingsError, match="invalid incarnation"):
        script.run(ask_permission(disk, 4, "d:4", SETTINGS))
    assert not disk.names()


@pytest.mark.parametrize("code", [200, 409])
def test_another_cluster_at_one_address_stops_no_node(code):
    """Its answer counts only if the node's own cluster does not answer; the error says so."""
    script = Script({"down:1": lambda _: {"code": code}, "a:1": lambda _: {"code": 202}})
    script.hellos["down:1"] = PEER._replace(cluster_id="c2" * 16)
    assert script.run(ask_until_accepted(SETTINGS, PEER, dry_run=True)) == (PEER, {"code": 202})
    del script.peers["a:1"]
    with pytest.raises(WrongDirectory, match="leads to cluster c2c2c2c2"):
        script.run(ask_until_accepted(SETTINGS, PEER, dry_run=True))


def test_a_node_gives_up_if_no_member_answers():
    """It logs the reason once."""
    script = Script()
    with pytest.raises(NoQuorum, match="nothing happened"):
        script.run(ask_permission(VirtualDisk(), 4, "d:4", SETTINGS))
    assert [name for name, _ in script.events] == ["join_waits"]
