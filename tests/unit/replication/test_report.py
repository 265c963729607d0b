"""The bytes of reports."""

import json
from struct import iter_unpack

import pytest

from quorate.errors import RemoteProtocolError
from quorate.protocol.peer import Hello
from quorate.replication.report import (
    REASON_LENGTH_MAX,
    REPORT,
    Report,
    decode_report,
    encode_report,
    join_notice,
    split_notice,
)
from quorate.replication.tolerance import Verdict, Weakness


def body(fields):
    return bytes(255 - each for each in json.dumps(fields).encode())


def test_a_report_arrives_as_it_was_sent():
    """Every 64 bits are negative, so that no release can take them for a session."""
    verdict = Verdict(1, (Weakness("link", (2, 3), "Zürich refuses"),))
    for report in (Report("", ()), Report("disk_full", (2,), ((3, "refusé"),), 7, verdict)):
        notice = join_notice(12, 0, encode_report(report))
        assert all(number < 0 for (number,) in iter_unpack(">q", notice))
        time_ms, echo_ms, rest = split_notice(notice)
        assert (time_ms, echo_ms, decode_report(rest)) == (12, 0, report)


def test_texts_are_short_and_printable_and_new_keys_are_ignored():
    """They end up in terminals and in the log."""
    fields = {"condition": "", "linked": [], "reasons": [[2, "a\x1b\nb" * 999]], "later": 1}
    ((_, reason),) = decode_report(body(fields)).reasons
    assert reason == ("a  b" * 999)[:REASON_LENGTH_MAX]


@pytest.mark.parametrize(
    "fields",
    [
        [],
        7,
        {},
        {"condition": 1, "linked": []},
        {"condition": "", "linked": ["2"]},
        {"condition": "", "linked": [-1]},
        {"condition": "", "linked": [], "reasons": [[1]]},
        {"condition": "", "linked": [], "tolerates": 1},
    ],
)
def test_a_malformed_body_closes_the_link(fields):
    """No other exception leaves, which would stop the node."""
    with pytest.raises(RemoteProtocolError):
        decode_report(body(fields))


@pytest.mark.parametrize("rest", [b"", bytes(24), b"\xff" * (3 << 20)], ids=len)
def test_a_malformed_head_closes_the_link(rest):
    """Too short, with negative times, too long."""
    with pytest.raises(RemoteProtocolError):
        split_notice(REPORT + rest)


def test_the_hello_says_whether_a_node_reports():
    """A release without reports leaves the field out."""
    for reports in (False, True):
        hello = Hello("cluster", 1, "directory", 1, 1, reports=reports)
        assert Hello.decode(hello.encode()) == hello
