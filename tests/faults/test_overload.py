"""overload.py complains about each thing that must not happen, and only then."""

from dataclasses import replace

import pytest

from faults import overload


def rows(**last: object) -> list[tuple[overload.Step, overload.Row]]:
    """A run in which all is well, but for the last step."""
    steps = overload.steps(quick=False)
    found = [
        (step, overload.Row(step.title, 1_000.0 * step.factor, 1_000.0, 20, 1, 2, 3, [90, 90, 90]))
        for step in steps
    ]
    found[-1] = (found[-1][0], replace(found[-1][1], **last))  # type: ignore[arg-type]
    return found


def test_a_good_run_has_no_complaints() -> None:
    """Memory that falls, or grows a little, is none of its business."""
    assert overload.complaints(rows(memory_mib=[100, 80, 90]), 0) == []


def test_a_lost_leader_and_growing_memory_are_noticed() -> None:
    """Each gives one line with the figure."""
    (growth,) = overload.complaints(rows(memory_mib=[90, 190, 90]), 0)
    assert "100 MiB more" in growth
    (change,) = overload.complaints(rows(), 1)
    assert "1 elections" in change


@pytest.mark.parametrize(("asked", "served", "expected"), [(5_000, 850, "85%"), (850, 850, "")])
def test_falling_throughput_is_noticed_where_more_was_asked_for(
    asked: float, served: float, expected: str
) -> None:
    """Who asks for less than the peak cannot be given it."""
    found = rows()
    step, row = found[1]
    found[1] = (step, replace(row, asked_s=asked, served_s=served))
    complaints = overload.complaints(found, 0)
    assert [expected in line for line in complaints] == [True] * bool(expected)
