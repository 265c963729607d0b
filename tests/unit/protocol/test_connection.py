"""Splitting a client's bytes into frames."""

from struct import pack

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.protocol.connection import ClientConnection, FrameKind
from quorate.protocol.zookeeper import encode_request

HANDSHAKE = pack(">iiqiqi", 45, 0, 0, 0, 0, 16) + bytes(17)
SET = encode_request(1, 5, b"abc")
GET = encode_request(2, 4, b"abc")


def connected(frame_bytes_max=1000):
    connection = ClientConnection(frame_bytes_max)
    assert [kind for kind, _ in connection.receive(HANDSHAKE)] == [FrameKind.CONNECT]
    return connection


def test_neighbouring_writes_stay_one_slice():
    """A chunk of writes is given back as the very bytes that came."""
    connection = connected()
    chunk = SET * 16
    ((kind, frame),) = connection.receive(chunk)
    assert kind is FrameKind.WRITES
    assert frame is chunk


def test_a_read_splits_a_run():
    """Order is kept, and every read stands alone."""
    frames = connected().receive(SET + SET + GET + GET + SET)
    assert [kind for kind, _ in frames] == [
        FrameKind.WRITES,
        FrameKind.READ,
        FrameKind.READ,
        FrameKind.WRITES,
    ]
    assert frames[0][1] == SET + SET


@pytest.mark.parametrize(
    ("opcode", "kind"),
    [
        (-11, FrameKind.CLOSE),
        (9, FrameKind.SYNC),
        (11, FrameKind.PING),
        (100, FrameKind.AUTH),
        (101, FrameKind.WATCH),
        (102, FrameKind.AUTH),
        (20, FrameKind.UNKNOWN),
        (-1, FrameKind.UNKNOWN),
        (13, FrameKind.BROKEN),
    ],
)
def test_requests_are_sorted_by_what_has_to_happen(opcode, kind):
    """Each kind of request has its frame kind; what clients may not send is unknown."""
    assert [k for k, _ in connected().receive(encode_request(1, opcode))] == [kind]


@given(
    requests=st.lists(st.tuples(st.sampled_from([1, 4, 5, 9, 11, 102]), st.binary(max_size=30))),
    cuts=st.lists(st.integers(1, 50), max_size=60),
)
def test_where_chunks_are_cut_does_not_matter(requests, cuts):
    """The bytes of all frames, joined, are the bytes sent, in order, whatever the chunks."""
    stream = b"".join(encode_request(i, opcode, body) for i, (opcode, body) in enumerate(requests))
    whole = connected().receive(stream)
    connection = connected()
    rest, frames = stream, []
    for cut in cuts:
        frames += connection.receive(rest[:cut])
        rest = rest[cut:]
    frames += connection.receive(rest)
    assert b"".join(frame for _, frame in frames) == stream
    reads = [frame for frame in frames if frame[0] is not FrameKind.WRITES]
    assert reads == [frame for frame in whole if frame[0] is not FrameKind.WRITES]
    assert len(connection._held) == 0


@given(chunks=st.lists(st.binary(max_size=300), max_size=20))
def test_never_more_is_held_than_one_frame(chunks):
    """Whatever comes, what waits is shorter than the longest frame; nothing raises."""
    connection = ClientConnection(frame_bytes_max=100)
    for chunk in chunks:
        connection.receive(chunk)
        assert len(connection._held) < 104


@pytest.mark.parametrize("length", [-1, 0, 7, 1001])
def test_a_bad_length_is_found_before_its_frame_has_come(length):
    """Four bytes are enough to refuse it; frames before are delivered, nothing after."""
    connection = connected()
    frames = connection.receive(SET + pack(">i", length))
    assert [kind for kind, _ in frames] == [FrameKind.WRITES, FrameKind.BROKEN]
    assert len(connection._held) == 0
    assert connection.receive(SET) == []


def test_the_longest_frame_is_accepted_and_one_byte_more_is_not():
    """The bound is exact."""
    assert connected().receive(encode_request(1, 5, bytes(992)))[0][0] is FrameKind.WRITES
    assert connected().receive(encode_request(1, 5, bytes(993)))[0][0] is FrameKind.BROKEN


def test_a_slow_sender_of_a_long_frame_costs_linear_time():
    """The scanner looks at a frame when it is whole, not at every byte of it."""
    connection = connected(frame_bytes_max=200_000)
    frame = encode_request(1, 5, bytes(150_000))
    for position in range(len(frame) - 1):
        assert connection.receive(frame[position : position + 1]) == []
    assert connection.receive(frame[-1:]) == [(FrameKind.WRITES, frame)]


def test_four_letter_words_are_told_from_handshakes():
    """Four letters that are a word end the conversation; other letters are garbage."""
    assert ClientConnection().receive(b"ruok\n") == [(FrameKind.WORD, b"ruok")]
    assert ClientConnection().receive(b"wchs") == [(FrameKind.WORD, b"wchs")]
    assert ClientConnection().receive(b"abcd")[0][0] is FrameKind.BROKEN


def test_nothing_follows_close_session():
    """Bytes behind closeSession are not looked at."""
    connection = connected()
    frames = connection.receive(encode_request(1, -11) + SET)
    assert [kind for kind, _ in frames] == [FrameKind.CLOSE]
    assert connection.receive(SET) == []
