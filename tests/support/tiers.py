"""A pytest plugin: which tests ``make test`` and ``make test-long`` run, and on how many workers.

The short tier has every mechanism once: the tests without real nodes, and those with real nodes
that are marked ``short``. It runs only the first seed of a sweep, and only the first case of a test
marked ``sampled``. A test marked ``long`` is never in it.

The long tier has every other test, and repeats the short tier's real nodes, because its nodes are
compiled. ``--few-seeds`` shortens each sweep; every test function still runs.
"""

import math
import os
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

REAL_TIME = frozenset({"process", "conformance"})
SWEEPS = {"seed": 1 / 10, "first": 1 / 40, "block": 1 / 40}
"""Parameters that number a sweep, and the share of it that ``--few-seeds`` keeps.

They stand for a seed, the first seed of a group, and a group. Sweeps in groups are the large ones.
"""
WORKERS_MAX = 8
SHORT_CPU_SECONDS_MAX = 3.0
"""A short test that takes more is named. It does not fail, since machines differ in speed."""
_MODULE_MARKS = re.compile(r"(?m)^pytestmark = \[?(?:pytest\.mark\.\w+(?:, )?)+\]?$")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier",
        choices=("short", "long"),
        help="run only the tests of `make test`, or of `make test-long` (default: all)",
    )
    parser.addoption(
        "--few-seeds", action="store_true", help="run only the start of each sweep of seeds"
    )


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """``-n logical``: a worker per core. ``-n auto``: two, since real nodes mostly wait.

    One more fills the gaps with tests in virtual time (``order.py``). With still more, each test
    would last longer, and its idle nodes would use CPU time for as long.
    """
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    cores = cores or 1
    return min(2 * cores + 1 if config.option.numprocesses == "auto" else cores, WORKERS_MAX)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """The short tier imports no module whose ``pytestmark`` gives all its tests to the long one."""
    if config.getoption("--tier") != "short" or not collection_path.match("test_*.py"):
        return None
    text = collection_path.read_text(encoding="utf-8")
    marks = set(re.findall(r"mark\.(\w+)", " ".join(_MODULE_MARKS.findall(text))))
    # A decorator may apply the mark ``short``, so the word counts wherever it stands.
    return True if "long" in marks or (marks & REAL_TIME and "short" not in text.lower()) else None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tier, few_seeds = config.getoption("--tier"), config.getoption("--few-seeds")
    wanted, others = [], []
    for item in items:
        is_cut = few_seeds and _is_late_in_a_sweep(item, few_seeds=True)
        (others if is_cut or (tier and tier not in tiers_of(item)) else wanted).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = wanted


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Iterator[object]:
    """Here all cases of a function are at hand, whatever the command line selects later."""
    cases = yield
    if isinstance(cases, list):
        for case in cases[1:]:
            if case.get_closest_marker("sampled"):
                case.add_marker("long")
    return cases


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Iterator[None]:
    start = time.process_time()
    try:
        return (yield)
    finally:
        if (seconds := time.process_time() - start) > SHORT_CPU_SECONDS_MAX:
            item.user_properties.append(("cpu_seconds", seconds))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int) -> None:
    tier = terminalreporter.config.getoption("--tier")
    if tier and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        terminalreporter.write_line(f"no test of the {tier} tier matches; pytest alone runs all")
    for report in terminalreporter.getreports("passed") if tier == "short" else ():
        if seconds := dict(report.user_properties).get("cpu_seconds"):
            advice = "make it quicker, or mark it long"
            terminalreporter.write_line(f"SLOW {report.nodeid}: {seconds:.1f} s of CPU; {advice}")


def sweep(
    config: pytest.Config, seeds: Sequence[int], is_enough: Callable[[], object]
) -> Iterator[int]:
    """All seeds; with ``--few-seeds`` the first tenth, and then more until it is enough."""
    runs_min = len(seeds) * (SWEEPS["seed"] if config.getoption("--few-seeds") else 1)
    for runs, seed in enumerate(seeds):
        if runs >= runs_min and is_enough():
            return
        yield seed


@pytest.fixture
def totals(pytestconfig: pytest.Config) -> Callable[..., Counter[str]]:
    """``totals(seeds, options, events=5)`` runs a ``sweep``, whose figures must add up to more."""
    from support.seeded_runs import run_seed

    def add_up(seeds, options, **floors: int) -> Counter[str]:
        counts: Counter[str] = Counter()

        def lacking() -> dict[str, int]:
            return {name: counts[name] for name in floors if counts[name] <= floors[name]}

        for seed in sweep(pytestconfig, seeds, lambda: not lacking()):
            counts.update(run_seed(seed, options).figures)
        assert not lacking(), f"the runs are too idle: {lacking()}"
        return counts

    return add_up


def is_real(item: pytest.Item) -> bool:
    """Whether it runs real processes in real time."""
    return any(mark.name in REAL_TIME for mark in item.iter_markers())


def tiers_of(item: pytest.Item) -> set[str]:
    """The tiers that run this test; never none."""
    marks = {mark.name for mark in item.iter_markers()}
    if "long" in marks or _is_late_in_a_sweep(item):
        return {"long"}
    if is_real(item):
        return {"short", "long"} if "short" in marks else {"long"}
    return {"short"}


def _is_late_in_a_sweep(item: pytest.Item, few_seeds: bool = False) -> bool:
    """Whether its seed comes after the first of a sweep, or after the few."""
    for mark in item.iter_markers("parametrize"):
        given = dict(zip(("argnames", "argvalues"), mark.args, strict=False)) | mark.kwargs
        name, values = given["argnames"], given["argvalues"]
        # Only a range is a sweep. Seeds in a list were chosen, each for what it shows.
        if isinstance(values, range) and name in SWEEPS:
            early = values[: math.ceil(len(values) * SWEEPS[name]) if few_seeds else 1]
            if item.callspec.params[name] not in early:
                return True
    return False
