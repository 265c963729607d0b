"""The limit on the ephemeral znodes of one session."""

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree import writes
from quorate.tree.tree import Tree
from support.mutants import must_fail

EPHEMERAL = 1


@pytest.mark.parametrize(("level", "error"), [(2, 0), (3, ErrorCode.QUOTA_EXCEEDED)])
def test_a_session_has_a_limited_number_of_ephemerals(client, monkeypatch, level, error):
    """From feature level 3. Other znodes do not count, and a delete makes room."""
    monkeypatch.setattr(writes, "EPHEMERALS_MAX", 2)
    client.level = level
    paths = (b"/call-1-1", b"/a", b"/b", b"/c")
    errors = [client.error(wire.create(path, b"", EPHEMERAL)) for path in paths]
    assert errors == [0, 0, 0, error]
    assert client.error(wire.create(b"/lasting")) == 0
    assert client.error(wire.delete(b"/a")) == 0
    assert client.error(wire.create(b"/d", b"", EPHEMERAL)) == 0


def admits_any_number(patches):
    patches.put(writes, "_admit_ephemeral", lambda *_: None)


def test_the_limit_is_missed_if_it_is_removed(client, monkeypatch):
    """The test above fails without its rule."""
    scenario = test_a_session_has_a_limited_number_of_ephemerals
    must_fail(admits_any_number, lambda: scenario(client, monkeypatch, 3, ErrorCode.QUOTA_EXCEEDED))


def test_a_restored_replica_counts_alike(client):
    """Parked calls are left out there too."""
    for path in (b"/call-1-1", b"/call-1-2", b"/a"):
        client.write(wire.create(path, b"", EPHEMERAL))
    client.write(wire.delete(b"/call-1-2"))
    restored = Tree()
    restored.restore(client.tree.snapshot())
    assert restored.sessions[client.id].parked_calls == client.session.parked_calls == 1
