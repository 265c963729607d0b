"""Requests and free locks that bypass a quiet session, compared with what the session does."""

from __future__ import annotations

import pytest

import quorate
from quorate.client.core import requests
from quorate.client.core.contender import ContenderCore
from quorate.client.core.free_locks import Acquisition, Release
from quorate.client.core.lease import Lease
from quorate.client.core.participant import Stage
from quorate.client.core.shortcut import Shortcut
from quorate.protocol.jute import Reader, encode_buffer, encode_strings
from quorate.protocol.zookeeper import STAT, ErrorCode, EventType, encode_event, encode_reply
from support.mutants import catches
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


def apply(changes):
    for change in changes:
        setattr(*change)


def acquired(story, shortcut, others=()):
    """A contender, its first round trip, and what that has decided."""
    contender, at = ContenderCore("/l"), shortcut.start
    trip = Acquisition(shortcut, at, contender, story.now_ms)
    path = Reader(trip.data[32:]).string() + b"0000000001"
    created = encode_buffer(path) + STAT.pack(5, 5, 0, 0, 0, 0, 0, 7, 0, 0, 5)
    names = encode_strings([*others, path[3:]])
    data = encode_reply(at.xid + 1, 5, 0, created) + encode_reply(at.xid + 2, 5, 0, names)
    return contender, trip, trip.decode(data, story.now_ms)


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


def ignores_the_others(patches):
    def grant(self, created, found, _names):
        return original(self, created, found, [created.rpartition("/")[2]])

    original = patches.put(ContenderCore, "grant_aside", grant)


@catches(ignores_the_others)
def test_a_lock_that_is_not_free_is_left_to_the_session():
    """Which sends the same bytes, so that it can go on with their replies."""
    story, shortcut = quiet()
    contender, trip, decided = acquired(story, shortcut, [b"other__lock__0000000000"])
    assert decided is None
    story.core.enter(contender, story.now_ms)
    assert story.core.take().out == trip.data


def trusts_any_lease(patches):
    patches.put(Lease, "is_fresh", lambda _self, _now_ms: True)


@catches(trusts_any_lease)
def test_a_free_lock_is_not_granted_on_a_lease_that_may_have_lapsed():
    """One write after a lapse proves too little."""
    story, _ = quiet()
    story.core.lease.proved_ms -= 10_000
    story.submit(write())
    story.answer(stat())
    assert acquired(story, Shortcut(story.core))[2] is None


def forgets_the_holds(patches):
    patches.put(ContenderCore, "resume", lambda _self: None)


@catches(forgets_the_holds)
def test_the_session_goes_on_with_a_hold_long_before_its_lease_needs_renewal():
    """It then watches the znode, and ends the hold with the lease."""
    story, shortcut = quiet()
    contender, _, (at, changes) = acquired(story, shortcut)
    apply(changes)
    assert (contender.is_sure(story.now_ms), contender.fence) == (True, 5)
    assert at.until_ms < story.now_ms + story.core.lease.span_ms // 4
    assert not shortcut.encode(at, requests.delete(contender.path.encode(), "", None))
    shortcut.catch_up(at)
    assert story.turn() == []
    story.reply_with(CHANGED)
    assert len(story.asked) == 1
    story.pass_time(8_100)
    assert contender.lost


@pytest.mark.parametrize("is_taken_over", [False, True])
def test_a_release_ends_the_hold_before_it_is_sent(is_taken_over):
    """It expects the event of its own watch. The session can complete it as well."""
    story, shortcut = quiet()
    contender, _, (at, changes) = acquired(story, shortcut)
    apply(changes)
    trip, reply = Release(shortcut, at, contender, story.now_ms), encode_reply(at.xid + 1, 6)
    apply(trip.before)
    assert not contender.is_sure(story.now_ms)
    for other in (b"", encode_event(EventType.CHILDREN_CHANGED, b"/m"), CHANGED * 2):
        assert trip.decode(other + reply, story.now_ms) is None
    if is_taken_over:
        shortcut.catch_up(at)
        story.core.leave(contender, story.now_ms)
        assert story.core.take().out == trip.data
        story.reply_with(CHANGED + reply)
    else:
        at, changes = trip.decode(CHANGED + reply, story.now_ms)
        apply(changes)
        shortcut.catch_up(at)
    assert (contender.stage, contender.lost, story.turn()) == (Stage.OUT, "", [])
    assert story.core.is_quiet
    assert not (story.core.participants or story.core.one_shots)
