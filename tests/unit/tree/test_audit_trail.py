"""The audit trail has each change that took effect, once, and alters nothing."""

import random

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.extensions import COUNTER_MODE
from quorate.protocol.zookeeper import OpCode
from quorate.service.monitoring.audit_trail import GAP, describe_identities, make_tree, take_records
from quorate.service.settings import ServiceSettings
from quorate.tree.sessions.sessions import Owner
from quorate.tree.watching.watch_events import NullWatches

OWNER = Owner(2, 1, 1)
BOB = (("ip", "10.0.0.7"), ("digest", "bob:HASH"))
OPEN = wire.encode_acl((31, "world", "anyone"))
SEQUENTIAL = 2


def tree_with(audit):
    tree = make_tree(NullWatches(), ServiceSettings(audit=audit))
    tree.begin_batch(0, 2)
    return tree, tree.open_session(bytes(16), 10_000, OWNER, BOB).session_id


def noted(audit, *parts, out=None):
    tree, session = tree_with(audit)
    tree.apply_frames(session, OWNER, b"".join(part.frame(-1) for part in parts), 5, out)
    return [(record.operation, record.path) for record in take_records(tree)]


@pytest.mark.parametrize("out", [None, []], ids=["another node's client", "own client"])
def test_only_what_took_effect_is_noted_and_a_retry_once(out):
    """Failed writes, a failed multi and the copy of an exactly-once write changed nothing."""
    retried = wire.once(wire.set_acl(b"/a", OPEN), 1, 1)
    container = wire.create(b"/c", flags=4, opcode=OpCode.CREATE_CONTAINER)
    several = [container, wire.set_data(b"/a", b"x"), wire.create(b"/a/n-", b"", SEQUENTIAL)]
    parts = [
        wire.create(b"/a"),
        wire.create(b"/a"),
        retried,
        retried,
        wire.set_acl(b"/a", OPEN, 7),
        wire.multi([wire.delete(b"/a"), wire.check(b"/none", 0)]),
        wire.multi([wire.check(b"/a", 0), *several, wire.delete(b"/c")]),
        wire.create(b"/a", flags=COUNTER_MODE, ttl_ms=99),
    ]
    assert noted("acls", *parts, out=out) == [("set_acl", b"/a")]
    assert noted("data", *parts, out=out) == [
        ("create", b"/a"),
        ("set_acl", b"/a"),
        ("create", b"/c"),
        ("set_data", b"/a"),
        ("create", b"/a/n-0000000000"),
        ("delete", b"/c"),
        ("raise_counter", b"/a"),
    ]


def test_a_record_names_the_client_and_a_snapshot_leaves_a_gap():
    """Identities come without the hash of a password; a snapshot has no authors."""
    tree, session = tree_with("data")
    tree.apply_frames(session, OWNER, wire.create(b"/a").frame(1), 5, None)
    tree.restore(list(tree.snapshot()))
    record, gap = take_records(tree)
    assert (record.session_id, record.node, record.date_ms) == (session, 2, 5)
    assert describe_identities(record.identities) == ["ip:10.0.0.7", "digest:bob"]
    assert (gap.operation, gap.zxid) == (GAP, record.zxid)


def random_frame(draw):
    path = draw.choice([b"/a", b"/b", b"/a/x"])
    writes = [wire.create(path), wire.delete(path), wire.set_data(path, b"x")]
    multi = wire.multi(draw.sample(writes, 2))
    part = draw.choice([*writes, multi, wire.set_acl(path, OPEN)])
    if draw.random() < 0.3:
        part = wire.once(part, draw.randint(1, 30), 1)
    if draw.random() < 0.2:
        part = wire.Part(part.opcode, part.body[: draw.randrange(len(part.body))])
    return (wire.Part(OpCode.CLOSE_SESSION, b"") if draw.random() < 0.01 else part).frame(1)


@pytest.mark.sampled
@pytest.mark.parametrize("audit", ["acls", "data"])
def test_replies_and_state_are_those_of_a_node_without_an_audit_log(audit):
    """Nodes with and without an audit log are replicas of each other, also under bad input."""
    for seed in range(100):
        draw = random.Random(seed)
        frames = b"".join(random_frame(draw) for _ in range(40))
        seen = []
        for tree, session in (tree_with(""), tree_with(audit)):
            out = []
            tree.apply_frames(session, OWNER, frames, 5, out)
            seen.append((out, tree.digest()))
        assert seen[0] == seen[1], seed
