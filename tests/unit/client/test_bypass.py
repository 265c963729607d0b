"""Requests that bypass an idle router, compared with what the router does."""

import pytest

from quorate.client.core import requests
from quorate.client.core.groups.bypass import Bypass
from quorate.client.core.groups.siblings import Sibling
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.shortcut import Shortcut
from quorate.client.values import OPEN_ACL
from quorate.protocol.jute import INT
from quorate.protocol.zookeeper import encode_reply
from support.mutants import catches
from support.scripted_service import stat
from unit.client.test_router import DATA, LATER, MOVED, get, grant, with_groups, write


def synced():
    """A client of groups 1 and 2, whose next read in group 2 needs no sync."""
    story = with_groups(2)
    story.submit(get("/two"))
    story[2].answer(DATA)
    return story


def create(path, **options):
    part = requests.create_part(path.encode(), b"", OPEN_ACL, **options)
    return requests.create(part, path.encode(), path)


@pytest.mark.parametrize("make", [get, write, create])
def test_a_plain_request_gets_the_session_and_the_bytes_that_the_router_would_give_it(make):
    """So the router can take it over, even if another group has answered a caller meanwhile."""
    story, request = synced(), make("/two/a")
    bypass, now_ms = story.client.bypass(), story.now_ms
    core = bypass.core_for(request, now_ms)
    shortcut = Shortcut(core)
    data = shortcut.encode(shortcut.start, request)
    assert bypass.core_for(write("/one"), now_ms) is story[1].core
    bypass.end(lambda: (story.client.submit(request, now_ms), core.traffic.pump(now_ms)))
    assert [(each, effects.out) for each, effects in story.client.take()] == [(core, data)]


def test_everything_else_is_left_to_the_router():
    """Several groups, one without a session, a sync, and what must first be declared."""
    story = synced()
    for subject in (
        *(get("/wide"), write("/three"), requests.sync(b"/two", "/two")),
        requests.delete(b"/two", "/two", None),
        requests.Multi([write("/two/a"), write("/one")]),
        *(create("/two/a", ephemeral=True), ContenderCore("/two/l")),
    ):
        assert story.client.bypass().core_for(subject, story.now_ms) is None


def test_moved_is_left_to_the_router():
    """Also where it is the error of a part of a transaction."""
    story = synced()
    shortcut, now_ms = Shortcut(story[2].core), story.now_ms
    at, failed = shortcut.start, INT.pack(-1) + b"\0" + INT.pack(MOVED) * 2
    for request, code, body in (
        (write("/two"), MOVED, b""),
        (requests.Multi([write("/two")]), 0, failed + INT.pack(-1) + b"\1" + INT.pack(-1)),
    ):
        reply = encode_reply(at.xid + 1, 1, code, body)
        assert type(request.read(code, reply)[1]).__name__ == "Moved"
        assert shortcut.decode(at, request, reply, now_ms, now_ms) is None


def test_nothing_bypasses_a_request_that_may_yet_be_rerouted():
    """The session of its new group is idle meanwhile."""
    story = synced()
    story.submit(write("/late"))
    story[2].announce(LATER)
    assert story.client.bypass() is None
    story[1].answer(error=MOVED)
    story[2].answer(stat())
    assert story.client.bypass().core_for(write("/late"), story.now_ms) is story[2].core


def reads_without_a_sync(patches):
    patches.put(Bypass, "needs_sync", lambda _self, _core: False)


def forgets_what_callers_heard(patches):
    patches.put(Sibling, "note_receipt", lambda _self: None)


@catches(reads_without_a_sync, forgets_what_callers_heard)
def test_a_read_follows_a_sync_once_a_caller_has_used_another_group():
    """During that bypass, and after it."""
    story = synced()
    bypass = story.client.bypass()
    assert bypass.core_for(write("/one"), story.now_ms) is story[1].core
    assert bypass.core_for(get("/two"), story.now_ms) is None
    bypass.end(tuple)
    story.turn()
    assert story.client.bypass().core_for(get("/two"), story.now_ms) is None
    story.submit(get("/two"))
    assert story[2].opcodes == ["SYNC", "GET_DATA"]


def overlooks_the_end_of_a_lease(patches):
    patches.put(Bypass, "may_have_lost_a_hold", lambda *_: False)


@catches(overlooks_the_end_of_a_lease)
def test_no_write_bypasses_the_end_of_a_lease_in_another_group():
    """The client's thread may not have seen that end yet."""
    story = synced()
    holder = story.enter(ContenderCore("/l"))
    grant(story[1])
    bypass = story.client.bypass()
    assert story.client.deadline_ms < holder.until_ms
    assert bypass.core_for(write("/two"), story.now_ms + 500) is story[2].core
    story[1].core.lease.span_ms = 400
    assert bypass.core_for(write("/two"), story.now_ms + 500) is None
