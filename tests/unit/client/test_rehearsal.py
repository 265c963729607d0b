"""A lock that a calling thread takes itself, compared with what the session does."""

import pytest

from quorate.client.core import requests
from quorate.client.core.lease import Lease
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Stage
from quorate.client.core.rehearsal import Rehearsal, after_release, may_rehearse
from quorate.client.core.shortcut import Shortcut
from quorate.protocol.jute import Reader, encode_buffer
from quorate.protocol.lock_grants import BLOCKED, GRANTED, UNDECIDED, VERDICT_EVENT, encode_ruling
from quorate.protocol.zookeeper import ErrorCode, EventType, OpCode, encode_event, encode_reply
from support.mutants import catches
from support.scripted_contest import ephemeral
from support.scripted_service import stat
from unit.client.test_shortcut import quiet, write

GRANT, DOUBT, DELETED = VERDICT_EVENT + GRANTED, VERDICT_EVENT + UNDECIDED, EventType.DELETED


class Attempt:
    """A rehearsal that has got both replies, then each of ``events`` while it wanted more."""

    def __init__(self, verdict, *events, story=None, late_ms=0, **options):
        self.story = story = story or quiet()[0]
        story.core.grants_locks = True
        self.shortcut, self.contender = Shortcut(story.core), ContenderCore("/l", **options)
        xid = self.shortcut.start.xid
        assert may_rehearse(self.shortcut, self.contender, story.now_ms)
        rehearsal = Rehearsal(self.shortcut, self.shortcut.start, self.contender, story.now_ms)
        self.sent = rehearsal.data
        self.path = Reader(self.sent[32:]).string() + b"0000000001"
        data = encode_reply(xid + 1, 5, 0, encode_buffer(self.path) + ephemeral(czxid=5))
        if verdict < 0:
            data += encode_reply(xid + 2, -1, verdict)
        else:
            data += encode_reply(
                xid + 2, 5, 0, encode_ruling(verdict, (verdict and self.path[3:]) or b"")
            )
        waits = rehearsal.advance(data, story.now_ms)
        if events:
            data += b"".join(encode_event(each, self.path) for each in events)
            assert not (waits and rehearsal.advance(data, story.now_ms + late_ms))
        self.received, self.held = data, rehearsal.finish(data)
        assert (self.contender.stage, self.contender.path) == (Stage.WAITING, "")

    def commit(self):
        at, changes = self.held
        vars(self.contender).update(changes)
        return at

    def replay(self):
        """Let the session start the contender; return the opcodes that it sends in the end."""
        self.story.core.enter(self.contender, self.story.now_ms)
        assert self.story.core.take().out == self.sent
        self.story.reply_with(self.received)
        return [each.opcode for each in self.story.asked]


@pytest.mark.parametrize("heard", [(GRANTED,), (BLOCKED, GRANT)])
def test_an_understudy_ends_as_the_contender_would(heard):
    """Both hold without another request, with the same attributes."""
    attempt = Attempt(*heard)
    assert attempt.replay() == []
    assert attempt.contender.is_sure(attempt.story.now_ms)
    assert vars(attempt.contender) | {"was_blocked": heard[0] == BLOCKED} == attempt.held[1]


@pytest.mark.parametrize(
    ("heard", "options", "then"),
    [
        ((BLOCKED,), {}, []),
        ((BLOCKED,), {"wait": False}, [OpCode.ONCE]),  # its delete
        ((UNDECIDED,), {}, [OpCode.MAY_HOLD]),
        ((ErrorCode.UNIMPLEMENTED,), {}, [OpCode.MAY_HOLD]),
        ((BLOCKED, DOUBT), {}, [OpCode.MAY_HOLD]),
        ((BLOCKED, GRANT, DELETED), {}, [OpCode.MAY_HOLD]),
        ((GRANTED, DELETED), {}, [OpCode.MAY_HOLD]),
    ],
)
def test_anything_but_a_grant_is_left_to_the_session(heard, options, then):
    """It sends the same bytes, and misses no event that came with the replies."""
    attempt = Attempt(*heard, **options)
    assert attempt.held is None
    assert attempt.replay() == then
    assert not attempt.contender.was_granted


def test_a_grant_after_the_sessions_next_deadline_is_left_to_it():
    """The process may have been paused while it waited."""
    assert Attempt(BLOCKED, GRANT, late_ms=3_000).held is None


def trusts_any_lease(patches):
    patches.put(Lease, "is_fresh", lambda _self, _now_ms: True)


@catches(trusts_any_lease)
def test_no_hold_begins_on_a_lease_that_may_have_lapsed():
    """One write after a lapse proves too little."""
    story, _ = quiet()
    story.core.lease.proved_ms -= 10_000
    story.submit(write())
    story.answer(stat())
    assert Attempt(GRANTED, story=story).held is None


def forgets_the_holds(patches):
    patches.put(ContenderCore, "resume", lambda _self: None)


@pytest.mark.parametrize("is_deleted", [False, True])
@catches(forgets_the_holds)
def test_the_session_goes_on_with_a_hold_long_before_its_lease_needs_renewal(is_deleted):
    """It ends the hold with the znode, or with the lease."""
    attempt = Attempt(GRANTED)
    at, story, contender = attempt.commit(), attempt.story, attempt.contender
    assert (contender.is_sure(story.now_ms), contender.fence) == (True, 5)
    assert at.until_ms < story.now_ms + story.core.lease.span_ms // 4
    # The session would send a read ahead of this, so it could not take it over.
    assert not attempt.shortcut.encode(at, requests.delete(attempt.path + b"/x", "", None))
    attempt.shortcut.catch_up(at)
    assert story.turn() == []
    if is_deleted:
        story.reply_with(encode_event(DELETED, attempt.path))
    else:
        story.pass_time(8_100)
    assert contender.lost


@pytest.mark.parametrize("is_taken_over", [False, True])
def test_a_release_ends_the_hold_before_it_is_sent(is_taken_over):
    """It expects the event of its own watch. The session can complete it as well."""
    attempt = Attempt(GRANTED)
    at, story, contender = attempt.commit(), attempt.story, attempt.contender
    shortcut, event = attempt.shortcut, encode_event(DELETED, attempt.path)
    delete, before, after = contender.release_aside()
    delete.sent_ms, reply = story.now_ms, encode_reply(at.xid + 1, 6)
    vars(contender).update(before)
    assert not contender.is_sure(story.now_ms)
    for other in (b"", encode_event(DELETED, b"/m"), event * 2):
        assert after_release(shortcut, at, contender, delete, other + reply, story.now_ms) is None
    if is_taken_over:
        shortcut.catch_up(at)
        story.core.leave(contender, story.now_ms)
        assert story.core.take().out == shortcut.encode_write(at, delete)
        story.reply_with(event + reply)
    else:
        at = after_release(shortcut, at, contender, delete, event + reply, story.now_ms)
        vars(contender).update(after)
        shortcut.catch_up(at)
    assert (contender.stage, contender.lost, story.turn()) == (Stage.OUT, "", [])
    assert story.core.is_quiet
    assert not (story.core.participants or story.core.one_shots)
