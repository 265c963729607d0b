"""The client's session core: connections, heartbeats, answers, and what becomes of requests."""

import pytest

from quorate.client.core import requests, sasl
from quorate.client.core.numbering import SILENCES_MAX
from quorate.client.core.watching import WatchInbox
from quorate.client.errors import (
    AuthFailed,
    ClientClosed,
    ConnectionLost,
    ExpiredBefore,
    ExpiredMeanwhile,
    NoNode,
    Overloaded,
    Unreachable,
    UsageError,
)
from quorate.client.values import EventKind, State
from quorate.errors import OutcomeUnknown
from quorate.protocol.extensions import OWN_CLIENT
from quorate.protocol.handshake import encode_connected
from quorate.protocol.jute import encode_buffer
from quorate.protocol.zookeeper import ErrorCode, OpCode, Xid, encode_event, encode_reply
from quorate.protocol.zookeeper_client import PATIENT_SERIALS
from support.scripted_service import PASSWORD, Story, stat


def get(path="/a"):
    return requests.get(path.encode(), path)


def write(path="/a", data=b"x", version=None):
    return requests.set_data(path.encode(), path, data, version)


def create(path="/a/b"):
    part = requests.create_part(path.encode(), b"", [(31, "world", "anyone")])
    return requests.create(part, path.encode(), path)


DATA = b"\0\0\0\1x" + stat()


def ready(**settings):
    story = Story(**settings)
    story.accept()
    return story


def test_a_new_client_asks_for_a_session_and_is_connected():
    """The first handshake has no session; the answer's timeout is the session's."""
    story = Story(timeout_ms=50_000)
    assert len(story.dialled) == 1
    story.accept(timeout_ms=4_000)
    assert story.handshake[:4] == (0, 50_000, 0, OWN_CLIENT)
    assert story.core.session == (7, 4_000)
    assert story.states == [State.CONNECTED]


def test_zk_6_heartbeats_after_a_third_and_another_node_after_two():
    """Idle for a third of its timeout a client pings; silent for two thirds, it moves (ZK-6)."""
    story = ready()
    story.pass_time(2_999)
    assert story.asked == []
    story.pass_time(1)
    assert [(asked.xid, asked.opcode) for asked in story.asked] == [(Xid.PING, OpCode.PING)]
    story.pong()
    for _ in range(20):
        story.pass_time(3_000)
        assert len(story.asked) == 1
        story.pong()
    assert len(story.dialled) == 1
    story.pass_time(5_999)
    assert story.hung_up == 0
    story.pass_time(1)
    assert story.hung_up == 1
    assert len(story.dialled) == 2
    assert story.dialled[0] != story.dialled[1]
    story.accept()
    assert story.handshake.session_id == 7
    assert story.handshake.password == PASSWORD
    assert story.states == [State.CONNECTED, State.SUSPENDED, State.CONNECTED]


def test_zk_5_the_newest_state_seen_is_named_when_going_elsewhere():
    """The handshake names the last zxid, so that a node that lags behind refuses (ZK-5)."""
    story = ready()
    request = story.submit(get())
    story.answer(DATA, zxid=41)
    assert story.outcome(request).data == b"x"
    story.break_off()
    story.accept()
    assert story.handshake.last_zxid_seen == 41


def test_answers_reach_their_requests_in_order():
    """Pipelined requests leave in one go and are answered one after another."""
    story = ready()
    first, second, third = get("/a"), write("/b"), get("/c")
    for request in (first, second, third):
        story.core.submit(request, story.now_ms)
    assert len(story.turn()) == 3
    story.answer(DATA)
    story.answer(stat(9, 4), zxid=9)
    story.answer(error=ErrorCode.NO_NODE)
    assert [asked for asked, _, _ in story.finished] == [first, second, third]
    assert story.outcome(second).version == 4
    assert isinstance(story.outcome(third), NoNode)
    assert story.outcome(third).path == "/c"


def test_an_answer_to_another_request_ends_the_connection():
    """A service that mixes answers up is not believed; the read is asked again elsewhere."""
    story = ready()
    request = story.submit(get())
    story.reply_with(encode_reply(99, 1, 0, DATA))
    assert story.hung_up == 1
    story.pass_time(100)
    story.accept()
    story.answer(DATA)
    assert story.outcome(request).data == b"x"


@pytest.mark.parametrize("junk", [b"\xff" * 30, b"\0\0\0\2ab", b"HTTP/1.1 400 Bad Request\r\n"])
def test_bytes_that_are_no_answer_end_the_connection(junk):
    """Nothing that comes in raises out of the machine."""
    story = ready()
    story.submit(get())
    story.reply_with(junk)
    story.pass_time(1)
    assert story.hung_up == 1


def test_an_untouched_znode_proves_that_a_write_did_not_happen():
    """An ordinary write whose connection broke is sent again only when it cannot have happened."""
    story = ready()
    story.submit(get())
    story.answer(DATA, zxid=20)
    untouched, touched = story.submit(write("/a")), story.submit(write("/b"))
    story.break_off()
    behind = story.submit(get("/c"))
    story.accept()
    assert [asked.opcode for asked in story.asked] == [OpCode.SYNC, OpCode.EXISTS, OpCode.EXISTS]
    story.answer()
    story.answer(stat(20))
    story.answer(stat(21))
    assert isinstance(story.outcome(touched), ConnectionLost)
    assert [asked.opcode for asked in story.asked] == [OpCode.SET_DATA, OpCode.GET_DATA]
    story.answer(stat(22, 1))
    story.answer(DATA)
    assert story.outcome(untouched).version == 1
    assert story.outcome(behind).data == b"x"


def test_the_end_of_a_session_says_of_each_write_what_is_known():
    """Writes belong to their session; reads go on in the next one."""
    story = ready(exactly_once=True)
    sent, read = story.submit(write()), story.submit(get())
    story.break_off()
    waiting = story.submit(create())
    story.accept(session_id=0, timeout_ms=0)
    assert isinstance(story.outcome(sent), ExpiredMeanwhile)
    assert isinstance(story.outcome(waiting), ExpiredBefore)
    assert story.states[-1] is State.LOST
    story.pass_time(1)
    assert story.dialled[-1] == story.dialled[-2]
    story.accept(session_id=8)
    assert story.handshake.session_id == 0
    assert [asked.opcode for asked in story.asked] == [OpCode.GET_DATA]
    story.answer(DATA)
    assert story.outcome(read).data == b"x"


def test_a_session_that_was_replaced_without_a_word_is_noticed():
    """Some services answer a dead session with a new one: that is a loss, too."""
    story = ready()
    story.break_off()
    story.accept(session_id=99)
    assert story.states[-2:] == [State.LOST, State.CONNECTED]


def test_numbered_writes_are_sent_again_with_their_number():
    """The same serial and the same bytes on the next connection, behind a higher mark."""
    story = ready(exactly_once=True)
    requests_ = [story.submit(write("/a", b"%d" % number)) for number in range(3)]
    first = story.answer(stat(5, 1), zxid=5)
    before = list(story.asked)
    story.break_off()
    story.accept()
    again = story.asked
    assert first.opcode == OpCode.ONCE
    assert [asked.body[:8] + asked.body[16:] for asked in again] == [
        asked.body[:8] + asked.body[16:] for asked in before
    ]
    assert [asked.body[8:16] for asked in again] == [(PATIENT_SERIALS + 2).to_bytes(8)] * 2
    assert story.outcome(requests_[0]).version == 1


@pytest.mark.parametrize("overtaken", [0, 2])
def test_a_refused_numbered_write_is_sent_again_as_an_ordinary_one(overtaken):
    """ZooKeeper refuses an unknown opcode at once, even before it has answered earlier reads."""
    story = ready(exactly_once=None)
    reads = [story.submit(get()) for _ in range(overtaken)]
    request = story.submit(write())
    story.reply_with(encode_reply(story.asked[-1].xid, 0, ErrorCode.UNIMPLEMENTED))
    assert "does not support numbered writes" in story.core.last_failure
    story.pass_time(1)
    story.accept()
    for read in reads:
        story.answer(DATA)
        assert story.outcome(read).data == b"x"
    assert story.answer(stat(1, 1)).opcode == OpCode.SET_DATA
    assert story.outcome(request).version == 1


def test_a_service_that_hangs_up_on_numbered_writes_gets_ordinary_ones():
    """After a few connections that ended without a word, the write is in doubt like any other."""
    story = ready(exactly_once=None)
    request = story.submit(write())
    for _ in range(SILENCES_MAX):
        assert story.asked[0].opcode == OpCode.ONCE
        story.break_off()
        story.accept()
    assert [asked.opcode for asked in story.asked] == [OpCode.SYNC, OpCode.EXISTS]
    story.answer()
    story.answer(stat(0))
    assert story.answer(stat(1, 1)).opcode == OpCode.SET_DATA
    assert story.outcome(request).version == 1


def test_requests_have_an_end():
    """Without a connection a request fails in time, and says whether it can have happened."""
    story = ready(request_timeout_ms=2_000, exactly_once=True)
    sent, read = story.submit(write()), story.submit(get())
    story.break_off()
    story.pass_time(500)
    waiting = story.submit(write())
    story.pass_time(1_399)
    assert story.outcome(sent) is None
    story.pass_time(1)
    assert isinstance(story.outcome(sent), ConnectionLost)
    assert isinstance(story.outcome(read), Unreachable)
    story.pass_time(600)
    assert isinstance(story.outcome(waiting), Unreachable)


def test_what_nobody_waits_for_is_not_sent():
    """A request that was given up before it left never leaves; its neighbours are not disturbed."""
    story = ready()
    story.break_off()
    given_up, kept = story.submit(write("/a")), story.submit(write("/b"))
    story.core.give_up(given_up)
    story.accept()
    assert len(story.asked) == 1
    story.answer(stat(3, 1))
    assert story.outcome(kept).version == 1
    assert story.outcome(given_up) is None


def test_credentials_come_first_on_every_connection():
    """Nothing is asked before the identity is claimed; "connected" means that it is accepted."""
    story = Story(credentials=(("digest", b"ann:secret"),))
    request = story.submit(get())
    for _ in range(2):
        story.accept()
        assert [asked.opcode for asked in story.asked] == [OpCode.AUTH, OpCode.GET_DATA]
        assert state_of(story) is State.SUSPENDED
        story.answer()
        assert state_of(story) is State.CONNECTED
        story.break_off()
    story.accept()
    story.answer()
    story.answer(DATA)
    assert story.outcome(request).data == b"x"


def state_of(story):
    return story.core.state


def test_refused_credentials_are_the_end():
    """No node accepts them, so the client gives up instead of trying for ever."""
    story = Story(credentials=(("kerberos", b""),))
    request = story.submit(get())
    for _ in story.core.settings.endpoints:
        story.pass_time(0)
        story.accept()
        story.answer(error=ErrorCode.AUTH_FAILED)
    assert isinstance(story.core.failure, AuthFailed)
    assert isinstance(story.outcome(request), AuthFailed)
    assert story.core.deadline_ms is None
    assert isinstance(story.outcome(story.submit(get())), AuthFailed)


def test_a_closed_client_stays_closed_after_malformed_bytes():
    """Bytes that would make an open client reconnect do not revive a closed one."""
    story = Story(credentials=(("kerberos", b""),))
    for _ in story.core.settings.endpoints:
        story.pass_time(0)
        story.accept()
        story.reply_with(encode_reply(Xid.AUTH, 0, ErrorCode.AUTH_FAILED))
    story.reply_with(b"\xff" * 4)
    story.pass_time(60_000)
    assert story.states == [State.CLOSED]
    assert len(story.dialled) == 3


def test_an_identity_claimed_later_is_claimed_again():
    """``authenticate`` holds for later connections, too."""
    story = ready()
    for _ in range(3):  # claiming it again changes nothing
        story.submit(requests.authenticate("digest", b"ann:secret"))
        claimed = story.answer()
    story.break_off()
    story.accept()
    assert story.asked == [claimed]


def test_closing_ends_the_session_behind_everything_else():
    """What was asked before is answered; then the session is closed, then the connection."""
    story = ready()
    request = story.submit(get())
    story.core.close(story.now_ms)
    story.turn()
    late = story.submit(get())
    assert isinstance(story.outcome(late), ClientClosed)
    story.answer(DATA)
    assert story.outcome(request).data == b"x"
    assert story.asked[0].opcode == OpCode.CLOSE_SESSION
    story.answer()
    assert story.states[-1] is State.CLOSED
    assert story.hung_up == 1


def test_closing_has_an_end_without_an_answer():
    """A service that does not answer cannot hold a client."""
    story = ready()
    sent, read = story.submit(write()), story.submit(get())
    story.core.close(story.now_ms)
    story.pass_time(2_000)
    assert story.states[-1] is State.CLOSED
    assert isinstance(story.outcome(sent), ConnectionLost)
    assert isinstance(story.outcome(read), ClientClosed)


def test_too_much_data_is_refused_before_it_costs_the_connection():
    """A service hangs up on requests that are too long; so they are not sent."""
    story = ready()
    error = story.outcome(story.submit(write(data=bytes(1 << 20))))
    assert isinstance(error, UsageError)
    assert "at most 1048575" in str(error)
    assert story.asked == []


def test_a_full_disk_is_no_loss_of_data():
    """THROTTLED_OP means: nothing happened, later perhaps."""
    story = ready(exactly_once=True)
    request = story.submit(write())
    story.answer(error=ErrorCode.THROTTLED_OP)
    assert isinstance(story.outcome(request), Overloaded)


def test_at_most_so_many_requests_are_under_way():
    """The rest waits until answers come."""
    story = ready(outstanding_max=3)
    for _ in range(8):
        story.submit(get())
    assert len(story.asked) == 3
    story.answer(DATA)
    assert len(story.asked) == 3
    assert len(story.core.traffic) == 7


def watching(story, path="/w", *, recursive=False):
    inbox = WatchInbox(path.encode(), 0, recursive=recursive)
    story.core.watching.add(inbox)
    inbox.is_armed = True
    return inbox


def test_zk_7_watches_are_set_again_before_anything_else():
    """After a reconnection a read cannot show what the watch has not told (ZK-7)."""
    story = ready()
    story.submit(get())
    story.answer(DATA, zxid=30)
    same, other, subtree = (
        watching(story, "/s"),
        watching(story, "/o"),
        watching(story, recursive=True),
    )
    story.reply_with(encode_event(1, b"/w/new", 30))
    assert [event.kind for event in subtree.items] == [EventKind.CREATED]
    story.break_off()
    story.submit(get())
    story.accept()
    opcodes = [asked.opcode for asked in story.asked]
    assert opcodes == [OpCode.SET_WATCHES2, *[OpCode.EXISTS] * 3, OpCode.GET_DATA]
    assert story.asked[0].xid == Xid.SET_WATCHES
    story.answer(zxid=33)
    story.answer(stat(30))
    story.answer(stat(30, pzxid=33))
    story.answer(stat(30))
    assert list(same.items) == []
    assert [event.kind for event in other.items] == [EventKind.MISSED]
    assert [event.kind for event in subtree.items] == [EventKind.CREATED, EventKind.MISSED]


def test_nothing_is_missed_when_nothing_happened():
    """The service's last transaction is the one that was seen: no false alarm."""
    story = ready()
    story.submit(get())
    story.answer(DATA, zxid=30)
    inbox = watching(story, recursive=True)
    story.break_off()
    story.accept()
    story.answer()
    story.answer(error=ErrorCode.NO_NODE)
    assert list(inbox.items) == []


def test_a_new_connection_is_not_congested():
    """The old one was; nobody would ever say that the new one is not."""
    story = ready()
    story.core.traffic.is_congested = True
    story.submit(get())
    assert story.asked == []
    story.break_off()
    story.accept()
    assert len(story.asked) == 1


def test_an_unreadable_answer_ends_request_and_connection():
    """It is not asked for again: the next answer would be no better."""
    story = ready(exactly_once=True)
    first, second = story.submit(write()), story.submit(write())
    story.answer(b"no stat", zxid=3)
    assert isinstance(story.outcome(first), OutcomeUnknown)
    assert story.hung_up == 1
    story.pass_time(100)
    story.accept()
    story.answer(stat(4, 1), zxid=4)
    assert story.outcome(second).version == 1


def test_everybody_hears_of_the_end():
    """Also who waits for an identity that was never accepted."""
    story = ready()
    claim = story.submit(requests.authenticate("digest", b"ann:secret"))
    story.core.close(story.now_ms)
    story.pass_time(2_000)
    assert isinstance(story.outcome(claim), ClientClosed)


def test_a_service_restored_from_a_backup_does_not_lock_clients_out():
    """All nodes hang up on who has seen a later state; at some time that state is gone."""
    story = ready(request_timeout_ms=600_000)
    story.submit(get())
    story.answer(DATA, zxid=5_000)
    inbox = watching(story)
    story.break_off()
    seen = set()
    for _ in range(40):
        while story.core._phase.name != "DIALLING":
            story.pass_time(10)
        story.handshake = None
        story.core.opened(story.now_ms)
        story.turn()
        seen.add(story.handshake.last_zxid_seen)
        if story.handshake.last_zxid_seen == 0:
            break
        story.break_off()
    assert seen == {5_000, 0}
    assert story.now_ms >= 18_000
    story.reply_with(encode_connected(0, 0, bytes(16), has_read_only=True))
    story.pass_time(1)
    story.accept(session_id=9)
    story.answer(zxid=12)
    story.answer(stat(7))
    assert story.states[-2:] == [State.LOST, State.CONNECTED]
    assert [event.kind for event in inbox.items] == [EventKind.MISSED]


def sasl_story():
    """A client with a SASL user that was challenged; the challenge of RFC 2831, section 4."""
    story = Story(sasl=("chris", "secret"))
    request = story.submit(get())
    story.accept()
    assert [(asked.opcode, asked.body) for asked in story.asked] == [(OpCode.SASL, bytes(4))]
    story.answer(encode_buffer(b'realm="r",nonce="n",qop="auth",algorithm=md5-sess,charset=utf-8'))
    assert [asked.opcode for asked in story.asked] == [OpCode.SASL]
    return story, request


def test_nothing_is_said_before_a_sasl_password_is_proved():
    """Both sides know the password; then everything goes on as without SASL."""
    story, request = sasl_story()
    token = story.asked[0].body
    nonce = token.partition(b'cnonce="')[2].partition(b'"')[0]
    expected = sasl.respond(b'realm="r",nonce="n"', "chris", "secret", nonce)
    assert token[4:] == expected.token
    assert story.core.state is State.SUSPENDED
    story.answer(encode_buffer(expected.confirmation))
    assert story.core.state is State.CONNECTED
    story.answer(DATA)
    assert story.outcome(request).data == b"x"


@pytest.mark.parametrize(
    "answer", [{"error": ErrorCode.AUTH_FAILED}, {"body": encode_buffer(b"?")}]
)
def test_a_sasl_password_that_only_one_side_knows_is_the_end(answer):
    """A service that cannot prove itself gets nothing from us, and a refusal by all is final."""
    story, request = sasl_story()
    story.answer(**answer)
    for _ in story.core.settings.endpoints[1:]:
        story.pass_time(0)
        story.accept()
        story.answer(encode_buffer(b'realm="r",nonce="n"'))
        story.answer(**answer)
    assert isinstance(story.outcome(request), AuthFailed)
    assert story.states == [State.CLOSED]


def prove(story, zxid):
    """Go through the whole exchange, with answers that show this state."""
    story.answer(encode_buffer(b'realm="r",nonce="n"'), zxid=zxid)
    nonce = story.asked[0].body.partition(b'cnonce="')[2].partition(b'"')[0]
    expected = sasl.respond(b'realm="r",nonce="n"', "chris", "secret", nonce)
    story.answer(encode_buffer(expected.confirmation), zxid=zxid)


def test_proving_a_password_hides_no_change_from_watches():
    """Its answers show newer states already; what was seen on the last connection counts."""
    story = Story(sasl=("chris", "secret"))
    story.accept()
    prove(story, zxid=30)
    inbox = watching(story)
    story.break_off()
    story.accept()
    prove(story, zxid=40)
    story.answer()
    story.answer(stat(39))
    assert [event.kind for event in inbox.items] == [EventKind.MISSED]


def test_sasl_responses_are_those_of_the_rfc():
    """The example of RFC 2831, section 4."""
    response = sasl.respond(
        b'realm="elwood.innosoft.com",nonce="OA6MG9tEQGm2hh",qop="auth",algorithm=md5-sess',
        "chris",
        "secret",
        b"OA6MHXh6VqTrRk",
        b"imap/elwood.innosoft.com",
    )
    assert b"response=d388dad90d4bbd760a152321f2143af7" in response.token
    assert response.confirmation == b"rspauth=ea40f60335c427b5527b84dbabcdfffd"


def test_writes_that_lose_their_numbers_while_they_wait_are_in_doubt_too():
    """What left on an earlier connection may have happened, also if there was no room for it since.

    The watch takes room on each new connection, so only the first write is sent there again.
    """
    story = ready(exactly_once=None, outstanding_max=3)
    writes = [story.submit(write(path)) for path in ("/a", "/b", "/c")]
    watching(story)
    for _ in range(SILENCES_MAX):
        story.break_off()
        story.accept()
    opcodes = [asked.opcode for asked in story.asked]
    assert opcodes == [OpCode.SET_WATCHES2, OpCode.EXISTS, OpCode.SYNC, *[OpCode.EXISTS] * 3]
    for _ in range(3):
        story.answer(error=ErrorCode.NO_NODE)
    for _ in writes:
        story.answer(stat(8, 1), zxid=8)
    assert all(isinstance(story.outcome(each), ConnectionLost) for each in writes)
    assert story.asked == []


def test_a_service_that_hangs_up_again_and_again_is_left_in_peace():
    """Accepting a session and hanging up at once is no success: waits grow all the same."""
    story = ready()
    story.submit(get())
    begin_ms = story.now_ms
    for _ in range(30):
        story.core.closed("it closed the connection", story.now_ms)
        story.turn()
        while story.core._phase.name != "DIALLING":
            story.pass_time(1)
        story.accept()
    assert story.now_ms - begin_ms > 10_000
    story.pass_time(2_000)
    story.core.closed("it closed the connection", story.now_ms)
    dialled = len(story.dialled)
    story.pass_time(0)
    assert len(story.dialled) == dialled + 1
