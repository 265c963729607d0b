"""The data in the znodes of actors, as msgpack. Data with an unknown field is never rewritten."""

import re
from typing import Final

import msgspec
from msgspec import Struct, msgpack

STATE_BYTES_MAX: Final = 512 << 10
ASKED_BYTES_MAX: Final = 512 << 10
REMINDERS_MAX: Final = 1_000
REMINDERS_BYTES_MAX: Final = 128 << 10
"""For the names and arguments of an actor's reminders together; the record must fit a request."""
NO_ARGUMENTS: Final = b" \x80"

encode: Final = msgpack.encode

_CALL_ID: Final = re.compile("[0-9a-f]{16}-[0-9]+")
_REASON: Final = encode("reason")
_TRACE_HEAD: Final = _REASON + b"\xda"  # a text with a length of 16 bits


class State(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    """The fields of an actor.

    Attributes:
        base: in the encoding of replicated objects (``objects/values/format.py``).
        shape: of the class that wrote it.
        version: which that class declared.
        kept: the fields that it did not know, each as a base of its own.
    """

    base: bytes
    shape: int
    version: int = 1
    kept: dict[str, bytes] = {}


class Reminder(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The next occurrence of a reminder, and its schedule.

    Attributes:
        catches_up: it has ``missed="all"``.
        asked: its call, as in a ``Letter``; empty if it has its method's name and no arguments.
    """

    due_ms: int
    every_ms: int = 0
    cron: str = ""
    zone: str = "UTC"
    catches_up: bool = False
    asked: bytes = b""

    def call(self, name: str) -> bytes:
        """What the reminder with this name asks for."""
        return self.asked or name.encode() + NO_ARGUMENTS


class Record(Struct, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    """An actor's znode.

    Attributes:
        state: None if it has never been saved.
        answers: by the id of each call that may be sent again, its caller's date and its answer.
        forgot_ms: the latest such date among the answers that were dropped unconfirmed.
        reminders: by name.
    """

    state: State | None = None
    answers: dict[str, tuple[int, bytes]] = {}
    forgot_ms: int = 0
    reminders: dict[str, Reminder] = {}


class Letter(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A message; in ``failed`` also a call or a reminder that was set aside.

    Attributes:
        id: ``this_call().id`` of its runs.
        asked: the method's name, a space, and the arguments (``objects/interface.py``).
        sent_ms: its sender's date.
        reason: why its latest run has failed.
        reminder: if set, delivering the letter sets this reminder again and runs nothing.
        name: of that reminder, unless it has its method's.
        due_ms: of a delayed message, the date for the name of its znode.
    """

    id: str
    asked: bytes
    sent_ms: int
    reason: str = ""
    reminder: Reminder | None = None
    name: str = ""
    due_ms: int = 0


class Receipt(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """What an idempotency key was used for (``client/core/actors/receipts.py``), and the answer."""

    fingerprint: bytes
    answer: bytes = b""


class Trial(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Exists while an actor runs jobs that may have ended a worker (``crash_marks.py``).

    Attributes:
        letter: the job, if it has the trial to itself.
        mail: that job's name in the inbox, if it is a message.
        is_alone: no other job of the worker runs under such a trial.
        strikes: what counts against the job if this znode is found.
        fingerprint: for the job's ``Receipt``, if it is a call with an idempotency key.
    """

    letter: Letter | None = None
    mail: str = ""
    is_alone: bool = False
    strikes: int = 0
    fingerprint: bytes = b""


def decode[T](data: bytes, kind: type[T]) -> T | None:
    """None if somebody else, or a later release, has written the data."""
    try:
        return msgpack.decode(data, type=kind)
    except msgspec.DecodeError, UnicodeError, RecursionError:
        return None


def encode_letter(letter: Letter, trace: bytes) -> bytes:
    """Encode a letter with the context of its sender's span, which is ASCII and may be empty.

    A worker runs no letter that has an unknown field. So a stored letter has the context as a
    first value of the key ``reason``, which then comes again; ``decode`` keeps the last value.
    """
    data = encode(letter)
    if not trace:
        return data
    hidden = _TRACE_HEAD + len(trace).to_bytes(2) + trace + _REASON + encode("")
    return bytes([data[0] + 2]) + hidden + data[1:]  # the first byte counts the map's entries


def trace_of(data: bytes) -> bytes:
    """The context in a letter of ``encode_letter``; empty if it has none."""
    if not data.startswith(_TRACE_HEAD, 1):
        return b""
    start = 1 + len(_TRACE_HEAD) + 2
    return data[start : start + int.from_bytes(data[start - 2 : start])]


def is_plain_call(letter: Letter) -> bool:
    """Whether it is a call without an idempotency key, whose id is a caller's and a number."""
    return letter.reminder is None and _CALL_ID.fullmatch(letter.id) is not None


def method_of(asked: bytes) -> str:
    """The name of a call's method."""
    return asked[:256].partition(b" ")[0].decode(errors="replace")
