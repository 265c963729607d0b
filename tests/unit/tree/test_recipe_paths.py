"""The path of a recipe: a container until a client writes to it."""

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.extensions import RECIPE_MODE
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.replication.old_levels import LEVEL_WITH_RECIPE_PATHS
from quorate.tree.tree import Tree

WRITES = {
    "data": wire.set_data(b"/p", b"paid"),
    "no data": wire.set_data(b"/p", b""),
    "transaction": wire.multi([wire.set_data(b"/p", b"paid")]),
    "acl": wire.set_acl(b"/p", wire.encode_acl((29, "world", "anyone"))),
    "ensure": wire.create(b"/p"),
}


def use(client, mode=RECIPE_MODE):
    client.level = LEVEL_WITH_RECIPE_PATHS
    client.create(b"/p", flags=mode)
    client.write(wire.delete(client.create(b"/p/contender")))


def restored(tree):
    copy = Tree()
    copy.restore(list(tree.snapshot()))
    assert copy.digest() == tree.digest()
    return copy


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_write_that_overtakes_the_reaping_keeps_the_path(client, write):
    """The leader has chosen the path already; a restored replica decides alike."""
    use(client)
    assert client.tree.reapable(0) == restored(client.tree).reapable(0) == [b"/p"]
    client.write(write)
    for tree in (client.tree, restored(client.tree)):
        assert (tree.reap(b"/p", 10**15), tree.containers) == (False, 0)


def test_a_path_goes_after_writes_that_did_not_happen(client):
    """Nor does another recipe that finds the path keep it."""
    use(client)
    digest = client.tree.digest()
    client.write(wire.multi([wire.set_data(b"/p", b"paid"), wire.check(b"/p", 7)]))
    assert client.error(wire.set_data(b"/p", b"paid", 7)) == ErrorCode.BAD_VERSION
    assert client.error(wire.create(b"/p", flags=RECIPE_MODE)) == ErrorCode.NODE_EXISTS
    assert (client.tree.digest(), client.tree.has_ttl()) == (digest, False)
    assert client.tree.reap(b"/p", 0)


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_container_goes_whatever_was_written(client, write):
    """As in ZooKeeper."""
    use(client, mode=4)
    client.write(write)
    assert client.tree.reap(b"/p", 0)


def test_a_path_goes_that_never_had_a_contender(client):
    """A wait can be cancelled between the two creates. A container would stay for ever."""
    client.level = LEVEL_WITH_RECIPE_PATHS
    client.create(b"/p", flags=RECIPE_MODE)
    client.create(b"/container", flags=4)
    assert client.tree.reapable(0) == [b"/p"]


def test_the_mode_is_refused_below_its_level(client):
    """Exactly as a member of the release before refuses it."""
    client.level = LEVEL_WITH_RECIPE_PATHS - 1
    create = wire.create(b"/p", flags=RECIPE_MODE, opcode=OpCode.CREATE2)
    assert client.error(create) == ErrorCode.BAD_ARGUMENTS
