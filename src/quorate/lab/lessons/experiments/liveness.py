"""Experiments on when consensus makes progress: timeouts, valence, stabilisation, partitions."""

from collections import Counter
from collections.abc import Sequence
from statistics import median_high
from typing import Any

from quorate.consensus.engine import AllowLeases, Engine
from quorate.consensus.registry import inspector
from quorate.lab.lessons.experiment import Experiment, Progress, Result, confirm
from quorate.lab.lessons.experiments.cut_off_replicas import (
    FIRES,
    FLUSHED,
    WAITS,
    count_on_both_sides,
)
from quorate.lab.lessons.figures import Bar, Bars, Cell, Cycle, Table, Tone
from quorate.lab.lessons.run_state import Request
from quorate.lab.lessons.scripted_run import FIRST_MS, SECOND_MS, ScriptedRun, scenario_for
from quorate.lab.lessons.theory import single_decree as paxos
from quorate.lab.lessons.theory.election_times import ElectionTrial, crash_leader
from quorate.lab.lessons.theory.partial_synchrony import DECIDED_WITHIN, TIMEOUT_MS, stabilise
from quorate.lab.lessons.theory.valence import BIVALENT, NAMES, ValenceGraph, explore

_CRASHES = 15
_CAP_US = 5_000_000
_SEEDS = 50
_BIN_MS = 50
_VALENCES: dict[int, Tone] = {1: "good", 2: "bad", BIVALENT: "plain"}
_PARTITIONS: dict[str, tuple[int, Sequence[Any]]] = {  # a node of the minority, and the action
    "2|3, leader with the two": (1, ("partition", (1, 2), (3, 4, 5))),
    "2|3, leader with the three": (5, ("partition", (4, 5), (1, 2, 3))),
    "1|4, leader alone": (1, ("isolate", 1)),
    "1|4, follower alone": (5, ("isolate", 5)),
    "leader can only send": (1, ("isolate-inbound", 1)),
    "follower can only receive": (5, ("isolate-outbound", 5)),
}
_NO_ANSWER, _STALE = Cell("no answer", "warning"), Cell("stale", "bad")
_CURRENT, _WRITTEN = Cell("current", "good"), Cell("done", "good")


def _timeouts(progress: Progress) -> Result:
    raft = inspector("raft")

    def next_wake(engine: Engine) -> int:
        return raft.node(engine).deadline_ms

    bars = []
    for high_ms in (150, 155, 160, 175, 200, 300):
        label = f"150 to {high_ms} ms"
        progress(f"timeouts of {label}")
        trial = ElectionTrial((150, high_ms), logs_differ=False, cap_us=_CAP_US, serving_cap_us=0)
        times = [crash_leader(trial, n, next_wake=next_wake).leader_us for n in range(_CRASHES)]
        median_us = median_high(each or _CAP_US for each in times)
        if median_us < _CAP_US:
            bars.append(Bar(label, median_us, f"{median_us // 1000:,} ms"))
        else:
            text = f"over 5 s in {times.count(None)} of {_CRASHES} runs"
            bars.append(Bar(label, _CAP_US, text, "bad"))
    return Result(
        "The leader of five nodes with equal logs crashes after a heartbeat, as in Figure 16 of "
        "the Raft paper. Messages take 7.5 ms, and quorate's early retries are turned off.",
        [Bars(f"Median time without a leader in {_CRASHES} runs, by range of timeouts", bars)],
        confirm(
            bars[0].value == _CAP_US and bars[1].value > 3 * max(b.value for b in bars[3:]),
            "Equal timeouts split the vote again and again. Elections become quick once the "
            "random part is longer than a round trip.",
        ),
    )


def _exits(graph: ValenceGraph, start: paxos.Configuration) -> list[Cell]:
    """How many steps it takes, if at most two, until only one value is left."""
    found: dict[int, str] = {}
    reached = [start]
    for distance in ("1 step", "2 steps"):
        reached = [paxos.apply(each, move) for each in reached for move in paxos.moves(each)]
        for each in reached:
            found.setdefault(graph.valence_of(each), distance)
    return [Cell(f"{NAMES[v]} in {found[v]}", _VALENCES[v]) for v in (1, 2) if v in found]


def _bivalence(progress: Progress) -> Result:
    progress("visiting all configurations")
    graph = explore()
    opening, cycle = paxos.duel()
    ring = paxos.run(paxos.initial(), opening + cycle)[len(opening) :]
    states = [(str(move), _exits(graph, at)) for at, move in zip(ring, cycle, strict=False)]
    counts = Counter(graph.valence)
    bars = [Bar(NAMES[v], counts[v], f"{counts[v]:,}", tone) for v, tone in _VALENCES.items()]
    never_forced = all(
        any(graph.valence[to] == BIVALENT for _, to in successors)
        for valence, successors in zip(graph.valence, graph.successors, strict=True)
        if valence == BIVALENT
    )
    legend = "Each dot is a bivalent configuration. The boxes show the nearest ways out."
    return Result(
        "In single-decree Paxos, proposers P0 and P1 offer the values 0 and 1 to acceptors A1 to "
        "A3. A configuration is bivalent if both values can still be decided, and 0-valent or "
        "1-valent if only one can.",
        [
            Bars(f"All {len(graph.valence):,} reachable configurations", bars),
            Cycle(f"A run that repeats after {len(cycle)} steps", legend, states),
        ],
        confirm(
            never_forced
            and ring[0] == ring[-1]
            and all(graph.valence_of(at) == BIVALENT for at in (paxos.initial(), *ring)),
            "The first configuration is bivalent, and every bivalent one has a bivalent "
            "successor, as in the FLP proof. In the ring, each proposer's prepare makes the "
            "other's accept fail, and no message is lost.",
        ),
    )


def _stabilisation(progress: Progress) -> Result:
    times = []
    for seed in range(_SEEDS):
        progress(f"seed {seed + 1} of {_SEEDS}")
        times.append(stabilise(seed).decided_ms)
    counts = Counter(int(each // _BIN_MS) for each in times)
    bars = [
        Bar(f"{n * _BIN_MS} to {(n + 1) * _BIN_MS} ms", counts[n], str(counts[n]))
        for n in range(max(counts) + 1)
    ]
    bound_ms = DECIDED_WITHIN * 2 * TIMEOUT_MS
    return Result(
        "Five nodes suffer up to ten seconds of message loss, long delays and pauses. From the "
        "global stabilisation time (GST) on, every message arrives within 15 ms.",
        [Bars(f"{_SEEDS} runs, by the time from GST until all nodes commit a new entry", bars)],
        confirm(
            max(times) <= bound_ms,
            f"Safety held throughout, and the slowest run decided {max(times):.0f} ms after GST. "
            f"The tests require {DECIDED_WITHIN} election timeouts at most ({bound_ms:,} ms).",
        ),
    )


def _outcome(request: Request, current: str = "2") -> Cell:
    return {None: _NO_ANSWER, "ok": _WRITTEN, current: _CURRENT}.get(request.answer, _STALE)


def _get_lease(run: ScriptedRun, node: int) -> None:
    """A scripted run has no feature levels, and only frequent reads get a lease."""
    for host in run.cluster(node).hosts.values():
        host.call(lambda core: core.engine.step(AllowLeases()))
    for _ in range(20):
        run.ask(node, "read x")
        run.wait(30)


def _ask_both_sides(
    node: int, action: Sequence[Any], asked: Sequence[str], lease_percent: int = 0
) -> tuple[Cell, list[Cell], list[Cell]]:
    """Outcomes of a read in the minority right after the cut, then in minority and majority."""
    run = ScriptedRun(scenario_for(5, lease_percent=lease_percent))
    run.start({1: FIRST_MS, 3: SECOND_MS})
    run.write(1, "x 1")
    run.wait(200)
    if lease_percent:
        _get_lease(run, node)
    run.act(*action)
    early = run.ask(node, "read x")
    run.write(3, "x 2")
    run.wait(50)
    minority, majority = ([run.ask(side, text) for text in asked] for side in (node, 3))
    run.wait(1_000)
    return _outcome(early, "1"), list(map(_outcome, minority)), list(map(_outcome, majority))


def _availability(progress: Progress) -> Result:
    minorities, majorities, merged = [], [], []
    for name, (node, action) in _PARTITIONS.items():
        progress(name)
        _, few, many = _ask_both_sides(node, action, ("write y 1", "read x", "local x"))
        early, few_leased, many_leased = _ask_both_sides(node, action, ("read x",), 110)
        minorities.append([Cell(name), *few, *few_leased, early])
        majorities.append([Cell(name), *many, *many_leased])
        merged.append([Cell(name), *count_on_both_sides(node, action)])
    sides = ("majority: threshold", "flush", "minority: threshold", "flush", "healed")
    headings = ("partition", "write", "quorum read", "local read", "lease read")
    return Result(
        "Five nodes are partitioned, and the majority overwrites x. Then clients on both sides "
        "try each operation and wait one second. In a second run, two clients on each side "
        "add 1 to a merging count, wait for each other's update, and flush.",
        [
            Table("The majority", headings, majorities),
            Table("The minority", (*headings, "lease read at the cut"), minorities),
            Table("A merging value, with read_only on", ("partition", *sides), merged),
        ],
        confirm(
            all(row[1:] == [_WRITTEN, *[_CURRENT] * 3] for row in majorities)
            and all(row[1] == row[2] == row[4] == _NO_ANSWER != row[3] for row in minorities)
            and (minorities[0][3], minorities[0][5]) == (_STALE, _CURRENT)
            and all(row[1:3] + row[4:] == [FIRES, FLUSHED, WAITS, Cell("4")] for row in merged)
            and all(row[3] == FIRES for row in merged[:-1]),
            "The majority answers everything. The minority answers only local reads, which may be "
            "stale, and lease reads until the lease ends, which is before the majority can write. "
            "A merging value takes updates on both sides, and a node that knows it has no leader "
            "passes them on. Only their durability needs the majority.",
        ),
    )


TIMEOUTS = Experiment("timeouts", "Why election timeouts are random", _timeouts, "TH-1")
BIVALENCE = Experiment("bivalence", "The FLP proof on all states of Paxos", _bivalence, "TH-3")
STABILISATION = Experiment(
    "stabilisation", "Once delays are bounded, every run decides", _stabilisation, "TH-4"
)
AVAILABILITY = Experiment(
    "availability", "What each side of a partition answers", _availability, "TH-5"
)
