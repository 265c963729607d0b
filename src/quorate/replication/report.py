"""The report that a member sends to the other members, and its bytes.

    notice   ~8 | ~sender's time | ~echo | body
    body     ~JSON, in ASCII, padded with blanks to a multiple of 8 bytes

The echo is the time in the receiver's last notice plus the time since it arrived, or 0. So the
receiver's clock is ahead of it by one round trip.

``~`` inverts every bit, so that the notice reads as negative 64-bit numbers like the others of its
channel (``timekeeper.py``). Unknown keys are ignored.

Invariant: a decoded report is bounded, and its texts are printable.
"""

import json
from dataclasses import dataclass
from struct import Struct
from typing import Any, Final

from quorate.errors import RemoteProtocolError
from quorate.replication.tolerance import Verdict, Weakness

REPORT: Final = (~8).to_bytes(8, signed=True)
REASON_LENGTH_MAX: Final = 300
WEAKNESSES_MAX: Final = 64

_HEAD: Final = Struct(">8sqq")
_MESSAGE_LENGTH_MAX: Final = 1000
_BYTES_MAX: Final = 2 << 20
_TIME_MS_MAX: Final = 1 << 60
_INVERTED: Final = bytes(range(255, -1, -1))


@dataclass(frozen=True, slots=True)
class Report:
    """What a member says of itself.

    Attributes:
        condition: what is wrong with its disk or its copy (``health.CONDITIONS``); empty: nothing.
        linked: the voters that it has a connection to, and hears from in time.
        reasons: why it has no link to others, where it knows; for a node in ``linked``, why a new
            link would fail.
        epoch: in which it leads; 0 if it does not.
        verdict: a leader's.
        release: which it runs.
        signs: a leader's, against the health of members; None in a follower's report.
    """

    condition: str
    linked: tuple[int, ...]
    reasons: tuple[tuple[int, str], ...] = ()
    epoch: int = 0
    verdict: Verdict | None = None
    release: str = ""
    signs: tuple[tuple[int, str], ...] | None = None


def excerpt(text: str, length_max: int) -> str:
    """The start of a text, with blanks for control characters: escapes would lengthen it."""
    return "".join([each if each.isprintable() else " " for each in text[:length_max]])


def join_notice(time_ms: int, echo_ms: int, body: bytes) -> bytes:
    """The payload of a notice."""
    return _HEAD.pack(REPORT, ~time_ms, ~echo_ms) + body


def split_notice(notice: bytes) -> tuple[int, int, bytes]:
    """Time, echo and body of a notice that starts with ``REPORT``.

    Raises:
        RemoteProtocolError: it is malformed.
    """
    if not _HEAD.size < len(notice) <= _BYTES_MAX:
        raise RemoteProtocolError(f"a report of {len(notice)} bytes; at most {_BYTES_MAX}")
    _, time, echo = _HEAD.unpack_from(notice)
    if not (0 <= ~time < _TIME_MS_MAX and 0 <= ~echo < 2 * _TIME_MS_MAX):
        raise RemoteProtocolError("a malformed report")
    return ~time, ~echo, notice[_HEAD.size :]


def encode_report(report: Report) -> bytes:
    """The body of a notice."""
    fields: dict[str, object] = {"condition": report.condition, "linked": report.linked}
    if report.reasons:
        fields["reasons"] = report.reasons
    if report.release:
        fields["release"] = report.release
    if report.signs is not None:
        fields["signs"] = report.signs
    if report.verdict is not None:
        weaknesses = report.verdict.weaknesses[:WEAKNESSES_MAX]
        fields["epoch"] = report.epoch
        fields["tolerates"] = report.verdict.tolerates
        fields["weaknesses"] = [(each.kind, each.nodes, each.message) for each in weaknesses]
    text = json.dumps(fields, separators=(",", ":")).encode()
    return (text + b" " * (-len(text) % 8)).translate(_INVERTED)


def decode_report(body: bytes) -> Report:
    """Read the body of a notice.

    Raises:
        RemoteProtocolError: it is malformed.
    """
    try:
        return _read(json.loads(body.translate(_INVERTED)))
    except ValueError, TypeError, KeyError, AttributeError, RecursionError:
        raise RemoteProtocolError("a malformed report") from None


def _read(fields: Any) -> Report:
    verdict = None
    if "tolerates" in fields:
        weaknesses = [
            Weakness(_text(kind), _numbers(nodes), _text(message, _MESSAGE_LENGTH_MAX))
            for kind, nodes, message in fields["weaknesses"][:WEAKNESSES_MAX]
        ]
        verdict = Verdict(_number(fields["tolerates"]), tuple(weaknesses))
    reasons = [(_number(node), _text(reason)) for node, reason in fields.get("reasons", ())]
    signs = None
    if "signs" in fields:
        signs = tuple([(_number(node), _text(kind)) for node, kind in fields["signs"]])
    return Report(
        _text(fields["condition"]),
        _numbers(fields["linked"]),
        tuple(reasons),
        _number(fields.get("epoch", 0)),
        verdict,
        _text(fields.get("release", "")),
        signs,
    )


def _number(value: object) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value < 1 << 64:
        raise ValueError(value)
    return value


def _numbers(values: Any) -> tuple[int, ...]:
    return tuple([_number(value) for value in values])


def _text(value: object, length_max: int = REASON_LENGTH_MAX) -> str:
    if not isinstance(value, str):
        raise TypeError(value)
    return excerpt(value, length_max)
