"""Requests that bypass a quiet session, compared with what the session does."""

import pytest

import quorate
from quorate.client.core import requests
from quorate.client.core.shortcut import Shortcut
from quorate.protocol.zookeeper import ErrorCode, EventType, encode_event, encode_reply
from support.scripted_service import Story, stat
from unit.client.test_holds import accept

CHANGED = encode_event(EventType.CHILDREN_CHANGED, b"/l")


def quiet(exactly_once=True):
    """A session that has used recipes, and its shortcut."""
    story = Story(hangup_timeout_ms=500, exactly_once=exactly_once)
    accept(story)
    assert story.core.is_quiet
    return story, Shortcut(story.core)


def read():
    return requests.exists(b"/a", "/a")


def write():
    return requests.set_data(b"/a", "/a", b"data", None)


@pytest.mark.parametrize("exactly_once", [True, False])
def test_a_shortcut_sends_what_the_session_would_and_leaves_it_in_the_same_state(exactly_once):
    """The bytes, the results, the lease and the next deadline."""
    (story, shortcut), (twin, _) = quiet(exactly_once), quiet(exactly_once)
    at, now_ms = shortcut.start, story.now_ms
    for zxid, (make, code) in enumerate([(write, 0), (read, 0), (write, ErrorCode.BAD_VERSION)]):
        twin.core.submit(make(), now_ms)
        assert shortcut.encode(at, make()) == twin.core.take().out
        reply = encode_reply(at.xid + 1, zxid + 9, code, b"" if code else stat())
        twin.core.received(reply, now_ms + 7)
        at, value, error = shortcut.decode(at, make(), reply, now_ms, now_ms + 7)
        ((_, expected, refusal),) = twin.core.take().finished
        assert (value, type(error)) == (expected, type(refusal))
        now_ms += 100
    shortcut.catch_up(at)
    found = []
    for core in (story.core, twin.core):
        state = (core.lease.until_ms, core.deadline_ms, core.traffic.last_zxid)
        core.submit(write(), now_ms)
        found.append((state, core.take().out))
    assert found[0] == found[1]


def test_anything_but_one_plain_reply_in_time_is_left_to_the_session():
    """Events, parts of a frame, malformed bodies, and codes that concern the session."""
    story, shortcut = quiet()
    at, now_ms = shortcut.start, story.now_ms
    reply = encode_reply(at.xid + 1, 1, 0, stat())
    for data in (
        *(b"", reply[:-1], CHANGED, CHANGED + reply, reply + CHANGED),
        encode_reply(at.xid + 2, 1, 0, stat()),
        encode_reply(at.xid + 1, 1, 0, b"short"),
        encode_reply(at.xid + 1, 1, ErrorCode.SESSION_EXPIRED),
    ):
        assert shortcut.decode(at, read(), data, now_ms, now_ms) is None
    assert shortcut.decode(at, read(), reply, now_ms, story.core.deadline_ms) is None
    assert shortcut.decode(at, read(), reply, now_ms, story.core.deadline_ms - 1) is not None


def test_requests_that_change_the_session_are_left_to_it():
    """Credentials, the first ephemeral znode, the write that detects numbering, a huge one."""
    _, shortcut = quiet()
    part = requests.create_part(b"/e", b"", quorate.OPEN_ACL, ephemeral=True)
    for request in (
        requests.authenticate("digest", b"ann:secret"),
        requests.create(part, b"/e", "/e"),
        requests.set_data(b"/a", "/a", bytes(1 << 20), None),
    ):
        assert not shortcut.encode(shortcut.start, request)
    _, shortcut = quiet(exactly_once=None)
    assert not shortcut.encode(shortcut.start, write())
