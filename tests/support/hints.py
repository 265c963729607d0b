"""A seed in a table is a hint: if it no longer shows what it should, a bounded search follows.

So a change of timing costs time and no edit. As a pytest plugin, this module lists the stale hints
at the end of a run, and ``--renew-hints`` writes the seeds that were found into their tables.

A table has a row ``NAME SEED REMARK`` for each thing to show; ``#`` begins a comment line.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import pytest

EVENTS_MAX = 1_200_000
"""A search ends after so many simulated events: 40 to 130 s of CPU, by workload.

Events measure the cost, and give the same verdict on every machine. What takes more than a tenth of
this on average is rare and needs a script; all else is missed once in 20,000 searches at most.
"""
SEEDS = range(1, 100_000)

_stale: list[tuple[str, str, int, int]] = []
"""Table, name, new seed and events of each search of the current test."""


class Hint(NamedTuple):
    """A row of a table; its seed is None where the table has a dash."""

    table: Path
    name: str
    seed: int | None
    remark: str

    def search(self, run: Callable[[int], tuple[bool, int]], seeds: Iterable[int] = SEEDS) -> int:
        """The first seed that shows it; ``run`` says whether one does, and in how many events."""
        spent = runs = 0
        for seed in chain([self.seed], (each for each in seeds if each != self.seed)):
            is_shown, events = run(seed)
            # A run that fails at once has few events, but still had to be set up.
            spent, runs = spent + max(events, 1_000), runs + 1
            if is_shown:
                if seed != self.seed:
                    _stale.append((str(self.table), self.name, seed, spent))
                return seed
            if spent >= EVENTS_MAX:
                break
        raise AssertionError(
            f"none of {runs} seeds shows {self.name} ({self.table.name}): either a check or a "
            "fault has stopped working, or it has become rare and needs a script"
        )


def read_hints(table: Path) -> dict[str, Hint]:
    """The rows of a table, by name."""
    hints = {}
    for line in table.read_text("utf-8").splitlines():
        if line and not line.startswith("#"):
            name, seed, *remark = line.split()
            assert name not in hints, f"{table.name} has {name} twice"
            hints[name] = Hint(table, name, None if seed == "-" else int(seed), " ".join(remark))
    return hints


def _renew(table: Path, name: str, seed: int) -> None:
    row, text = rf"(?m)^{re.escape(name)} ( *\d+)", table.read_text("utf-8")
    table.write_text(re.sub(row, lambda old: f"{name} {seed:>{len(old[1])}}", text), "utf-8")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--renew-hints", action="store_true", help="replace stale seeds in the tables of hints"
    )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Iterator[None]:
    """A report carries its properties from a worker to the process that prints and writes."""
    try:
        return (yield)
    finally:
        item.user_properties += [("stale_hint", each) for each in _stale]
        _stale.clear()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports, say = terminalreporter.getreports("passed"), terminalreporter.write_line
    stale = [
        value for each in reports for key, value in each.user_properties if key == "stale_hint"
    ]
    renews = terminalreporter.config.getoption("--renew-hints")
    for table, name, seed, spent in sorted(stale):
        share = f"{spent / EVENTS_MAX:.0%} of the bound"
        say(f"STALE {Path(table).name}: {name} is now shown by seed {seed}, after {share}")
        if renews:
            _renew(Path(table), name, seed)
    if stale:
        advice = "renewed" if renews else "they only cost time, and --renew-hints replaces them"
        say(f"stale hints: {len(stale)}; {advice}")
