"""Raising a sequence counter in one step."""

import pytest

from quorate.client.core import requests
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.extensions import COUNTER_MAX, COUNTER_MODE, OWN_SESSION_PREFIX
from quorate.protocol.zookeeper import STAT, ErrorCode, OpCode
from quorate.replication.old_levels import LEVEL_WITH_COUNTERS
from quorate.service.monitoring.audit_trail import AuditingTree
from quorate.tree.store.table import Packing
from quorate.tree.tree import Tree


def raising(path, number):
    return wire.create(path, flags=COUNTER_MODE, ttl_ms=number)


@pytest.fixture(autouse=True)
def _level(client):
    client.level = LEVEL_WITH_COUNTERS


@pytest.mark.parametrize("number", [5, 2**30, 2**31 - 1, 2**31, 2**32 + 5, COUNTER_MAX - 1])
def test_names_go_on_from_the_number_and_a_client_reads_it_back(client, number):
    """Also where cversion wraps; a lower number changes nothing, and a restored replica agrees."""
    client.session.password = OWN_SESSION_PREFIX.ljust(16)
    client.create(b"/q")
    client.create(b"/q/kept")
    client.data(b"/q")
    client.tree.digest()
    assert client.error(raising(b"/q", number)) == client.error(raising(b"/q", 2)) == 0
    assert (
        requests.counter(b"/q", "/q").decode(client.read(OpCode.GET_ACL, b"/q").body, 0) == number
    )
    assert client.read(OpCode.GET_DATA, b"/q").body[4:] == client.read(OpCode.EXISTS, b"/q").body
    copy = Tree()
    copy.restore(list(client.tree.snapshot()))
    assert copy.digest() == client.tree.digest()
    assert client.create(b"/q/n-", flags=2) == b"/q/n-%010d" % number


def test_other_clients_get_zookeepers_reply(client):
    """Nothing follows the Stat."""
    client.create(b"/q")
    client.write(raising(b"/q", 2**32))
    acl = wire.encode_acl((31, "world", "anyone"))
    assert len(client.read(OpCode.GET_ACL, b"/q").body) == len(acl) + STAT.size


def test_the_audit_log_does_not_take_it_for_a_create(client):
    """It has the opcode of one."""
    audited = type(client)(
        AuditingTree(None, exists_needs_read=True, host=None, packing=Packing(), with_data=True)
    )
    audited.level = LEVEL_WITH_COUNTERS
    audited.send(raising(b"/", 9), wire.create(b"/t", flags=5, ttl_ms=9))
    assert [each.operation for each in audited.tree.records] == ["raise_counter", "create"]


def test_what_is_refused_leaves_no_trace(client):
    """It needs admin permission, a znode that can have children, and feature level 2."""
    client.create(b"/lock", acl=wire.encode_acl((15, "world", "anyone")))
    client.create(b"/ephemeral", flags=1)
    assert client.error(raising(b"/lock", 9)) == ErrorCode.NO_AUTH
    assert client.error(raising(b"/ephemeral", 9)) == ErrorCode.NO_CHILDREN_FOR_EPHEMERALS
    assert client.error(raising(b"/missing", 9)) == ErrorCode.NO_NODE
    for number in (-1, COUNTER_MAX + 1):
        assert client.error(raising(b"/", number)) == ErrorCode.BAD_ARGUMENTS
    zxid = client.tree.zxid
    client.write(wire.multi([raising(b"/", 9)]))
    assert client.tree.zxid == zxid
    client.level = LEVEL_WITH_COUNTERS - 1
    assert client.error(raising(b"/", 9)) == ErrorCode.BAD_ARGUMENTS
