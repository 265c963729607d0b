"""The three engines side by side: the picture of ``lab/lessons/engine_costs.py``."""

from quorate.lab.lessons.engine_costs import Figures, each_figure
from quorate.lab.lessons.experiment import Experiment, Progress, Result, confirm
from quorate.lab.lessons.figures import Cell, Table, Tone

_ENGINES: dict[str, Tone] = {"raft": "good", "paxos": "bad", "zab": "warning"}
_COLUMNS = {
    "writes": "requests",
    "messages": "messages",
    "bytes": "sent_bytes",
    "syncs": "syncs",
    "elections": "elections",
    "recovery, ms": "recovery_ms",
}


def _engines(progress: Progress) -> Result:
    runs: list[Figures] = []
    for run in each_figure(seed=1, seeds=1):
        progress(f"{run.engine}: {run.situation}")
        runs.append(run)
    rows = [[Cell(run.situation if run.engine == "raft" else ""), Cell(run.engine)] for run in runs]
    for name in _COLUMNS.values():
        most = max(getattr(run, name) for run in runs)
        for row, run in zip(rows, runs, strict=True):
            value = getattr(run, name)
            row.append(Cell(f"{value:,}", _ENGINES[run.engine], value / most))
    calm, killed, cut_off = (
        [run for run in runs if run.situation == situation]
        for situation in ("no fault", "leader killed", "leader cut off")
    )
    extra = [
        [Cell(run.engine), Cell(", ".join(sorted(run.by_kind.keys() - quiet.by_kind.keys())))]
        for run, quiet in zip(killed, calm, strict=True)
    ]
    costs = zip(*((run.messages, run.sent_bytes, run.syncs) for run in calm), strict=True)
    return Result(
        "Each engine gets the same requests and faults on three nodes: three clients write every "
        "20 ms for two seconds. These are single runs, and recovery depends on random timeouts; "
        "quorate simulate compare gives medians.",
        [
            Table("Totals of all nodes", ("situation", "engine", *_COLUMNS), rows),
            Table(
                "Additional kinds of message when the leader is killed", ("engine", "kinds"), extra
            ),
        ],
        confirm(
            all(max(cost) < 1.2 * min(cost) for cost in costs)
            and max(run.recovery_ms for run in killed) < min(run.recovery_ms for run in cut_off),
            "With a stable leader, the three do nearly the same work. They differ in how a new "
            "leader takes over, but recovery depends more on how the failure is noticed: by a "
            "closed connection or by a timeout.",
        ),
    )


ENGINES = Experiment("engines", "Raft, Multi-Paxos and ZAB under the same faults", _engines)
