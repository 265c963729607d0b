"""Every request that clients may send, once: its answer's error and shape; and those they may not.

What the requests do is tested elsewhere; here a missing row would show, and a body of another
length, which clients that check lengths mind.
"""

from struct import pack

import pytest

from quorate.protocol.zookeeper import ErrorCode, OpCode

from .conftest import OPEN_ACL, text

STAT = 68
END = pack(">i?i", -1, True, -1)
FLAGS = pack(">i", 0)
TTL = pack(">iq", 5, 1_000)
NODE = text(b"/new") + text(b"data") + OPEN_ACL
WATCH = text(b"/a") + b"\1"

ROWS = [
    (OpCode.CREATE, NODE + FLAGS, 0, 8),
    (OpCode.DELETE, text(b"/a") + pack(">i", -1), 0, 0),
    (OpCode.EXISTS, WATCH, 0, STAT),
    (OpCode.GET_DATA, WATCH, 0, 4 + 5 + STAT),
    (OpCode.SET_DATA, text(b"/a") + text(None) + pack(">i", 0), 0, STAT),
    (OpCode.GET_ACL, text(b"/a"), 0, len(OPEN_ACL) + STAT),
    (OpCode.SET_ACL, text(b"/a") + OPEN_ACL + pack(">i", 0), 0, STAT),
    (OpCode.GET_CHILDREN, text(b"/") + b"\1", 0, 4 + 4 + 1 + 4 + 9),
    (OpCode.SYNC, text(b"/a"), 0, 6),
    (OpCode.PING, b"", 0, 0),
    (OpCode.GET_CHILDREN2, text(b"/") + b"\1", 0, 4 + 4 + 1 + 4 + 9 + STAT),
    (OpCode.MULTI, END, 0, len(END)),
    (OpCode.CREATE2, NODE + FLAGS, 0, 8 + STAT),
    (OpCode.RECONFIG, text(None) * 3 + pack(">q", -1), ErrorCode.NO_AUTH, 0),
    (OpCode.CHECK_WATCHES, text(b"/a") + pack(">i", 3), ErrorCode.NO_WATCHER, 0),
    (OpCode.REMOVE_WATCHES, text(b"/a") + pack(">i", 3), ErrorCode.NO_WATCHER, 0),
    (OpCode.CREATE_CONTAINER, NODE + pack(">i", 4), 0, 8 + STAT),
    (OpCode.CREATE_TTL, NODE + TTL, 0, 8 + STAT),
    (
        OpCode.MULTI_READ,
        pack(">i?i", 4, False, -1) + text(b"/a") + b"\0" + END,
        0,
        9 + 4 + 5 + STAT + len(END),
    ),
    (OpCode.SET_WATCHES, pack(">qiii", 0, 0, 0, 0), 0, 0),
    (OpCode.GET_EPHEMERALS, text(b"/"), 0, 4),
    (OpCode.GET_ALL_CHILDREN_NUMBER, text(b"/"), 0, 4),
    (OpCode.SET_WATCHES2, pack(">qiiiii", 0, 0, 0, 0, 0, 0), 0, 0),
    (OpCode.ADD_WATCH, text(b"/a") + pack(">i", 1), 0, 4),
    (OpCode.WHO_AM_I, b"", 0, 4 + 4 + 2 + 4 + 8),
    (OpCode.NEGOTIATE, bytes(20), 0, 25),
    (OpCode.CLOSE_SESSION, b"", 0, 0),
]
ELSEWHERE = {OpCode.CHECK, OpCode.AUTH, OpCode.SASL, OpCode.ONCE, OpCode.CALL, OpCode.ASK}
ELSEWHERE |= {opcode for opcode in OpCode if opcode >= OpCode.PREPARE}
"""Tested with what they are about: closing, identities, exactly-once writes, objects, groups."""
INTERNAL = [OpCode.DELETE_CONTAINER, -1, 0, -10, 10, 99, 500, 507]
"""ZooKeeper's servers send these to each other, ClickHouse's clients to ClickHouse, or nobody."""


@pytest.mark.parametrize(("opcode", "body", "error", "length"), ROWS, ids=lambda row: str(row)[:24])
def test_a_request_has_the_answer_that_clients_expect(cluster, frames, opcode, body, error, length):
    """Its xid, its error code, and a body of the right length."""
    client = cluster.connected()
    client.ask(frames.create(1, b"/a", b"value"))
    (reply,) = client.ask(frames.request(2, opcode, body))
    xid = -2 if opcode == OpCode.PING else 2
    assert (reply.xid, reply.error, len(reply.body)) == (xid, error, length)


def test_every_opcode_has_its_row():
    """A new opcode is added here too."""
    assert {row[0] for row in ROWS} | ELSEWHERE | {OpCode.DELETE_CONTAINER} == set(OpCode)


@pytest.mark.parametrize("opcode", INTERNAL)
def test_what_clients_may_not_send_is_refused(cluster, frames, opcode):
    """Alone it is unimplemented and the next request is served; in a multi nothing happens."""
    client = cluster.connected()
    client.ask(frames.create(1, b"/c", flags=4))
    refused, served = client.ask(frames.request(2, opcode, text(b"/c")) + frames.exists(3, b"/c"))
    assert (refused.error, served.error) == (ErrorCode.UNIMPLEMENTED, 0)
    part = pack(">i?i", opcode, False, -1) + text(b"/c")
    (multi,) = client.ask(frames.request(4, OpCode.MULTI, part + END))
    assert multi.error == ErrorCode.MARSHALLING_ERROR
    assert b"/c" in cluster.service().tree.znodes


@pytest.mark.parametrize("opcode", [OpCode.CREATE, OpCode.CREATE2])
@pytest.mark.parametrize(
    ("flags", "error"),
    [(0, 0), (1, 0), (2, 0), (3, 0), (4, 0), (5, -8), (6, -8), (7, -8), (-1, -8)],
)
def test_the_flags_of_create(cluster, frames, opcode, flags, error):
    """A TTL cannot be given with these two, so 5 and 6 are bad arguments."""
    client = cluster.connected()
    (reply,) = client.ask(frames.request(1, opcode, NODE + pack(">i", flags)))
    assert reply.error == error
