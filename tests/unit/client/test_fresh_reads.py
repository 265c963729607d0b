"""Where a node does not say that its reads are linearizable, the client puts a sync before them."""

import pytest

import quorate
from quorate.client.core import requests
from quorate.client.core.shortcut import Shortcut
from quorate.client.core.traffic import Traffic
from quorate.protocol.extensions import (
    OWN_SESSION_PREFIX,
    Granted,
    Reads,
    encode_granted,
    parse_negotiate,
)
from quorate.protocol.zookeeper import ErrorCode, OpCode
from support.mutants import catches, rewritten
from support.scripted_service import PASSWORD, Story

OWN = OWN_SESSION_PREFIX + bytes(11)
SYNC, GET = OpCode.SYNC, OpCode.GET_DATA


def connected(reads: Reads | None, *, reads_locally: bool = False) -> Story:
    """To a node that answers this in the negotiation, or to ZooKeeper."""
    story = Story(reads_locally=reads_locally)
    story.accept(password=PASSWORD if reads is None else OWN)
    if reads is not None:
        asked = story.answer(encode_granted(Granted(0, 1 << 20, 1 << 20, reads=reads)))
        assert parse_negotiate(asked.body).reads_locally is reads_locally
    return story


def get():
    return requests.get(b"/a", "/a")


def sent(story: Story, *calls) -> list[int]:
    for request in calls:
        story.core.submit(request, story.now_ms)
    return [asked.opcode for asked in story.turn()]


@catches(rewritten(Traffic._before_read, "self.sync()", "pass"))
@pytest.mark.parametrize("reads", [None, Reads.UNKNOWN])
def test_reads_follow_a_sync_on_zookeeper_and_on_older_nodes(reads):
    """Reads that wait together share one, but a later read must not rely on it."""
    story = connected(reads)
    shortcut = Shortcut(story.core)
    assert not shortcut.encode(shortcut.start, get())
    assert sent(story, get(), get()) == [SYNC, GET, GET]
    assert sent(story, get()) == [SYNC, GET]
    assert sent(story, requests.sync(b"/", "/"), get()) == [SYNC, GET]


@pytest.mark.parametrize(
    ("reads", "reads_locally"),
    [(Reads.FRESH, False), (Reads.LOCAL, False), (Reads.UNKNOWN, True), (None, True)],
)
def test_no_sync_is_sent_if_reads_are_fresh_or_somebody_chose_local_ones(reads, reads_locally):
    """The node's operator may choose that, or the client."""
    assert sent(connected(reads, reads_locally=reads_locally), get()) == [GET]


def test_a_read_behind_a_refused_sync_is_sent_again():
    """Its answer could be stale."""
    story = connected(None)
    sent(story, get())
    story.answer(error=ErrorCode.THROTTLED_OP)
    story.pass_time(100)
    story.accept()
    assert [asked.opcode for asked in story.asked] == [SYNC, GET]
    assert not story.finished


@pytest.mark.parametrize("connect", [quorate.connect, quorate.connect_sync])
def test_an_unknown_kind_of_reads_is_refused(connect):
    """The message names the two kinds."""
    with pytest.raises(quorate.UsageError, match='"linearizable" or "local", not \'lease\''):
        connect("127.0.0.1:1", reads="lease")
