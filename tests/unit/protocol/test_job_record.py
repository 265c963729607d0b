"""The record of a periodic job."""

import json

import pytest

from quorate.protocol import job_record
from quorate.protocol.job_record import Failure, JobRecord, Occurrence, decode, encode

STORED = (
    b'{"schedule": "every 1h", "settled_ms": 3600000, "next_due_ms": 7200000, "last": {"due_ms": '
    b'3600000, "started_ms": 3600002, "by": "web:7", "fence": 9, "outcome": "failed", "ended_ms": '
    b'3600050}, "error": {"date_ms": 3600050, "text": "KeyError: 1"}, "missed": 2, "usual_ms": 40}'
)
RECORD = JobRecord(
    "every 1h",
    3_600_000,
    7_200_000,
    Occurrence(3_600_000, 3_600_002, "web:7", 9, job_record.FAILED, 3_600_050),
    Failure(3_600_050, "KeyError: 1"),
    2,
    40,
)


def test_the_stored_form_is_fixed() -> None:
    """A record is this JSON, and keys of a later release are ignored."""
    assert encode(RECORD) == STORED
    assert decode(STORED) == RECORD
    assert decode(json.dumps(json.loads(STORED) | {"later": [1]}).encode()) == RECORD


@pytest.mark.parametrize(
    "data",
    [
        *(b"", b"\xff", b"[]", b"7", b"{}", b"[" * 30_000, b" " * 40_000 + STORED),
        STORED.replace(b'"every 1h"', b"1"),
        STORED.replace(b"7200000", b"1e400"),
        STORED.replace(b"7200000", b"9" * 20),
        STORED.replace(b"3600002", b"-1"),
        STORED.replace(b"3600002", b"true"),
        STORED.replace(b'"failed"', b'"<b>"'),
        b'{"schedule": "", "last": [], "error": 1}',
    ],
    ids=lambda data: str(len(data)),
)
def test_other_data_is_no_record(data: bytes) -> None:
    """Whatever else a znode holds decodes to None."""
    assert decode(data) is None


def test_texts_are_bounded_and_printable() -> None:
    """The longest texts still give a record, without lone surrogates."""
    text = "\udc80" + "\U0001f600" * 100_000
    record = decode(encode(JobRecord(text, 0, 0, Occurrence(0, 0, text), Failure(0, text))))
    assert record is not None
    assert len(record.schedule) == job_record.TEXT_MAX
    assert record.schedule.encode().startswith(b"?")


def test_a_period_is_named_in_its_largest_unit() -> None:
    """Equal periods have equal texts."""
    texts = [job_record.every(ms) for ms in (1_500, 90_000, 3_600_000, 172_800_000)]
    assert texts == ["every 1500ms", "every 90s", "every 1h", "every 2d"]


def after_runs(texts, by=""):
    """The record after a run for each text, which has failed unless its text is empty."""
    record = JobRecord("every 1s")
    for due_ms, text in enumerate(texts):
        run = Occurrence(due_ms, due_ms, by, outcome=job_record.FAILED if text else job_record.OK)
        record = job_record.with_run(record, run)
        record = record._replace(
            error=Failure(due_ms, text, text.partition(":")[0]) if text else record.error
        )
    return record


def test_the_history_keeps_a_failure_through_later_runs() -> None:
    """Neither many successes nor many repeats of another error displace it."""
    record = after_runs(
        ["Tuesday", *[""] * 50, *[f"Wednesday: {n}" for n in range(50)], *[""] * 12]
    )
    texts = [entry.error and entry.error.where for entry in job_record.history_of(record)]
    assert texts == [*[None] * 10, *["Wednesday"] * 19, "Tuesday"]
    assert decode(encode(record)) == record


def test_the_longest_history_is_still_a_record() -> None:
    """A reader takes longer data for none, and would start the job as a new one."""
    text = "\x01" * 1_000
    record = after_runs([f"{number}{text}" for number in range(5)], by=text)
    data = encode(record._replace(schedule=text))
    assert len(data) <= job_record.SIZE_MAX
    assert decode(data).history
