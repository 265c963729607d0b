"""Where CPU time goes: counted by stack, bounded, written as flame graph tools read it."""

import sys
from collections import Counter
from pathlib import Path

import pytest

from quorate.errors import SettingsError
from quorate.node import profiler
from quorate.node.profiler import Profiler, describe


def busy(found: Profiler) -> None:
    found.sample(0, sys._getframe())


def test_stacks_are_written_folded_and_described(tmp_path: Path) -> None:
    """A line per stack, callers first, with its count."""
    found = Profiler(tmp_path / "stacks")
    for _ in range(3):
        busy(found)
    table = found.stop()
    (line,) = (tmp_path / "stacks").read_text().splitlines()
    assert line.endswith("test_profiler.busy 3")
    assert ";" in line
    assert "100.0%" in table


def test_the_number_of_different_stacks_is_bounded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Beyond the bound, rare stacks are counted together."""
    monkeypatch.setattr(profiler, "STACKS_MAX", 1)
    found = Profiler(tmp_path / "stacks")
    busy(found)
    found.sample(0, sys._getframe())
    assert found._stacks[("other stacks",)] == 1


def test_waiting_is_other_threads_time(tmp_path: Path) -> None:
    """The timer counts the whole process; a main thread that waits did not use that time."""

    def select() -> None:
        found.sample(0, sys._getframe())

    found = Profiler(tmp_path / "stacks")
    select()
    assert found._stacks == Counter({("other threads",): 1})
    assert describe(Counter()) == "no CPU samples"


def test_a_file_that_cannot_be_written_is_refused_at_once(tmp_path: Path) -> None:
    """Not after hours of running."""
    with pytest.raises(SettingsError, match="--profile"):
        Profiler(tmp_path / "missing" / "stacks")
