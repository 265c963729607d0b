"""Instrumented code does what it did, in a number of steps that only its text and values decide."""

import json
import logging
import os
import subprocess
import sys
import threading
import tracemalloc
from dataclasses import dataclass, field

import pytest

from quorate.objects.context import HERE
from quorate.objects.metering import STEPS_MAX, Meter, OutOfSteps
from support import ROOT
from support.metered import functions_of, instrumented, metered, runaways, samples

SAMPLES = functions_of(samples, "sample_")
LOOPS = functions_of(runaways, "loop_")
AS_WRITTEN = {name: repr(sample()) for name, sample in SAMPLES.items()}

STEPS = {
    "evaluation_order": 1082,
    "targets": 235,
    "match": 181,
    "walrus": 304,
    "generators": 395,
    "exceptions": 280,
    "errors_of_hooks": 845,
    "with": 130,
    "closures": 149,
    "classes": 228,
    "calls": 306,
    "text": 1076,
    "numbers": 614,
    "containers": 999,
    "records": 1941,
    "iterators": 1665,
    "varying_work": 7469,
    "opaque_class": 5164,
    "opaque_global": 6,
}
"""Nodes with different versions of quorate must agree on these, too."""

FEW_STEPS = 30_000

log = logging.getLogger("metering")


@pytest.fixture(autouse=True, scope="module")
def _instrument() -> None:
    instrumented(samples)
    instrumented(runaways)
    instrumented(sys.modules[__name__], Work)


@dataclass
class Work:
    points: list[samples.Point] = field(default_factory=list)
    shown: int = 0

    def __repr__(self) -> str:
        self.shown += 1
        return f"{len([*self.points])} points"

    def keys(self) -> dict[str, int]:
        return {f"item-{n}": 1 for n in range(60_000)}

    def passes(self) -> int:
        for point in self.points:
            point.y += point.x * 2
        return sum(point.y - point.x for point in self.points if point.x >= 0)

    def games(self) -> int:
        games = []

        def visit(path: list[int]) -> None:
            games.append({"path": path})
            if len(path) < 13:
                visit([*path, 0])
                visit([*path, 1])

        visit([])
        return len(games)

    def talk(self) -> None:
        log.debug("%r", self)
        if log.isEnabledFor(logging.DEBUG):
            print(len(self.points))

    def cleans_up(self) -> None:
        try:
            runaways.loop_while()
        finally:
            self.points = None

    def lazily(self):
        with samples.Manager(self.points):
            try:
                yield
            finally:
                self.shown += 1

    def abandon(self):
        next(generator := self.lazily())
        return generator


class Mortal:
    def __del__(self) -> None:
        vars(self)["total"] = sum(range(100))


@pytest.mark.parametrize("name", SAMPLES)
def test_the_result_is_as_written(name: str) -> None:
    """Both bodies give what the source gives, and ordinary code is neither opaque nor lasting."""
    result, meter = metered(SAMPLES[name])
    assert repr(result) == repr(SAMPLES[name]()) == AS_WRITTEN[name]
    assert (meter.is_opaque, meter.can_undo) == (name.startswith("opaque"), True)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", ["1", "2"])
def test_steps_are_fixed(seed: str) -> None:
    """They are the same in every Python, under any hash seed, and with cold and warm caches."""
    program = (
        "import json; from support.metered import *; from support.metered import samples\n"
        "found = functions_of(instrumented(samples), 'sample_').items()\n"
        "print(json.dumps([{k: metered(f)[1].used for k, f in found} for _ in range(2)]))"
    )
    path = os.pathsep.join([str(ROOT / "src"), str(ROOT / "tests")])
    settings = {**os.environ, "PYTHONHASHSEED": seed, "PYTHONPATH": path}
    output = subprocess.check_output([sys.executable, "-c", program], env=settings)
    assert json.loads(output) == [STEPS, STEPS]


def test_the_budget_is_exact() -> None:
    """A call succeeds with the steps that it uses, and not with one less."""
    assert not metered(samples.sample_match, steps=STEPS["match"])[1].is_spent
    assert metered(samples.sample_match, steps=STEPS["match"] - 1)[1].is_spent


@pytest.mark.long
def test_ordinary_work_fits() -> None:
    """Large but reasonable commands use at most two thirds of the budget."""
    work = Work([samples.Point(n) for n in range(15_000)])
    for method in (work.keys, work.passes, work.games):
        assert metered(method)[1].used < STEPS_MAX * 2 // 3


def assert_ends(*call: object, steps: int = FEW_STEPS) -> None:
    tracemalloc.start()
    try:
        result, meter = metered(*call, steps=steps)
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert type(result) is OutOfSteps
    assert (meter.is_spent, meter.used) == (True, steps)
    assert peak_bytes < 80 * steps + 500_000


@pytest.mark.parametrize("name", runaways.AT_ONCE)
def test_a_huge_result_is_not_made(name: str) -> None:
    """It is paid for before C code begins to make it."""
    assert_ends(runaways.AT_ONCE[name], steps=STEPS_MAX)


@pytest.mark.parametrize("name", runaways.IN_C)
def test_endless_work_in_c_ends(name: str) -> None:
    """Items cost steps also if no code of the class runs for them."""
    assert_ends(runaways.IN_C[name])


@pytest.mark.parametrize("name", LOOPS)
def test_an_endless_loop_ends(name: str) -> None:
    """It ends with bounded memory, and no handler lets it go on."""
    assert_ends(LOOPS[name])


@pytest.mark.parametrize("name", runaways.OF_LARGE_VALUES)
def test_work_on_large_values_costs_more(name: str) -> None:
    """One operation on thousands of items is not one step."""
    assert metered(runaways.OF_LARGE_VALUES[name])[1].used > 300


def test_nothing_runs_after_the_end() -> None:
    """Not even a ``finally`` runs after the last step."""
    work = Work()
    assert type(metered(work.cleans_up, steps=FEW_STEPS)[0]) is OutOfSteps
    assert work.points == []


def test_recursion_ends_alike_at_any_depth() -> None:
    """The room on the stack differs between nodes, so the verdicts do not show it."""
    _, meter = metered(runaways.loop_by_recursion)
    assert (meter.used, meter.is_opaque) == (STEPS_MAX, True)


def test_a_generator_that_outlives_its_call_changes_nothing() -> None:
    """The time of its end differs between nodes."""
    work = Work()
    metered(work.abandon)[0].close()
    assert (work.points, work.shown) == (["enter"], 0)


def test_a_finalizer_does_not_show_in_the_call() -> None:
    """The collector may run it during any call."""
    instrumented(sys.modules[__name__], Mortal)
    _, meter = metered(Mortal().__del__)
    assert (meter.used, meter.has_changed) == (0, False)


def test_output_does_not_show_in_the_call(
    caplog: pytest.LogCaptureFixture, capsys: pytest.CaptureFixture[str]
) -> None:
    """Level and replay change only what is written, which names the line of the user."""
    seen = set()
    for level, is_replay in ((logging.ERROR, False), (logging.DEBUG, False), (logging.DEBUG, True)):
        with caplog.at_level(level, log.name):
            _, meter = metered((work := Work()).talk, is_replay=is_replay)
        seen.add((meter.used, meter.has_changed, work.shown))
    assert seen == {(meter.used, False, 0)}
    [record] = caplog.records
    assert (record.funcName, record.lineno) == ("talk", Work.talk.__code__.co_firstlineno + 1)
    assert capsys.readouterr().out == "0\n0\n"


def test_other_threads_are_not_metered() -> None:
    """A call in one thread neither counts nor stops what another does with the same class."""
    results = []
    thread = threading.Thread(target=lambda: results.append(repr(samples.sample_match())))
    HERE.meter = meter = Meter(0)
    try:
        thread.start()
        thread.join()
    finally:
        HERE.meter = None
    assert (results, meter.is_spent) == ([AS_WRITTEN["match"]], False)
