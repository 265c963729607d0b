"""Everything wrong that a client can send, and what it gets for it: the table of the fuzz tests.

Used against the pure service and against real nodes. ``CLOSED``: the connection ends without an
answer. ``WAITS``: nothing happens until a timeout. A number: the error of the reply with xid 7,
after which the connection goes on.
"""

from struct import pack
from typing import NamedTuple

from quorate.protocol.jute import encode_buffer
from quorate.protocol.zookeeper import MULTI_END, MULTI_HEADER, ErrorCode, encode_request

CLOSED = "closed"
WAITS = "waits"
XID = 7
OPEN_ACL = pack(">ii", 1, 31) + encode_buffer(b"world") + encode_buffer(b"anyone")
REQUEST_MAX = 1048575


class Case(NamedTuple):
    """One kind of nonsense."""

    name: str
    sent: bytes
    outcome: str | int


def handshake(session_id: int = 0, password: bytes = bytes(16)) -> bytes:
    """A ConnectRequest with its length."""
    body = pack(">iqiq", 0, 0, 10_000, session_id) + encode_buffer(password) + b"\0"
    return encode_buffer(body)


def create(path: bytes, data: bytes = b"", flags: int = 0) -> bytes:
    """The body of a create."""
    return encode_buffer(path) + encode_buffer(data) + OPEN_ACL + pack(">i", flags)


def request(opcode: int, body: bytes = b"") -> bytes:
    """A request with the xid that everybody looks for."""
    return encode_request(XID, opcode, body)


BEFORE_THE_HANDSHAKE = (
    Case("half a handshake", handshake()[:20], WAITS),
    Case("one byte", b"\0", WAITS),
    Case("a negative length", pack(">i", -1) + bytes(44), CLOSED),
    Case("no length", pack(">i", 0) * 20, CLOSED),
    Case("a huge length", pack(">i", 2**31 - 1) + b"x" * 1_000, CLOSED),
    Case("every byte there is", bytes(range(256)) * 64, CLOSED),
    Case("HTTP", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", CLOSED),
    Case("TLS", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(500), CLOSED),
    Case("SSH", b"SSH-2.0-OpenSSH_9.2\r\n", CLOSED),
    Case("a very long password", handshake(password=bytes(2_000)), CLOSED),
    Case("a password of negative length", handshake()[:28] + pack(">i", -9) + bytes(17), CLOSED),
    Case("a request instead", request(1, create(b"/early")), CLOSED),
)

_ODD_PATHS = {
    "nothing": b"",
    "no slash": b"a",
    "two slashes": b"//a",
    "a slash at the end": b"/zookeeper/",
    "this directory": b"/.",
    "the directory above": b"/..",
    "a NUL": b"/a\0b",
    "a control character": b"/a\x1fb",
    "a surrogate": b"/\xed\xa0\x80",
    "no UTF-8": b"/\xff\xfe",
    "100 kB": b"/" + b"x" * 100_000,
}

AFTER_THE_HANDSHAKE = (
    *(
        Case(f"a request of {length} bytes", pack(">i", length) + bytes(64), CLOSED)
        for length in (-(2**31), -1, 0, 7, REQUEST_MAX + 1, 2**31 - 1)
    ),
    Case("a request that never ends", pack(">iii", 1_000_000, 1, 1) + bytes(1_000), WAITS),
    Case("an unknown opcode", request(4711), int(ErrorCode.UNIMPLEMENTED)),
    Case("an opcode of servers", request(20, create(b"/a")), int(ErrorCode.UNIMPLEMENTED)),
    Case("check alone", request(13, encode_buffer(b"/") + pack(">i", 0)), CLOSED),
    *(
        Case(f"create at {name}", request(1, create(path)), int(ErrorCode.BAD_ARGUMENTS))
        for name, path in _ODD_PATHS.items()
    ),
    Case("a way out of the tree", request(1, create(b"/../../etc/passwd")), int(ErrorCode.NO_NODE)),
    Case("a create of flags 99", request(1, create(b"/f", flags=99)), int(ErrorCode.BAD_ARGUMENTS)),
    *(
        Case(f"{name} in opcode {opcode}", request(opcode, body), int(ErrorCode.MARSHALLING_ERROR))
        for name, body in {
            "no body": b"",
            "a path of negative length": pack(">i", -5) + bytes(40),
            "a path longer than the request": pack(">i", 2**31 - 1) + b"/a",
        }.items()
        for opcode in (1, 2, 4, 5, 7, 8, 14)
    ),
    Case(
        "data longer than the request",
        request(5, encode_buffer(b"/a") + pack(">i", 2**30) + b"x"),
        int(ErrorCode.MARSHALLING_ERROR),
    ),
    Case(
        "an ACL of two thousand million entries",
        request(1, encode_buffer(b"/a") + encode_buffer(b"") + pack(">i", 2**31 - 1) + bytes(50)),
        int(ErrorCode.MARSHALLING_ERROR),
    ),
    Case(
        "a multi without an end",
        request(14, MULTI_HEADER.pack(2, False, -1) + encode_buffer(b"/a") + pack(">i", -1)),
        int(ErrorCode.MARSHALLING_ERROR),
    ),
    Case(
        "a multi in a multi",
        request(14, MULTI_HEADER.pack(14, False, -1) + MULTI_END + MULTI_END),
        int(ErrorCode.MARSHALLING_ERROR),
    ),
    Case(
        "a multi of 40,000 checks",
        request(
            14,
            (MULTI_HEADER.pack(13, False, -1) + encode_buffer(b"/") + pack(">i", -1)) * 40_000
            + MULTI_END,
        ),
        0,
    ),
    Case("watches without a list", request(101, pack(">qi", 0, 2**31 - 1)), -5),
    Case(
        "50,000 watches at once",
        request(
            101,
            pack(">qi", 0, 0)
            + pack(">i", 50_000)
            + b"".join(encode_buffer(b"/none/%d" % number) for number in range(50_000))
            + pack(">i", 0),
        ),
        0,
    ),
    Case("a watch of kind 9", request(106, encode_buffer(b"/") + pack(">i", 9)), -5),
    Case(
        "a watch to be removed that is none", request(18, encode_buffer(b"/") + pack(">i", 3)), -121
    ),
)
