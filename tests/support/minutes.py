"""A pytest plugin: with ``--minutes``, a run ends with the time that each folder's tests took.

The first figure adds up the time of all workers. The second is CPU time, with that of the processes
that a test has started. A shared cluster counts for the test after which it stops.
"""

import os
from collections import Counter, defaultdict
from collections.abc import Iterator

import pytest

_BEFORE = pytest.StashKey[float]()


def _cpu_seconds() -> float:
    return sum(os.times()[:4])


def _folder_of(test: str) -> str:
    """Real tests cost the most, so their subjects get a line each."""
    *folders, _ = test.partition("::")[0].split("/")
    return "/".join(folders[: 3 if "process" in folders else 2]) or "."


class _Table:
    def __init__(self) -> None:
        self._folders: dict[str, Counter[str]] = defaultdict(Counter)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._folders[_folder_of(report.nodeid)].update(
            tests=int(report.when == "setup"),
            seconds=report.duration,
            cpu_seconds=getattr(report, "cpu_seconds", 0),
        )

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        rows = sorted(self._folders.items(), key=lambda row: -row[1]["seconds"])
        terminalreporter.write_sep("=", "minutes by folder")
        terminalreporter.write_line("tests  minutes  of CPU")
        for folder, sums in [*rows, ("in all", sum(self._folders.values(), Counter()))]:
            minutes = f"{sums['seconds'] / 60:8.1f} {sums['cpu_seconds'] / 60:7.1f}"
            terminalreporter.write_line(f"{sums['tests']:5} {minutes}  {folder}")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--minutes", action="store_true", help="print the time of each folder")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--minutes") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(_Table())


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    item.stash[_BEFORE] = _cpu_seconds()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    report = yield
    if report.when == "teardown" and _BEFORE in item.stash:
        report.cpu_seconds = _cpu_seconds() - item.stash[_BEFORE]
    return report
