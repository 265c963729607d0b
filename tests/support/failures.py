"""A pytest plugin: a failed test leaves its evidence in ``build/failures``, and is named last.

The evidence is the page of a simulated run, or the logs of the real nodes: files named ``log`` or
``*.log`` in the temporary directories of the test and its fixtures. pytest removes these
three runs later, and a machine that runs CI may keep only the checkout.
"""

import os
import re
import shutil
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

DEPTH_MAX = 5
_DIRECTORIES = pytest.StashKey[dict[str, set[Path]]]()
"""The temporary directories that each fixture made when it was last set up."""


def _folder(config: pytest.Config) -> Path:
    return config.rootpath / "build" / "failures"


def _logs_of(item: pytest.Item) -> Path:
    name = re.sub(r"\W+", "-", item.name)[:120].strip("-")
    return _folder(item.config) / f"{name}-{zlib.crc32(item.nodeid.encode()):08x}"


class _Announcer:
    """Names each failure at once, because a run that is killed prints no summary."""

    def __init__(self, config: pytest.Config) -> None:
        self._plugins = config.pluginmanager

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed and (terminal := self._plugins.get_plugin("terminalreporter")):
            cause = str(getattr(report.longrepr, "reprcrash", report.longrepr)).partition("\n")[0]
            terminal.write(f"\nfailed: {report.nodeid}: {cause[:400]}\n", flush=True)


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_DIRECTORIES] = {}
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(_Announcer(config))


@contextmanager
def _noting_directories(request: pytest.FixtureRequest, name: str) -> Iterator[None]:
    base = request.getfixturevalue("tmp_path_factory").getbasetemp()
    before = set(os.listdir(base))  # noqa: PTH208, as thousands of paths take long to make and hash
    try:
        yield
    finally:
        new = [base / each for each in set(os.listdir(base)) - before]  # noqa: PTH208
        made = {path for path in new if not path.is_symlink()}
        request.config.stash[_DIRECTORIES][name] = made


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef, request: pytest.FixtureRequest
) -> Iterator[None]:
    if "tmp_path_factory" not in fixturedef.argnames:
        return (yield)
    with _noting_directories(request, fixturedef.argname):
        return (yield)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """What an earlier run left would pass for this run's."""
    shutil.rmtree(_logs_of(item), ignore_errors=True)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Iterator[None]:
    """Write the page of a simulated run that fails a test, while the test's patches still apply."""
    try:
        if "tmp_path_factory" not in item.fixturenames:
            return (yield)
        with _noting_directories(item._request, "tmp_path_factory"):  # made by the test itself
            return (yield)
    except Exception as error:
        from support.seeded_runs import add_page

        add_page(error, _folder(item.config), item.name)
        raise


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    report = yield
    if report.failed:
        target = _logs_of(item)
        made = item.config.stash[_DIRECTORIES]
        directories = [path for used in item.fixturenames for path in made.get(used, ())]
        if _copy_logs(directories, target):
            report.logs = str(target)
    return report


def _copy_logs(directories: list[Path], target: Path) -> bool:
    patterns = ["*/" * depth + name for depth in range(DEPTH_MAX) for name in ("log", "*.log")]
    for directory in directories:
        for log in (path for pattern in patterns for path in directory.glob(pattern)):
            with suppress(OSError):  # a node that still runs may remove files
                if log.is_file():
                    copy = target / log.relative_to(directory.parent)
                    copy.parent.mkdir(parents=True, exist_ok=True)
                    shutil.copyfile(log, copy)
    return target.exists()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> Iterator[None]:
    """After pytest's own list of failures, which are then still in view."""
    result = yield
    reports = terminalreporter.getreports("error") + terminalreporter.getreports("failed")
    kept = {report.nodeid: report.logs for report in reports if hasattr(report, "logs")}
    for test, logs in kept.items():
        terminalreporter.write_line(f"LOGS {test}: {logs}")
    return result
