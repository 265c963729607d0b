"""Where a cache of 0.3.0 has the lock of its znode, and how a client asks for it.

    /__caches__/HASH        the *common* lock, until an access policy is enabled
    TOP/__caches__/_HASH    from then on; TOP is the znode or a path above it

    question    string the cached znode | string the lock that the client uses
    answer      string lock | boolean readers | boolean writers | strings locks of other groups
                [ | boolean closed ]

The name is a hash, because an ACL may hide the znode's name.
"""

import re
from hashlib import sha256
from typing import Final, NamedTuple

from quorate.protocol.jute import Reader, encode_buffer, encode_strings
from quorate.protocol.recipe_layout import SHARED

FOLDER: Final = b"/__caches__"

FOR_A_WRITER: Final = b"w"
"""The data of a lock below a TOP that a writer has created; it may use a quota's reserve."""

_HOLD: Final = re.compile(rb"(?:^/__caches__/|/__caches__/_)[0-9a-f]{32}/[^/]+\Z")
_COMMON_HOLD: Final = re.compile(rb"/__caches__/[0-9a-f]{32}/")


class Survey(NamedTuple):
    """What one group knows of the locks of a cached znode.

    Attributes:
        lock: the one to use, by this group's policy.
        has_readers, has_writers: there may be such contenders at a lock other than the client's.
        unseen: the possible locks that this group does not own.
        is_closed: those that it owns have no reader, and admit none; told if no lock is used.
    """

    lock: bytes
    has_readers: bool
    has_writers: bool
    unseen: list[bytes]
    is_closed: bool = False


def common_lock(path: bytes) -> bytes:
    """The lock of a cached znode while no access policy is enabled."""
    return FOLDER + b"/" + sha256(path).hexdigest()[:32].encode()


def lock_below(top: bytes, common: bytes) -> bytes:
    """The lock below ``top`` that replaces this common lock."""
    return top.rstrip(b"/") + FOLDER + b"/_" + common[-32:]


def is_hold(path: bytes) -> bool:
    """Whether this is the path of a contender for the lock of some cached znode."""
    return FOLDER in path and _HOLD.search(path) is not None


def is_common_hold(path: bytes) -> bool:
    """Whether this is the path of a contender for a common lock."""
    return _COMMON_HOLD.match(path) is not None


def is_for_a_reader(path: bytes, data_bytes: int) -> bool:
    """Whether a new znode below ``TOP/__caches__`` is a reader's hold, or a lock made for one."""
    name = path.rpartition(b"/")[2]
    return SHARED.encode() in name if is_hold(path) else name[:1] == b"_" and not data_bytes


def encode_survey(survey: Survey) -> bytes:
    """The body of the answer."""
    flags = bytes([survey.has_readers, survey.has_writers])
    closed = b"\1" if survey.is_closed else b""
    return encode_buffer(survey.lock) + flags + encode_strings(survey.unseen) + closed


def read_survey(reader: Reader) -> Survey:
    """Decode the answer; raises ``RemoteProtocolError`` if it is malformed."""
    survey = Survey(reader.string(), reader.boolean(), reader.boolean(), reader.strings())
    return survey._replace(is_closed=reader.at < reader.end and reader.boolean())
