"""Which pushed pages a feed takes."""

from quorate.client.core.feed import FeedCore
from quorate.protocol import feeds as wire
from quorate.tree.access.acl import OPEN_ACL
from quorate.tree.store.znode import Znode
from quorate.tree.watching.feed_ring import encode_entry

WHOLE = wire.LIVE | wire.LOADING | wire.FIRST | wire.LAST


def zxids(feed):
    return [batch.znodes["/a"].stat.mzxid for batch in feed.items]


def page(flags, zxid):
    entry = b"".join(encode_entry(zxid, b"/a", Znode(b"", OPEN_ACL, zxid, 0, 0)))
    return wire.PAGE_HEAD.pack(0, 1, flags, wire.NO_SCOPE, zxid) + entry


def test_pushes_behind_a_dropped_answer_do_not_follow_the_repeated_one():
    """A driver passes on the replies in a chunk before its pushes."""
    feed = FeedCore(b"/a", 0, "/a", None)
    feed.next_request(is_own=True, is_foreign=False)
    feed.on_answer(page(WHOLE, 5))
    for zxid in (4, 5, 6):
        feed.on_push(page(wire.LIVE, zxid))
    assert zxids(feed) == [5, 6]


def test_a_push_that_overtakes_its_answer_leaves_no_gap():
    """With groups, a driver may pass on a session's pushes before its replies."""
    feed = FeedCore(b"/a", 0, "/a", None)
    feed.next_request(is_own=True, is_foreign=False)
    feed.on_push(page(wire.LIVE, 6))
    feed.on_answer(page(WHOLE, 5))
    feed.on_push(page(wire.LIVE, 7))
    assert zxids(feed) == [5]
    feed.items.clear()
    request = feed.next_request(is_own=True, is_foreign=False)
    assert wire.QUESTION.unpack(request.body[-wire.QUESTION.size :])[-1] == 5
