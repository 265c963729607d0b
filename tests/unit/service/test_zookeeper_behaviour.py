"""Details of ZooKeeper that applications rely on without knowing: lost events and lost access."""

import hashlib
from base64 import b64encode
from struct import pack

import pytest

from quorate.protocol.zookeeper import ErrorCode, OpCode

from .conftest import text


def bobs(algorithm="sha1"):
    digest = b64encode(hashlib.new(algorithm, b"bob:secret").digest())
    return pack(">ii", 1, 31) + text(b"digest") + text(b"bob:" + digest)


def events(replies):
    return sorted(reply.event for reply in replies if reply.xid == -1)


@pytest.mark.parametrize("auth_first", [True, False])
def test_a_returning_client_gets_every_event_once(cluster, frames, auth_first):
    """Whenever it authenticates, and although it keeps the highest zxid of any reply."""
    writer = cluster.connected()
    writer.ask(frames.auth() + frames.create(1, b"/a", acl=bobs()) + frames.create(2, b"/gone"))
    seen = cluster.service().tree.zxid
    writer.ask(frames.set(3, b"/a", b"1") + frames.create(4, b"/a/new", acl=bobs()))
    writer.ask(frames.delete(5, b"/gone"))
    client = cluster.connected()
    replies = client.ask(frames.auth() if auth_first else frames.auth(auth=b"eve:x"))
    seen = max(seen, replies[0].zxid)
    replies += client.ask(frames.set_watches(seen, [b"/a", b"/gone"], [b"/a/new"], [b"/a"]))
    if not auth_first:
        replies += client.ask(frames.auth(auth=b"eve:y"))
        assert events(replies) == [(2, b"/gone")]
    replies += client.ask(frames.auth())
    assert events(replies) == [(1, b"/a/new"), (2, b"/gone"), (3, b"/a"), (4, b"/a")]
    assert len(cluster.service().watches) == 0


def test_refusals_before_authentication_show_no_zxid(make_cluster, frames):
    """The client will reconnect, and restore its watches as of the highest zxid."""
    cluster = make_cluster(required_schemes=("digest",))
    for request in (
        frames.get(1, b"/"),
        frames.auth(b"none"),
        frames.request(1, OpCode.SASL, text(b"")),
    ):
        (reply,) = cluster.connected().ask(request)
        assert reply.error
        assert reply.zxid == 0


@pytest.mark.parametrize("needs_read", [True, False])
def test_exists_needs_read_permission_unless_switched_off(make_cluster, frames, needs_read):
    """A refused exists sets no watch."""
    cluster = make_cluster(exists_needs_read=needs_read)
    client = cluster.connected()
    _, reply = client.ask(frames.create(1, b"/a", acl=bobs()) + frames.exists(2, b"/a", watch=True))
    expected = (ErrorCode.NO_AUTH, 0) if needs_read else (0, 1)
    assert (reply.error, len(cluster.service().watches)) == expected
    assert client.ask(frames.auth() + frames.exists(3, b"/a"))[1].error == 0


@pytest.mark.parametrize(("algorithm", "error"), [("sha3_256", 0), ("sha1", ErrorCode.NO_AUTH)])
def test_an_acl_with_another_hash_needs_that_setting(make_cluster, frames, algorithm, error):
    """As after an import from an ensemble with ``digestAlg``."""
    client = make_cluster(digest_algorithm=algorithm).connected()
    client.ask(frames.create(1, b"/a", acl=bobs("sha3_256")) + frames.auth())
    assert client.ask(frames.get(2, b"/a"))[0].error == error


@pytest.mark.parametrize("modes", [(0, 1), (1, 0)])
def test_a_persistent_and_a_recursive_watch_on_one_path_both_stay(cluster, frames, modes):
    """One reports the parent's children, the other the child."""
    client = cluster.connected()
    for mode in modes:
        client.ask(frames.on_watches(1, OpCode.ADD_WATCH, b"/", mode))
    assert events(client.ask(frames.create(2, b"/a"))) == [(1, b"/a"), (4, b"/")]


@pytest.mark.long
def test_very_many_watches_are_kept_and_later_removed_in_slices(cluster, frames):
    """Meanwhile the closed connection gets no events."""
    client, watches = cluster.connected(), cluster.service().watches
    for batch in range(11):
        client.ask(frames.set_watches(0, exists=[b"/%d-%d" % (batch, n) for n in range(10_000)]))
    assert (client.closed, len(watches)) == (False, 110_000)
    client.hang_up()
    assert len(watches) > 100_000
    cluster.connected().ask(frames.create(1, b"/0-0"))
    cluster.pass_ms(600, step_ms=10)
    assert (client.received, len(watches), watches.paths, watches.unswept) == (b"", 0, 0, {})


def test_at_the_watch_limit_the_client_with_the_most_is_closed(make_cluster, frames):
    """Not the one that happens to ask next."""
    cluster = make_cluster(watches_max=10)
    greedy, idle, modest = cluster.connected(), cluster.connected(), cluster.connected()
    greedy.ask(frames.set_watches(0, exists=[b"/%d" % n for n in range(6)]))
    idle.ask(frames.set_watches(0, exists=[b"/%d" % n for n in range(4)]))
    modest.ask(frames.set_watches(0, exists=[b"/a", b"/b"]))
    assert (greedy.closed, idle.closed, modest.closed) == (True, False, False)
    assert len(cluster.service().watches) == 6
    modest.ask(frames.set_watches(0, exists=[b"/%d" % n for n in range(99)]))
    assert (idle.closed, modest.closed, len(cluster.service().watches)) == (False, True, 4)
