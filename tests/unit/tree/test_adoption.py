"""Adopted sessions, and the write that claims their znodes."""

import pytest

from quorate.client.core import requests
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.groups import Presence
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.service.batch import Expire
from quorate.service.sessions.tracker import SessionTracker
from quorate.service.settings import ServiceSettings
from quorate.tree.access.acl import OPEN_ACL
from quorate.tree.groups import adoption
from quorate.tree.objects import parked_calls
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import Transaction
from quorate.tree.store.znode import Znode
from quorate.tree.tree import Tree
from support.group_trees import OWNER, Caller, Namespace

OLD = b"the old password"
MOVE = 7


def claim(*passwords, paths=(b"/e",), version=0):
    return wire.Part(OpCode.CLAIM, requests.claim(version, list(passwords), list(paths)).body)


def stage(tree, path):
    """Import an ephemeral znode below the root, as a move does."""
    state = tree.state
    txn = Transaction(Session(1, OLD, 0, OWNER, ()), state.zxid + 1, 0, tree.watches)
    owner = adoption.export_owner(Session(1, OLD, 4_000, OWNER, ()))
    session_id = adoption.import_owner(state, state.group, txn, MOVE, owner)
    state.zxid = txn.zxid
    state.touch(b"/", state.find(b"/"))
    state.add_znode(path, Znode(b"", OPEN_ACL, 1, 0, session_id), state.find(b"/"))
    return tree.sessions[session_id]


def release(tree):
    adoption.release_owners(tree.state, tree.state.group, MOVE)


@pytest.fixture
def tree():
    return Namespace(Tree(), Tree()).trees[1]


def test_only_the_old_password_claims_and_only_after_the_hand_over(tree):
    """Its hash neither claims nor attaches; a claim ends the adopted session."""
    adopted, caller = stage(tree, b"/e"), Caller(tree)
    assert stage(tree, b"/f") is adopted
    assert caller.do(claim(OLD)).body[0] == Presence.UNSURE
    release(tree)
    assert tree.attach_session(adopted.session_id, adopted.password, 1, OWNER, ()) is None
    assert caller.do(claim(adopted.password)).body[0] == Presence.UNSURE
    assert list(caller.do(claim(OLD, paths=(b"/e", b"/f", b"/g"))).body[:3]) == [1, 1, 0]
    assert adopted.session_id not in tree.sessions
    tree.expire_session(caller.id)
    assert b"/e" not in tree.znodes


def test_a_staged_session_does_not_expire(tree):
    """However long the copy takes; after the hand-over it has a full timeout."""
    adopted, tracker = stage(tree, b"/e"), SessionTracker(ServiceSettings())

    def is_proposed(begin_ms, end_ms):
        found = []
        for now_ms in range(begin_ms, end_ms, 10):
            tracker.listen(now_ms, 0)
            found += [run for run in tracker.proposals(tree, now_ms) if isinstance(run, Expire)]
        return any(each.session_id == adopted.session_id for run in found for each in run.sessions)

    tracker.lead(tree, 0, 1)
    assert not is_proposed(0, 20_000)
    release(tree)
    assert tree.state.group.released == [adopted]
    tracker.attached(adopted.session_id, adopted.timeout_ms)
    assert (is_proposed(20_000, 24_000), is_proposed(24_000, 25_000)) == (False, True)


def test_a_claim_with_an_older_map_takes_nothing(tree):
    """Its client may still count on another session for one of the znodes."""
    adopted = stage(tree, b"/e")
    release(tree)
    assert Caller(tree).send(claim(OLD, version=-1)).error == ErrorCode.CONFLICT
    assert adopted.ephemerals == {b"/e"}


def test_a_late_claim_learns_of_the_expiry_also_after_a_snapshot(tree):
    """A snapshot keeps the standing of sessions, and the record of the lapse."""
    adopted, caller = stage(tree, b"/e"), Caller(tree)
    assert not adoption.routes(tree.sessions[caller.id])
    assert not any(caller.do(claim(OLD, paths=())).body)
    release(tree)
    tree.expire_session(adopted.session_id)
    lapse, copy = tree.zxid, Tree()
    copy.restore(list(tree.snapshot()))
    assert copy.digest() == tree.digest()
    assert adoption.routes(copy.sessions[caller.id])
    assert int.from_bytes(Caller(copy).do(claim(OLD, paths=())).body) == lapse


@pytest.mark.parametrize("body", [b"", bytes(8) + b"\x7f" * 4, bytes(12) + b"\0\0\0\1\0\0\0\5/"])
def test_a_malformed_claim_is_refused(tree, body):
    """Nothing happens."""
    assert Caller(tree).send(wire.Part(OpCode.CLAIM, body)).error == ErrorCode.MARSHALLING_ERROR


def test_a_parked_call_is_found_by_its_owner(tree):
    """A session with the id in a moved call's name gets another name for its own call."""
    twin, owner = tree.sessions[Caller(tree).id], Caller(tree)
    name = b"/call-%x-5" % twin.session_id
    stage(tree, name)
    release(tree)
    owner.do(claim(OLD))
    assert parked_calls._child_path(tree.state, b"", tree.sessions[owner.id], 5) == name
    other = parked_calls._child_path(tree.state, b"", twin, 5)
    assert (other != name, other.rpartition(b"-")[2]) == (True, b"5")
