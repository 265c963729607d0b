"""Experiments on the simulator's checkers: safety against liveness, and how small a run may be."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from quorate.checking.history import History
from quorate.errors import InvariantBroken
from quorate.lab.lessons.experiment import Experiment, Progress, Result, confirm
from quorate.lab.lessons.experiments.linearizability import timeline
from quorate.lab.lessons.figures import Bar, Bars, Cell, Table
from quorate.lab.mutants.catalogue import mutant_named
from quorate.lab.mutants.hunt import Caught, hunt
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.properties import Kind, Violation
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.workloads.catalogue import all_properties, workload_named
from quorate.lab.simulation.workloads.cells import Cells, CellsWorkload
from quorate.replication.state_machine import ApplyContext

_PLANTED = (
    "wins-with-less-than-a-majority",
    "votes-for-everybody",
    "votes-for-outdated-logs",
    "loses-the-vote-on-restart",
    "truncates-without-a-conflict",
    "keeps-conflicting-entries",
    "commits-with-less-than-a-majority",
    "delivers-what-is-only-verified",
    "delivers-twice",
    "skips-the-no-op",
    "reads-whatever-is-here",
    "names-snapshots-after-the-next-entry",
    "applies-resent-batches-again",
    "applies-differently-on-one-node",
    "confirms-before-the-fsync",
    "writes-the-log-without-fsync",
    "never-writes-the-hard-state",
    "starts-again-under-the-same-incarnation",
    "leaves-ephemerals-behind",
    "answers-reads-ahead-of-writes",
)
_FEW_SEEDS, _SEEDS_MAX = 10, 40
"""All mutants get the same faults, so a few calm seeds miss several of them at once."""
_SMALL_US = 4_000_000
_HOLDS, _VIOLATED = Cell("holds", "good"), Cell("violated", "bad")


def _small(workload: str = "cells") -> ScenarioOptions:
    return ScenarioOptions(workload, nodes=3, clients=2, duration_us=_SMALL_US)


def _first_violation(mutant: str, before_us: int) -> tuple[Run, Violation]:
    with mutant_named(mutant).applied():
        for seed in range(1, 100):
            run = Run(replace(draw_scenario(seed, _small(), workload_named), calm_us=10_000_000))
            try:
                run.run()
            except Violation as violation:
                if run.world.now_us < before_us:
                    return run, violation
    raise InvariantBroken(f"no run caught the mutant {mutant}")


def _properties(progress: Progress) -> Result:
    bars, kinds = [], []
    limits = {"votes-for-outdated-logs": _SMALL_US, "never-sends-a-batch-again": 5 * _SMALL_US}
    for mutant, before_us in limits.items():
        progress(mutant)
        run, violation = _first_violation(mutant, before_us)
        at_us, broken = run.world.now_us, violation.property
        bars.append(Bar(mutant, at_us, f"{at_us / 1e6:.2f} s: {broken.kind.value} fails", "bad"))
        kinds.append((broken.kind, at_us < _SMALL_US))
    at_us = Run(run.scenario).run().virtual_us
    bars.insert(1, Bar("no mutant", at_us, f"{at_us / 1e6:.2f} s: both hold"))
    counts = Counter(each.kind for each in all_properties())
    declared = [Bar(kind.value, counts[kind], str(counts[kind]), "plain") for kind in Kind]
    return Result(
        "Safety says that nothing bad happens, and liveness that something good eventually does. "
        "These runs have 4 s of faults, then up to 10 s without.",
        [
            Bars("When the verdict is known", bars),
            Bars("Properties that the simulator checks in its workloads", declared),
        ],
        confirm(
            kinds == [(Kind.SAFETY, True), (Kind.LIVENESS, False)],
            "A safety violation is final, so the run ends at that step. Liveness can fail only "
            "after the faults have stopped and a stated time has passed.",
        ),
    )


class _Always42(Cells):
    def apply(self, _payload: bytes, _context: ApplyContext) -> int:
        return 42

    def snapshot(self) -> Iterator[bytes]:
        return iter([b"42"])

    def restore(self, _chunks: Iterable[bytes]) -> None:
        pass  # there is no state

    def digest(self) -> int:
        return 42


class Workload42(CellsWorkload):
    """The usual clients and checkers, on a state machine that does nothing and answers 42."""

    def state_machine(self) -> Cells:
        """Make such a state machine."""
        return _Always42()

    def read(self, _state_machine: Cells, _words: tuple[str, ...]) -> str:
        """Answer 42."""
        return "42"


def _verdict(check: Callable[[], Any]) -> Cell:
    try:
        check()
    except Violation:
        return _VIOLATED
    return _HOLDS


def _check_each(workload: CellsWorkload) -> list[Cell]:
    """Write and read, then check three properties one by one; a run stops at the first."""
    steps = (Step(500_000, 1, ("write", "a", "1")), Step(700_000, 2, ("read", "a")))
    run = Run(Scenario(1, "cells", duration_us=1_000_000, steps=steps), workload=workload)
    _verdict(run.run)
    applied = workload.identities(run.cluster.hosts[1].core.state_machine.inner)
    return [
        _verdict(workload.replicas_come_to_agree),
        _verdict(partial(workload.nothing_acknowledged_is_lost, applied)),
        _verdict(partial(workload.answers_are_linearizable, History(workload.operations))),
    ]


def _always_42(_: Progress) -> Result:
    workload = Workload42()
    honest, constant = _check_each(CellsWorkload()), _check_each(workload)
    names = (
        "liveness: replicas come to agree",
        "safety: nothing acknowledged is lost",
        "safety: answers are linearizable",
    )
    rows = [list(row) for row in zip(map(Cell, names), honest, constant, strict=True)]
    return Result(
        "Eventual consistency promises only that replicas become equal. Here three nodes run a "
        "state machine that ignores every write and always answers 42.",
        [
            Table("Verdicts", ("property", "real registers", "always 42"), rows),
            timeline("What the clients saw", "cas-map", workload.operations)[0],
        ],
        confirm(
            honest == [_HOLDS] * 3 and constant == [_HOLDS, _VIOLATED, _VIOLATED],
            "It converges and is useless. Liveness means something only together with safety, so "
            "every simulated run checks both.",
        ),
    )


def _small_runs(progress: Progress) -> Result:
    bars = []
    for mutant in map(mutant_named, _PLANTED):
        progress(mutant.name)
        found = hunt(mutant, _small(mutant.workload), 1, _SEEDS_MAX)
        if isinstance(found, Caught):
            bars.append(Bar(mutant.name, found.seeds, str(found.seeds)))
        else:
            bars.append(Bar(mutant.name, _SEEDS_MAX, f"not in {_SEEDS_MAX}", "bad"))
    caught = [bar.value for bar in bars if bar.tone == "good"]
    return Result(
        "Of 198 production failures that Yuan et al. studied (OSDI 2014), 98 % appear on at most "
        f"three nodes. Here {len(bars)} mutants, each without one rule, get random runs of three "
        "nodes, two clients and four virtual seconds.",
        [Bars("Runs until the mutant is caught", sorted(bars, key=lambda bar: bar.value))],
        confirm(
            10 * len(caught) >= 9 * len(bars),
            f"{len(caught)} of {len(bars)} are caught within {max([_FEW_SEEDS, *caught])} runs, "
            f"{caught.count(1)} in the first. Rarer bugs, such as that of Figure 8, need faults "
            "that are aimed at the right moment.",
        ),
    )


PROPERTIES = Experiment("properties", "Safety fails at once, liveness late", _properties, "TH-12")
ALWAYS_42 = Experiment("always-42", "Convergence alone proves nothing", _always_42, "TH-13")
SMALL_RUNS = Experiment("small-runs", "Three nodes find most bugs", _small_runs, "TH-14")
