"""Figures that every measurement shares: quantiles, and how long it will still take."""

import command_line
import pytest
from results import quantile


@pytest.mark.parametrize(
    ("share", "value"), [(0.0, 1), (0.07, 7), (0.5, 50), (0.99, 99), (0.999, 100), (1.0, 100)]
)
def test_a_quantile_is_what_so_many_do_not_exceed(share: float, value: int) -> None:
    """Of the numbers from 1 to 100 the share is the answer; nothing lies beyond the last."""
    assert quantile(range(1, 101), share) == value
    assert quantile([3.0], share) == 3.0


def test_the_time_left_is_learnt_from_the_time_spent(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Half of the work in all of the planned time: the other half will not fit into half of it."""
    now = 100.0
    monkeypatch.setattr(command_line.time, "monotonic", lambda: now)
    shown = command_line.Progress(4, 6000)
    shown.step("a")
    shown.step("b")
    now += 6000
    shown.step("c")
    assert capsys.readouterr().err == "1/4, 100 min left: a\n3/4, 75 min left: c\n"
