"""A router whose holds, ephemerals and watches follow a move, against scripted groups."""

from quorate.client.core import cuts, requests
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.session import Phase
from quorate.client.core.watching import WatchInbox
from quorate.client.values import OPEN_ACL, EventKind, State
from quorate.protocol.extensions import Granted, encode_granted
from quorate.protocol.groups import Presence
from quorate.protocol.jute import LONG, encode_buffer, encode_strings
from quorate.protocol.shards import first_map
from quorate.protocol.zookeeper import STAT, ErrorCode, EventType, OpCode
from support import scripted_groups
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
    register(story, 1, b"/late/e")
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


def register(story, group, path):
    part = requests.create_part(path, b"", OPEN_ACL, ephemeral=True)
    story.submit(requests.create(part, path, path.decode()))
    line = story[1] if group == 1 else story[group].accept()
    line.answer(encode_buffer(path) + stat())
    story.states.clear()


def wait_for_dial(story, group):
    while story[group].core._phase is not Phase.DIALLING:
        story.pass_time(10)


def test_a_hold_outlasts_the_founding_of_its_group():
    """The layout comes as an event, on a connection that began with a single cluster."""
    story = GroupStory(connect=False)
    layout, story[1].layout = story[1].layout, None
    story[1].accept()
    lock = hold(story)
    left_ms, story[1].layout = lock.sure_for_ms(story.now_ms), layout
    story[1].announce(SHARDS)
    assert lock.sure_for_ms(story.now_ms) == left_ms > 0


def test_handshakes_at_the_target_renew_no_hold():
    """The move comes between a handshake and its ``negotiate``, and no claim ever gets through."""
    story = GroupStory()
    lock = hold(story)
    story.submit(requests.get(b"/two", "/two"))
    by_hand(story[2])
    story[2].accept(8)
    story[1].announce(LATER)
    for _ in range(3):
        story.pass_time(TIMEOUT_MS // 3)
        story[2].break_off()
        wait_for_dial(story, 2)
        story[2].accept(8)
    assert lock.lost


def test_a_hold_takes_on_the_shorter_timeout_of_its_new_group(monkeypatch):
    """It is probed in time there."""
    story = GroupStory()
    lock, story.shards = hold(story), LATER
    story[1].announce(LATER)
    monkeypatch.setattr(scripted_groups, "TIMEOUT_MS", 2_000)
    story[2].accept(8).answer(stat())
    story.pass_time(600)
    assert lock.own_until_ms < story.now_ms + 2_000
    assert "CLAIM" in story[2].opcodes


def test_an_unreached_target_is_reported_and_claimed_for_a_removed_source(monkeypatch):
    """SUSPENDED comes before the ephemerals expire, and the late claim has their password."""
    story, password = GroupStory(connect=False), PASSWORD[:-1] + b"2"
    story.shards = first_map(3).placing(b"/two", 2)
    story[1].layout = story[1].layout._replace(shards=story.shards)
    story[1].accept()
    with monkeypatch.context() as patch:
        patch.setattr(scripted_groups, "PASSWORD", password)
        register(story, 2, b"/two/e")
    story[1].announce(shards := story.shards.placing(b"/two", 3))
    story[1].announce(shards := shards.with_groups([1, 3]))
    assert story.states == []
    story.pass_time(TIMEOUT_MS * 2 // 3)
    assert story.states == [State.SUSPENDED]
    story.pass_time(2 * TIMEOUT_MS)
    wait_for_dial(story, 3)
    claims = by_hand(story[3])
    layout = story[3].layout._replace(shards=shards)
    story[3].accept().answer(encode_granted(Granted(0, 1 << 20, 1 << 20, layout)))
    story.pass_time(200)
    while claims():
        story[3].answer(LONG.pack(99) if password in claims()[0].body else b"")
    assert story.states[-2:] == [State.LOST, State.CONNECTED]


def test_ephemerals_are_listed_after_their_claim():
    """The source no longer has one that moved during the call."""
    story = GroupStory()
    register(story, 1, b"/late/e")
    listing = story.submit(requests.ephemerals(b"/", "/"))
    story[1].announce(LATER)
    story[1].answer(encode_strings([]))
    story[2].accept()
    story.pass_time(100)
    story[1].answer(encode_strings([]))
    story[2].answer(encode_strings([b"/late/e"]))
    assert story.outcome(listing) == ["/late/e"]


def test_a_cut_that_is_unsupported_repeats_no_other_write():
    """A cluster whose upgrade is unfinished has applied the numbered write behind it."""
    story = GroupStory(connect=False)
    story[1].layout = None
    story[1].accept()
    story.submit(cuts.cut(1, 0))
    behind = write(story, "/a")
    story[1].answer(error=ErrorCode.UNIMPLEMENTED)
    story[1].answer(stat())
    assert (behind.is_settled, behind.sendings) == (True, 1)
