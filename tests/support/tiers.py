"""A pytest plugin: which tests ``make test`` and ``make test-long`` run, and on how many workers.

The short tier has the tests in virtual time, with the first fifth of each sweep of seeds, and the
tests of real nodes that are marked ``short``. A test marked ``long`` is never in it. The long tier
has every other test, and repeats the short tier's real nodes, because its nodes are compiled.
``--few-seeds`` leaves out the other four fifths of each sweep; every test function still runs.
"""

from __future__ import annotations

import math
import os

import pytest

REAL_TIME = frozenset({"process", "conformance"})
SWEEPS = ("seed", "first", "block")
"""Parameters that number a sweep: a seed, the first seed of a group, or a group of seeds."""
SWEEP_SHARE = 1 / 5
WORKERS_MAX = 8


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier",
        choices=("short", "long"),
        help="run only the tests of `make test`, or of `make test-long` (default: all)",
    )
    parser.addoption(
        "--few-seeds", action="store_true", help="run only the first fifth of each sweep of seeds"
    )


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """``-n logical``: a worker per core. ``-n auto``: two, since real nodes mostly wait."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    return min((cores or 1) * (2 if config.option.numprocesses == "auto" else 1), WORKERS_MAX)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tier, few_seeds = config.getoption("--tier"), config.getoption("--few-seeds")

    def is_wanted(item: pytest.Item) -> bool:
        if few_seeds and _is_late_in_a_sweep(item):
            return False
        return not tier or tier in tiers_of(item)

    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
    items[:] = filter(is_wanted, items)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int) -> None:
    tier = terminalreporter.config.getoption("--tier")
    if tier and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        terminalreporter.write_line(f"no test of the {tier} tier matches; pytest alone runs all")


def tiers_of(item: pytest.Item) -> set[str]:
    """The tiers that run this test; never none."""
    marks = {mark.name for mark in item.iter_markers()}
    if "long" in marks or _is_late_in_a_sweep(item):
        return {"long"}
    if marks & REAL_TIME:
        return {"short", "long"} if "short" in marks else {"long"}
    return {"short"}


def _is_late_in_a_sweep(item: pytest.Item) -> bool:
    for mark in item.iter_markers("parametrize"):
        given = dict(zip(("argnames", "argvalues"), mark.args, strict=False)) | mark.kwargs
        name, values = given["argnames"], given["argvalues"]
        # Only a range is a sweep. Seeds in a list were chosen, each for what it shows.
        if name in SWEEPS and isinstance(values, range):
            early = values[: math.ceil(len(values) * SWEEP_SHARE)]
            if item.callspec.params[name] not in early:
                return True
    return False
