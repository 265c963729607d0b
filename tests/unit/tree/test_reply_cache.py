"""A cached ``getData`` reply is the reply that would have been encoded."""

import random

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import OpCode
from quorate.tree import reply_cache
from quorate.tree.reply_cache import ReplyCache


def test_replies_are_the_same_with_and_without_it(client):
    """After any write: equal data again, children, a closed ACL, deletion and a new znode."""
    rng, state = random.Random(1), client.tree._state
    writes = [
        *(wire.create(b"/a", b"x"), wire.create(b"/a", b"x", flags=1), wire.delete(b"/a")),
        *(wire.create(b"/a/b"), wire.delete(b"/a/b")),
        *(wire.set_data(b"/a", data) for data in (b"x", b"y", None)),
        *(wire.set_acl(b"/a", wire.encode_acl((may, "world", "anyone"))) for may in (30, 31)),
    ]
    frame, kept, hits = wire.get(OpCode.GET_DATA, b"/a").frame(7), state.replies, 0
    for _ in range(2_000):
        for _ in range(rng.randrange(4)):
            client.send(rng.choice(writes))
        hits += b"/a" in state.znodes and kept.body(b"/a", state.znodes[b"/a"]) is not None
        replies = []
        for cache in (ReplyCache(), kept):
            state.replies = cache
            client.tree.read(client.session, frame, None, replies)
        assert replies[0] == replies[1]
    assert hits > 200


def test_it_is_bounded_and_follows_what_is_hot(monkeypatch):
    """Large replies stay out, and a full cache starts over after many refusals."""
    monkeypatch.setattr(reply_cache, "ENTRIES_MAX", 1)
    monkeypatch.setattr(reply_cache, "REFUSALS_MAX", 2)
    cache, found = ReplyCache(), []
    for path, size in [(b"/large", 9_000), (b"/old", 99), *[(b"/hot", 99)] * 3]:
        cache.offer(path, b"record", bytes(size))
        found.append(cache.body(path, b"record") is not None)
    assert found == [False, True, False, False, True]
