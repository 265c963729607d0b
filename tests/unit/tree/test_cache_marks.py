"""The marks of caches as replicated state."""

import pytest

from quorate.client.core import cache_marks as client
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.cache_marks import RECALL_EVENT
from quorate.protocol.feeds import FEED_EVENT
from quorate.protocol.shards import LAYOUT_EVENT
from quorate.protocol.zookeeper import ErrorCode, encode_request
from quorate.replication.levels import LEVEL_WITH_CACHE_MARKS as LEVEL
from quorate.tree.caches import marks
from quorate.tree.sessions.sessions import Owner
from quorate.tree.state import check_state
from quorate.tree.tree import Tree

LEASE_MS = 1_000


class Caller:
    def __init__(self, tree):
        self.tree, self.owner = tree, Owner(1, 1, len(tree.sessions))
        self.id = tree.open_session(bytes(16), LEASE_MS, self.owner, ()).session_id

    def send(self, opcode, body):
        """The reply, or None if the write must be parked."""
        out = []
        self.tree.apply_frames(self.id, self.owner, encode_request(1, opcode, body), 0, out)
        check_state(self.tree.state)
        return out[0] if out else None

    def take(self, path=b"/a", token=1):
        request = client.take(path, "", token, b"note")
        reply = self.send(request.opcode, request.body)
        return int.from_bytes(reply[16:20], signed=True) or request.decode(reply, 20).lease_ms

    def writes(self):
        return self.send(*wire.set_data(b"/a", b"new", -1)) is not None


@pytest.fixture
def tree():
    tree = Tree()
    tree.begin_batch(0, LEVEL)
    Caller(tree).send(*wire.create(b"/a", b"old"))
    return tree


def test_an_older_log_knows_no_marks(tree):
    """The request changes nothing there, as in 0.3.0."""
    tree.begin_batch(0, LEVEL - 1)
    reader = Caller(tree)
    digest = tree.digest()
    assert (reader.take(), tree.digest()) == (ErrorCode.UNIMPLEMENTED, digest)


def test_a_mark_lasts_its_lease_even_after_its_session_has_expired(tree):
    """A renewal is refused once a write waits, so no cache can make it wait longer."""
    reader, writer = Caller(tree), Caller(tree)
    assert reader.take() == LEASE_MS
    tree.begin_batch(LEASE_MS - 1, LEVEL)
    assert (writer.writes(), reader.take()) == (False, 0)
    tree.expire_session(reader.id)
    assert not writer.writes()
    tree.begin_batch(LEASE_MS, LEVEL)
    assert writer.writes()
    assert not tree.state.has_marks


def test_a_snapshot_and_the_digest_have_marks_and_claims(tree):
    """Without them, both are as in a tree that never had any."""
    reader, writer, copy = Caller(tree), Caller(tree), Tree()
    digests = [tree.digest()]
    for step in (reader.take, writer.writes):
        step()
        copy.restore(list(tree.snapshot()))
        check_state(copy.state)
        assert copy.digest() == tree.digest() not in digests
        digests.append(tree.digest())
    assert copy.state.cache_marks.encode() == tree.state.cache_marks.encode()
    tree.reap(b"/a", LEASE_MS + marks.CLAIM_MS)
    assert tree.digest() == digests[0]


def test_a_write_is_not_parked_at_a_mark_of_its_own_session(tree):
    """The request that drops it would be parked too. The cache is told first."""
    caller, told = Caller(tree), []
    tree.state.cache_marks.on_recall = lambda path, _holder: told.append(path)
    caller.take()
    assert caller.writes()
    assert set(told) == {b"/a"}


@pytest.mark.parametrize("limit", ["SESSION_BYTES_MAX", "BYTES_MAX"])
def test_marks_are_bounded(tree, monkeypatch, limit):
    """A mark that exists can still be renewed, and a full session leaves room for others."""
    monkeypatch.setattr(marks, limit, 3 * marks.ROW_BYTES)
    reader = Caller(tree)
    assert [reader.take(token=n) for n in (1, 2, 3, 4, 1)] == [LEASE_MS] * 3 + [0, LEASE_MS]
    assert bool(Caller(tree).take()) == (limit == "SESSION_BYTES_MAX")


@pytest.mark.parametrize("path", [b"", b"/a/", b"/zookeeper/config", b"/b/call-1f-7"])
def test_a_path_that_is_invalid_or_written_by_the_nodes_gets_no_mark(tree, path):
    """The last would be a parked call, once its parent is an object."""
    assert Caller(tree).take(path) == ErrorCode.BAD_ARGUMENTS


def test_the_codes_of_caches_mean_nothing_else():
    """An enum would silently make two members of one value the same."""
    assert len(ErrorCode) == len(ErrorCode.__members__)
    assert len({RECALL_EVENT, FEED_EVENT, LAYOUT_EVENT}) == 3
