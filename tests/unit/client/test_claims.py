"""A router whose holds, ephemerals and watches follow a move, against scripted groups."""

from __future__ import annotations

from quorate.client.core import requests
from quorate.client.core.contender import ContenderCore
from quorate.client.core.watching import WatchInbox
from quorate.client.values import OPEN_ACL, EventKind, State
from quorate.protocol.extensions import Granted, encode_granted
from quorate.protocol.groups import Presence
from quorate.protocol.jute import LONG, encode_buffer, encode_strings
from quorate.protocol.zookeeper import STAT, EventType, OpCode
from support.scripted_groups import PASSWORD, SHARDS, TIMEOUT_MS, GroupStory
from support.scripted_service import stat

LATER = SHARDS.placing(b"/late", 2)


def hold(story):
    lock, line = story.enter(ContenderCore("/late/lock")), story[1]
    path = line.asked[0].path + b"0000000000"
    line.answer(encode_buffer(path) + STAT.pack(5, 5, 0, 0, 0, 0, 0, 7, 0, 0, 5))
    line.answer(encode_strings([path.rpartition(b"/")[2]]))
    return lock


def write(story, path):
    return story.submit(requests.set_data(path.encode(), path, b"", None))


def by_hand(line):
    """Let the test answer claims; gives the claims that are asked."""
    line.is_silent = True
    return lambda: [each for each in line.asked if each.opcode == OpCode.CLAIM]


def test_only_a_probe_renews_a_hold():
    """Another write does not, nor a probe that meets a seal."""
    story = GroupStory()
    lock = hold(story)
    until_ms = lock.until_ms
    story.pass_time(1_000)
    write(story, "/other")
    story[1].answer(stat())
    story.pass_time(1_100)
    story[1].answer(bytes([Presence.UNSURE]))
    assert lock.until_ms == until_ms
    story.pass_time(100)
    story[1].answer(bytes([Presence.OWN]))
    assert lock.until_ms > until_ms + 2_000


def test_a_hold_that_cannot_reach_its_new_group_ends_with_its_old_lease():
    """It is sure until then, although it has no session there."""
    story = GroupStory()
    lock = hold(story)
    left_ms = lock.sure_for_ms(story.now_ms)
    story[1].announce(LATER)
    story.pass_time(left_ms - 1)
    assert (lock.core, lock.is_sure(story.now_ms)) == (story[2].core, True)
    story.pass_time(1)
    assert lock.lost


def test_passwords_are_shown_only_with_a_fresh_lease():
    """A session that has been silent is confirmed by two writes first."""
    story = GroupStory()
    write(story, "/two")
    story[2].accept().answer(stat())
    story.pass_time(TIMEOUT_MS)
    claims = by_hand(story[2])
    story.enter(ContenderCore("/late/lock"))
    story[1].announce(LATER)
    story[2].answer(encode_granted(Granted(0, 1 << 20, 1 << 20, story[2].layout)))
    shown = []
    while claims():
        shown.append(PASSWORD in story[2].answer().body)
    assert shown == [False, False, True]


def test_ephemerals_that_expired_on_their_way_are_reported():
    """The state is LOST for a moment, as after the end of a session."""
    story = GroupStory()
    part = requests.create_part(b"/late/e", b"", OPEN_ACL, ephemeral=True)
    story.submit(requests.create(part, b"/late/e", "/late/e"))
    story[1].answer(encode_buffer(b"/late/e") + stat())
    write(story, "/two")
    story[2].accept().answer(stat())
    by_hand(story[2])
    story.states.clear()
    story[1].announce(LATER)
    story[2].answer(LONG.pack(99))
    assert story.states == [State.LOST, State.CONNECTED]


def test_a_late_event_of_the_source_is_dropped():
    """A watch over both groups gets MISSED in its place."""
    story = GroupStory()
    inbox = WatchInbox(b"/", 0, recursive=True)
    story.submit(story.client.watch(inbox, "/"))
    story[1].answer()
    for group in (2, 3):
        story[group].accept().answer()
    story[2].announce(LATER)
    story[2].notify(EventType.DELETED, b"/late/x")
    story[1].notify(EventType.CREATED, b"/late/x")
    assert [event.kind for event in inbox.items] == [EventKind.MISSED, EventKind.DELETED]
