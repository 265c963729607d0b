"""Concatenated logs: timestamps decide the order, or the reader says why they cannot."""

from itertools import permutations

import pytest

from quorate.checking.history import History
from quorate.checking.reading import read_history
from quorate.errors import BadInput
from support.long_histories import Event, events, line


def joined(found: list[Event], form: str = "jsonl") -> History:
    by_client = sorted(found, key=lambda event: event[1])
    return read_history("".join(line(event, form) for event in by_client).encode(), "h")


def read(process: int, called: int, returned: int) -> list[Event]:
    return [("invoke", process, "read", 0, None, called), ("ok", process, "read", 0, 1, returned)]


@pytest.mark.parametrize("form", ["jsonl", "edn"])
def test_concatenated_logs_give_the_chronological_history(form: str) -> None:
    """Only the line numbers and a note differ."""
    found = list(events(100))[:-2]
    expected = read_history("".join(line(event, form) for event in found).encode(), "h")
    history = joined(found, form)
    assert [it[:-1] for it in history.operations] == [it[:-1] for it in expected.operations]
    assert "sorted by time" in history.notes[0]
    assert expected.notes == ()


def test_equal_timestamps_invent_no_order() -> None:
    """With a coarse clock, operations of different processes are ordered only by earlier times."""
    history = joined([(*event[:5], event[5] // 10) for event in events(100)])
    for a, b in permutations(history.operations, 2):
        assert a.invoked < a.returned
        if a.process != b.process:
            assert (a.returned < b.invoked) is (a.returned_ns < b.invoked_ns)


def test_a_process_keeps_its_sequence_at_one_timestamp() -> None:
    """A call follows the return before it, also if the clock did not advance."""
    first, _, second = joined(read(0, 0, 5) + read(0, 5, 9) + read(1, 1, 5)).operations
    assert first.returned < second.invoked


def test_times_that_give_no_order_are_refused() -> None:
    """Two clients with one process number, or an event without a time, are named by line."""
    with pytest.raises(BadInput, match="h:3: time runs backwards within process 0"):
        joined(read(0, 3, 4) + read(0, 1, 2))
    text = "".join(map(line, read(0, 3, 4) + read(1, 1, 2))).replace(',"time_ns":2', "")
    with pytest.raises(BadInput, match=r"h:3: .* line 4 has no time"):
        read_history(text.encode(), "h")


def test_concatenated_logs_without_times_get_a_note() -> None:
    """Nothing can restore their order; a single client gets no note."""
    assert "concatenated" in joined(list(events(30)), "log").notes[0]
    assert joined(list(events(30, clients=1)), "log").notes == ()


def test_files_of_different_models_cannot_be_joined() -> None:
    """The second header is named."""
    with pytest.raises(BadInput, match="h:2: model 'kv' after 'lock'"):
        read_history(b'{"history": 1, "model": "lock"}\n{"history": 1, "model": "kv"}\n', "h")
