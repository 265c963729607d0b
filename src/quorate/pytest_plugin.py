"""The pytest plugin: the fixtures ``quorate_server``, ``quorate_actors`` and ``quorate_cluster``.

``quorate_server`` is a real node for the tests of applications (``testing/``), and
``quorate_actors`` adds workers to it. ``quorate_cluster`` puts a user's own class or state machine
under simulated faults:

    def test_money_is_neither_made_nor_lost(quorate_cluster):
        quorate_cluster.check(Bank, commands=transfer, invariant=money_is_constant, seeds=50)

A failure reports the property, the violation, the smallest failing scenario and its trace. The
simulator and the server are imported lazily, so tests without the fixtures do not pay for them.
"""

# pytest evaluates the annotations of fixtures, which would import the lazy names in them.
from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing, contextmanager
from datetime import timedelta
from functools import partial
from pathlib import Path
from types import LazyImportType
from typing import Any, NoReturn

import pytest

from quorate.errors import QuorateError, UsageError
lazy from quorate.lab.campaigns.pool import cores
lazy from quorate.lab.campaigns.trial import Failure
lazy from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario, parse_kinds
lazy from quorate.lab.simulation.run import Outcome
lazy from quorate.lab.simulation.scenario import SCENARIO_BYTES_MAX, parse_scenario
lazy from quorate.lab.simulation.units import parse_duration_us
lazy from quorate.lab.user_classes.failure_report import report, report_replay
lazy from quorate.lab.user_classes.isolated_runs import IsolatedRuns
lazy from quorate.lab.user_classes.loading import machine_test_of
lazy from quorate.lab.user_classes.specification import MachineTest
lazy from quorate.testing import QuorateServer
lazy from quorate.testing.actors import QuorateActors
lazy from quorate.testing.following import (
    address_of,
    expect,
    expected,
    followed,
    restoring,
    unexpected,
)
lazy from quorate.user_files import read_text

SEEDS = 50
SHRINK_TIME = "30s"
DIRECTORY = "quorate-failures"
_NOTE = "quorate_cluster"
_SERVER: pytest.StashKey[QuorateServer] = pytest.StashKey()
_GUARD: pytest.StashKey[ExitStack] = pytest.StashKey()
"""Holds ``following.expected``, from a test with ``quorate_server`` to the next one without it."""
_GIVE_SERVERS: pytest.StashKey[set[object]] = pytest.StashKey()
"""The user's own fixtures of that name whose latest value was a ``QuorateServer``."""


def __dir__() -> list[str]:
    """Without the lazy names: pytest reads every attribute of a plugin, which would import them."""
    return [name for name, value in globals().items() if not isinstance(value, LazyImportType)]


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the ``--quorate-*`` options."""
    group = parser.getgroup("quorate", "state machines under faults (fixture quorate_cluster)")
    group.addoption(
        "--quorate-seeds",
        type=int,
        metavar="N",
        help="try N seeds in each test instead of what the test asks for",
    )
    group.addoption(
        "--quorate-seed", type=int, metavar="N", help="try this one seed only: reproduces a failure"
    )
    group.addoption(
        "--quorate-out",
        metavar="DIR",
        default=DIRECTORY,
        help="where scenarios and run pages of failures are written (default: %(default)s)",
    )
    group.addoption(
        "--quorate-jobs",
        type=int,
        metavar="N",
        help="run N seeds at a time (default: one for each core); 0 runs them in pytest's own "
        "process, for breakpoints and coverage",
    )
    group.addoption(
        "--quorate-shrink-time",
        metavar="DURATION",
        help=f"maximum time to spend on shrinking one failure (default: {SHRINK_TIME})",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Declare the ``quorate_server`` marker."""
    config.addinivalue_line(
        "markers", "quorate_server(**settings): node settings for the quorate_server fixture"
    )


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Start a test's node before its other fixtures, which may open the application's client."""
    names: list[str] = getattr(item, "fixturenames", [])
    if _has_server(item):
        _begin_guard(item.config)
    else:
        _end_guard(item.config)
    if "quorate_server" not in names:
        yield
        return
    # Settings may name what fixtures make.
    if _users_fixture(item) is None and item.get_closest_marker("quorate_server") is None:
        names.sort(key=lambda name: name != "quorate_server")
    with restoring():
        yield


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    """If some tests may use the real cluster, so may the hooks that clean up after them."""
    if not all(map(_has_server, getattr(session, "items", ()))):  # pytest 7 with xdist has none
        _end_guard(session.config)


@pytest.hookimpl(trylast=True)
def pytest_unconfigure(config: pytest.Config) -> None:
    """Guard threads and ``atexit`` handlers to the end, unless a program goes on after pytest."""
    program = Path(sys.argv[0])
    is_pytest = program.stem in ("pytest", "py") or program.match("pytest/__main__.py")
    is_outermost = list(config.invocation_params.args) == sys.argv[1:]
    if _GUARD in config.stash and ((is_pytest and is_outermost) or hasattr(config, "workerinput")):
        expect(1)
    _end_guard(config)


def _has_server(item: pytest.Item) -> bool:
    """Whether the test is known to get a ``QuorateServer``; a user's fixture may give anything."""
    if "quorate_server" not in getattr(item, "fixturenames", []):
        return False
    return (own := _users_fixture(item)) is None or own in item.config.stash.setdefault(
        _GIVE_SERVERS, set()
    )


def _users_fixture(item: pytest.Item) -> object:
    """The user's definition of ``quorate_server`` that hides this plugin's from a test, or None."""
    found = getattr(getattr(item, "_fixtureinfo", None), "name2fixturedefs", {})
    for each in reversed(found.get("quorate_server", ())):
        if "quorate_server" not in each.argnames:
            return each if _is_users(each) else None
    return None


def _is_users(fixturedef: pytest.FixtureDef[Any]) -> bool:
    is_named = fixturedef.argname == "quorate_server"
    passes_on = "quorate_server" in fixturedef.argnames
    return is_named and not passes_on and fixturedef.func.__module__ != __name__


def _begin_guard(config: pytest.Config) -> None:
    if _GUARD not in config.stash:
        config.stash[_GUARD] = ExitStack()
        config.stash[_GUARD].enter_context(expected())


def _end_guard(config: pytest.Config) -> None:
    if _GUARD in config.stash:
        config.stash[_GUARD].close()
        del config.stash[_GUARD]


def _suspend_guard(config: pytest.Config, stack: ExitStack) -> None:
    if _GUARD in config.stash:
        stack.enter_context(unexpected())


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest
) -> Generator[None, Any]:
    """Let clients follow ``quorate_server``, also if the user defines it with a wider scope.

    A fixture that could reach the real cluster can clean up there, whichever test is its last.
    """
    if is_users := _is_users(fixturedef):  # it may read the variables, and use any cluster
        request.config.stash.setdefault(_GIVE_SERVERS, set()).discard(fixturedef)
        _end_guard(request.config)
    is_outside = is_users or (request.scope != "function" and _GUARD not in request.config.stash)
    if is_outside:
        request.addfinalizer((teardown := ExitStack()).close)
    outcome = yield
    if is_outside:  # finalizers run in reverse order, so these two enclose the fixture's own
        request.addfinalizer(partial(_suspend_guard, request.config, teardown))
    is_given = request.fixturename == "quorate_server" and outcome.excinfo is None
    if is_given and isinstance(server := outcome.get_result(), QuorateServer):
        stack = ExitStack()
        request.addfinalizer(stack.close)
        stack.enter_context(followed(server))
        request.config.stash.setdefault(_GIVE_SERVERS, set()).add(fixturedef)
        _begin_guard(request.config)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Add the node's log to the report of a failed test."""
    if call.excinfo is not None and _SERVER in item.stash:
        item.add_report_section(call.when, "quorate_server", item.stash[_SERVER].log)


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """List the checks that were left out. A warning would fail tests that run with ``-W error``."""
    for passed in terminalreporter.stats.get("passed", ()):
        for name, text in getattr(passed, "user_properties", ()):
            if name == _NOTE:
                terminalreporter.write_line(f"{passed.nodeid}: {text}", yellow=True)


@pytest.fixture
def quorate_server(request: pytest.FixtureRequest) -> Iterator[QuorateServer]:
    """A real, empty node for this test, at ``.hosts``. Clients without hosts follow it."""
    settings: dict[str, Any] = {}
    for marker in request.node.iter_markers("quorate_server"):  # the closest comes first
        if marker.args:
            pytest.fail("quorate_server: give settings by name, as in tick='1s'", pytrace=False)
        settings = {**marker.kwargs, **settings}
    try:
        server = QuorateServer(**settings)
    except QuorateError as error:
        raise pytest.fail.Exception(f"quorate_server: {error}", pytrace=False) from None
    with server:
        request.node.stash[_SERVER] = server
        yield server


@pytest.fixture
def quorate_actors(quorate_server: QuorateServer) -> Iterator[QuorateActors]:
    """Workers on a real node; call it with the classes, and enter the result with async with."""
    made = QuorateActors(address_of(quorate_server))
    with closing(made._calendar):  # noqa: SLF001
        yield made


@pytest.fixture
def quorate_cluster(request: pytest.FixtureRequest) -> QuorateCluster:
    """Simulated clusters that replicate a class or state machine of yours, under faults."""
    option = request.config.getoption
    return QuorateCluster(
        name=request.node.nodeid,
        seeds=option("--quorate-seeds"),
        only_seed=option("--quorate-seed"),
        out=Path(option("--quorate-out")),
        jobs=_jobs(request.config),
        shrink_time=option("--quorate-shrink-time"),
        note=lambda text: request.node.user_properties.append((_NOTE, text)),
    )


def _jobs(config: pytest.Config) -> int:
    jobs: int | None = config.getoption("--quorate-jobs")
    if jobs is not None:
        return jobs
    if sys.gettrace() or config.getoption("usepdb", None) or config.getoption("cov_source", None):
        return 0  # debuggers and coverage do not see into forks
    workers: int = getattr(config, "workerinput", {}).get("workercount", 1)
    return max(1, cores() // workers)


class QuorateCluster:
    """The value of the ``quorate_cluster`` fixture.

    Args:
        name: of the test.
        seeds: overrides the test's number of seeds.
        only_seed: run only this seed.
        out: where scenarios of failures go.
        jobs: how many seeds run at a time; 0: in this process.
        shrink_time: overrides the test's time for shrinking.
        note: called with a sentence if a check has to be left out.
    """

    def __init__(
        self,
        name: str,
        seeds: int | None,
        only_seed: int | None,
        out: Path,
        *,
        jobs: int = 1,
        shrink_time: str | None = None,
        note: Callable[[str], None] = print,
    ) -> None:
        self._name = name
        self._seeds = seeds
        self._only_seed = only_seed
        self._out = out
        self._jobs = jobs
        self._shrink_time = shrink_time
        self._note = note

    def check(
        self,
        machine: Callable[[], Any] | MachineTest,
        *,
        seeds: int = SEEDS,
        first_seed: int = 0,
        duration: str | timedelta = "10s",
        nodes: int = 0,
        clients: int = 4,
        faults: str = "all",
        shrink_time: str | timedelta = SHRINK_TIME,
        **test: Any,
    ) -> list[Outcome]:
        """Try seeds; the test fails at the first in which a property does not hold.

        Args:
            machine: a replicated class, a state machine's class, or a ``MachineTest``.
            seeds: how many runs.
            first_seed: the first of them.
            duration: virtual time in which faults strike, in each run.
            nodes: how many; 0: 3 or 5, drawn.
            clients: number of concurrent clients.
            faults: as for ``quorate simulate run --faults``.
            shrink_time: maximum real time to spend on shrinking a failure.
            **test: ``commands`` and what else a ``MachineTest`` takes: ``invariant``,
                ``questions`` and ``read``, ``operation`` and ``model``. A replicated class needs
                none of them, and also takes ``raises``.

        Returns:
            The statistics of each run.
        """
        __tracebackhide__ = True
        with _usage_errors_are_short():
            tested = machine_test_of(machine, **test)
            options = ScenarioOptions(
                tested.name, nodes, clients, _duration_us("duration", duration), parse_kinds(faults)
            )
            shrink_us = _duration_us("shrink_time", self._shrink_time or shrink_time)
            runs = IsolatedRuns(tested)
            chosen = self._chosen(first_seed, seeds)
            scenarios = (draw_scenario(seed, options, runs.workload_of) for seed in chosen)
            outcomes: list[Outcome] = []
            with closing(runs.verdicts(scenarios, self._jobs)) as verdicts:
                for verdict in verdicts:
                    if isinstance(verdict, Failure):
                        verdicts.close()
                        self._fail(runs, verdict, shrink_us / 1e6)
                    outcomes.append(verdict)
        if not any(outcome.figures["acknowledged"] for outcome in outcomes):
            pytest.fail(
                f"no command was ever carried out in {len(outcomes)} runs: nothing was tested",
                pytrace=False,
            )
        if gap := runs.gap(outcomes):
            self._note(gap)
        return outcomes

    def replay(
        self, file: str | Path, machine: Callable[[], Any] | MachineTest, **test: Any
    ) -> Outcome:
        """Run a scenario file; the test fails if a property does not hold.

        Keep the file beside the test, and a bug that was fixed stays fixed.

        Args:
            file: as written by a failure.
            machine: as for ``check``.
            **test: as for ``check``.
        """
        __tracebackhide__ = True
        with _usage_errors_are_short():
            runs = IsolatedRuns(machine_test_of(machine, **test))
            text = read_text(Path(file), SCENARIO_BYTES_MAX, str(file))
            scenario = parse_scenario(text, str(file))
            (verdict,) = runs.verdicts([scenario], self._jobs)
            if isinstance(verdict, Failure):
                again = f"pytest {_quoted(self._name)}"
                pytest.fail(report_replay(runs, verdict, self._path(verdict), again), pytrace=False)
        if gap := runs.gap([verdict]):
            self._note(gap)
        return verdict

    def _chosen(self, first_seed: int, seeds: int) -> Iterator[int]:
        if self._only_seed is not None:
            yield self._only_seed
        else:
            yield from range(first_seed, first_seed + (self._seeds or seeds))

    def _fail(self, runs: IsolatedRuns, failure: Failure, shrink_s: float) -> NoReturn:
        __tracebackhide__ = True
        again = f"pytest {_quoted(self._name)} --quorate-seed {failure.seed}"
        pytest.fail(report(runs, failure, self._path(failure), again, shrink_s), pytrace=False)

    def _path(self, failure: Failure) -> Path:
        return self._out / f"{_file_name(self._name)}-{failure.seed}.scenario"


@contextmanager
def _usage_errors_are_short() -> Iterator[None]:
    """Report a usage error in one line, without a traceback."""
    __tracebackhide__ = True
    wrong = ""
    try:
        yield
    except (QuorateError, OSError, UnicodeDecodeError) as error:
        wrong = str(error)
    if wrong:
        pytest.fail(f"quorate_cluster: {wrong}", pytrace=False)


def _duration_us(name: str, text: str | timedelta) -> int:
    if isinstance(text, timedelta):
        return text // timedelta(microseconds=1)
    try:
        return parse_duration_us(str(text))
    except ValueError as error:
        raise UsageError(f"{name}: {error}") from error


def _quoted(name: str) -> str:
    return shlex.quote(name) if "'" in name else f"'{name}'"


def _file_name(name: str) -> str:
    """Turn a test's name into a file name."""
    return re.sub(r"[^\w.-]+", "-", name.rpartition("::")[2]).strip("-")[:100]
