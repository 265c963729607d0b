"""The bytes of calls and answers (docs/reference/objects.md#protocol).

    CALL, ASK   path buffer | token i64 | class size u16 | ACL size u32 | class | ACL | asked
    asked       method, a space, the arguments as a msgpack map or array
    answer      one tag byte, then what the tag says
    call        log time i64 | date i64 | seed u64 | asked: all that a method can depend on

Answers to commands are replicated state, so their texts and the limits here belong to the feature
level.
"""

from collections.abc import Container, Iterable
from struct import Struct
from typing import Final

REQUEST_HEAD: Final = Struct(">qHI")
CALL_HEAD: Final = Struct(">qqQ")

RESULT: Final = b"r"  # msgpack: the value
RAISED: Final = b"x"  # msgpack: the exception's name, arguments and attributes
PARKED: Final = b"p"  # the name of the child that will hold the answer
FAILED: Final = b"f"  # text: why the call had no effect
INACTIVE: Final = b"i"  # the cluster does not run the class; text, if the node knows why
WITHDRAWN: Final = b"w"
LATER: Final = INACTIVE + b"~"  # text: why nothing happened; send the call again after a pause
UNSURE: Final = b"u"  # padding: the command was applied, but this node's copy may be wrong

RESTING: Final = LATER + b"the method has taken too much of the nodes' time, and rests"
CONVERTING: Final = LATER + b"the object is being converted to new code"

OUT_OF_STEPS: Final = (
    FAILED + b"it needs more steps or memory than a call may have, or recurses too deeply; "
    b"nothing changed"
)

WITHDRAW: Final = b".withdraw"
"""A pseudo-method: cancel the token's call if it is still waiting, else return its answer."""
FORGET: Final = b".forget"
"""Like ``WITHDRAW``, but remove a finished call too."""
ABANDONED: Final = b".abandoned"
"""In place of the class of those two: the caller has left without the answer."""
DESCRIBE: Final = b".describe"
"""A pseudo-query: is the named class active? Without a name: which class has the object?"""
IMPORT: Final = b".import "
"""A pseudo-method of feature level 3: take the state (``imported.py``) after ``IMPORT_HEAD``."""
IMPORT_HEAD: Final = Struct(">qq?")
"""The mzxid of the object to replace, or 0 to create one; its time; whether zlib has packed it."""
SAVED: Final = b".saved"
"""A pseudo-query of level 3. Without a class: ``SAVED_HEAD`` and the object's saved state, if any.

With a class: the class with holders, or the shipped one, that it is or inherits from, if any.
"""
SAVED_HEAD: Final = Struct(">qI")
"""The shape and the declared version of the code that has saved a state."""

RECORD_MARK: Final = b"\xff\xff\xff\xff\0\0\0\0"
"""The prefix that distinguishes an object serialized at feature level 2 from one of level 1."""

STATE_BYTES_MAX: Final = 1 << 20
BASE_BYTES_MAX: Final = 8 * STATE_BYTES_MAX
"""The hard size limit: at level 1 an object can exceed ``STATE_BYTES_MAX`` between saves."""
EXACT_BYTES: Final = 4_096
"""A smaller object under a quota is counted after every command, a larger one at every audit."""
ANSWER_BYTES_MAX: Final = 64 << 10
PARKED_BYTES_MAX: Final = 64 << 10
PARKED_CALLS_MAX: Final = 1_000
PARKED_KINDS_MAX: Final = 256

SESSION_LEASE_MS: Final = 1 << 62
"""In the state of a shipped class, a lease of this length or end lasts as long as a session."""


def failed(reason: str) -> bytes:
    """The answer to a call that had no effect."""
    return FAILED + reason.encode(errors="replace")


def out_of_steps(place: str) -> bytes:
    """``OUT_OF_STEPS`` for a call that was at this place."""
    return OUT_OF_STEPS.replace(b";", f"{place};".encode(errors="replace"))


def place_in(files: Container[str], frames: Iterable[tuple[str, int]]) -> str:
    """`` at shop.py:31`` for the first of these frames that is in one of the files; else empty."""
    for file, line in frames:
        if file in files:
            name = file.rpartition("/")[2].partition("@")[0]  # kept code has a hash behind it
            return f" at {name}:{line}"
    return ""


def ended(verdict: str) -> bytes:
    """The answer to a call that has ended its runner."""
    return failed(f"it {verdict}; nothing changed")


def unconvertible(reason: str) -> bytes:
    """The answer to a call of an object that the active code cannot take over."""
    return failed(
        f"the object cannot be converted to the cluster's code: {reason}. It is unchanged; correct "
        "the class or go back to the earlier one"
    )


def pack_call(asked: bytes, time_ms: int, date_ms: int, seed: int) -> bytes:
    """Prefix an encoded method call with the times and seed that make it repeatable."""
    return CALL_HEAD.pack(time_ms, date_ms, seed) + asked


NO_CALL: Final = pack_call(b"", 0, 0, 0)


def unpack_call(call: bytes) -> tuple[bytes, int, int, int]:
    """Inverse of ``pack_call``: return ``(asked, time_ms, date_ms, seed)``."""
    time_ms, date_ms, seed = CALL_HEAD.unpack_from(call)
    return call[CALL_HEAD.size :], time_ms, date_ms, seed


def method_of(call: bytes) -> str:
    """The name of a call's method, for messages."""
    return call[CALL_HEAD.size :][:100].partition(b" ")[0].decode(errors="replace")
