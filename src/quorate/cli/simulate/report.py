"""Output of ``quorate simulate``: the reproduction command, totals and violations.

The reproduction line is a shell command followed by a comment with the version, scenario and
digest. Running the command prints the same line again.
"""

import shlex
import shutil
import subprocess
from dataclasses import asdict
from pathlib import Path
from typing import Any
from zlib import crc32

import quorate
from quorate.cli.common.columns import print_table
from quorate.cli.common.live import bar
from quorate.cli.simulate import exemptions, situations
from quorate.lab.campaigns.trial import Failure, Verdict
from quorate.lab.simulation.run import Outcome
from quorate.lab.simulation.scenario import Scenario
from quorate.lab.simulation.units import format_duration
from quorate.lab.simulation.workloads.catalogue import workload_names

_GIT_SECONDS = 5.0
CLUSTER_COUNTERS = {
    "crashes": "processes and machines that died",
    "stops": "nodes stopped by a disk failure",
    "retired": "nodes that could not be started again",
    "partitions": "partitions of any kind",
    "elections": "leaders elected",
    "changes": "membership changes",
    "messages": "messages between nodes",
    "delivered": "entries agreed on",
    "events": "events",
}
WORKLOAD_COUNTERS = {
    "requests": "client requests",
    "acknowledged": "writes acknowledged",
    "reads": "reads answered",
    "unknown": "requests with unknown outcome",
    "again": "requests sent again",
    "refused": "sessions or calls refused",
    "expired": "sessions expired",
    "events": "watch events",
    "installs": "snapshots installed",
    "undecided": "histories left undecided by the checker",
    "compared": "commands repeated with other hash seeds and clocks",
    "attempts": "attempts to get a lock, a permit or a leadership",
    "grants": "holds granted",
    "lost": "holds lost",
    "cancelled": "waits cancelled",
    "deleted": "contenders deleted by other clients",
    "runs": "runs of a job",
    "runs_cut_short": "runs that lost their hold or their process",
    "missed": "occurrences counted as missed",
    "leaders": "leaders of the job",
    "pauses": "pauses of the job",
    "job_requests": "requests to run the job now",
    "requested_runs": "runs on request",
    "retries": "runs that were retries",
    "overruns": "runs that exceeded their time limit",
    "intrusions": "changes of the job's znodes by an operator",
    "client_faults": "faults of clients",
    "fenced": "writes to a store that checks fences",
    "fence_refused": "late writes refused by that store",
    "guard_refused": "late transactions refused by their guard",
    "closings_waited": "closings that waited for work under a hold",
    "cancels_waited": "cancelled holds that waited for their work",
    "work_overdue": "holds whose work did not stop within a lease",
    "parties_passed": "parties that passed a barrier",
    "parties_passed_leaving": "parties that gave up, but had been counted and passed",
    "parties_withdrawn": "parties that gave up and were not counted",
    "parties_in_doubt": "parties told that the outcome is unknown",
    "commits_across": "transactions and hand-overs committed across groups",
    "conflicts": "prepares and decides that met a lock, or came too late",
    "reruns": "transactions run again after a stale read",
    "parked_writes": "writes parked at a lock",
    "parked_endings": "ends of sessions parked at a lock",
    "waiting_reads": "reads that waited for a lock",
    "supervisor_committed": "prepared transactions that a supervisor committed",
    "supervisor_aborted": "prepared transactions that a supervisor aborted",
    "supervisor_completed": "commits that their home's supervisor finished and forgot",
    "groups_wiped": "groups started without their disks",
    "groups_recovered": "groups recovered or restored alone",
    "groups_filled": "groups at their cap on data",
    "groups_written_off": "groups written off",
    "written_off_groups_started": "of those, started again on their old disks",
    "writes_kept": "acknowledged writes that had to survive the losses",
    "reshards": "paths placed or spread",
    "moved": "requests that reached the wrong group",
    "listings": "listings",
    "plain_answers": "answers to ZooKeeper clients",
    "watches_missed": "watches told that they may have missed events",
    "snapshots_prepared": "snapshots with prepared transactions",
    "restored_prepared": "nodes started from such a snapshot",
    "snapshots_read": "snapshots of all groups that clients have read",
    "cuts_used": "cuts that those came from",
    "strict_seconds": "virtual seconds without an allowance for faults of the cluster",
}
_COMMON_COUNTERS = ("requests", "acknowledged", "reads", "unknown", "client_faults", "undecided")
"""Those that mean the same in all workloads."""


def commit() -> str:
    """The commit of the source tree this runs from, "" when it is not a checkout."""
    tree = Path(quorate.__file__).resolve().parents[2]
    git = shutil.which("git")
    if git is None or not (tree / ".git").exists():
        return ""
    try:
        done = subprocess.run(  # noqa: S603 - git, with no user input
            [git, "-C", str(tree), "describe", "--always", "--dirty"],
            capture_output=True,
            text=True,
            timeout=_GIT_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return ""
    return done.stdout.strip() if done.returncode == 0 else ""


class Identity:
    """The reproduction line that starts and ends a run's output."""

    def __init__(self, arguments: list[str]) -> None:
        self.command = shlex.join(["quorate", "simulate", *arguments])
        self.version = quorate.__version__
        self.commit = commit()

    def line(self, *facts: str) -> str:
        """The command, with version, commit and ``facts`` as a shell comment."""
        about = [f"quorate {self.version}"]
        about += [f"commit {self.commit}"] if self.commit else []
        return f"{self.command}  # {', '.join([*about, *[fact for fact in facts if fact]])}"

    def as_dict(self) -> dict[str, str]:
        """The ``--json`` fields."""
        return {"version": self.version, "commit": self.commit, "command": self.command}


class Tally:
    """Verdicts of many seeds, added up."""

    def __init__(self) -> None:
        self.digests: dict[int, str] = {}
        self.outcomes: list[Outcome] = []
        self.failures: list[Failure] = []
        self.virtual_us = self.events = 0

    def add(self, verdict: Verdict) -> None:
        """Add one seed's verdict."""
        self.digests[verdict.seed] = verdict.digest
        self.events += verdict.events
        if isinstance(verdict, Failure):
            self.failures.append(verdict)
            self.virtual_us += verdict.at_us
        else:
            self.outcomes.append(verdict)
            self.virtual_us += verdict.virtual_us

    @property
    def digest(self) -> str:
        """A checksum of all digests in seed order; for a single run, its own digest."""
        if len(self.digests) == 1:
            return next(iter(self.digests.values()))
        text = "".join(f"{seed} {digest}\n" for seed, digest in sorted(self.digests.items()))
        return f"{crc32(text.encode()):08x}"

    def totals(self) -> dict[str, int]:
        """Cluster counters, summed over the completed runs."""
        return {name: sum(getattr(one, name) for one in self.outcomes) for name in CLUSTER_COUNTERS}

    def figures(self) -> dict[str, int]:
        """Workload counters, summed over the completed runs; known names first."""
        sums: dict[str, int] = {}
        for outcome in self.outcomes:
            for name, figure in outcome.figures.items():
                sums[name] = sums.get(name, 0) + figure
        return {name: sums[name] for name in (*WORKLOAD_COUNTERS, *sums) if name in sums}

    def speed(self, seconds: float) -> dict[str, float]:
        """Elapsed time and rates."""
        seconds = max(seconds, 1e-9)
        return {
            "seconds": round(seconds, 3),
            "seeds_s": round(len(self.digests) / seconds, 2),
            "times_real_time": round(self.virtual_us / 1e6 / seconds, 1),
            "events_s": round(self.events / seconds),
        }

    def as_dict(self) -> dict[str, Any]:
        """The ``--json`` fields."""
        return {
            "tried": len(self.digests),
            "digest": self.digest,
            "totals": self.totals(),
            "figures": self.figures(),
            **situations.as_dict(self.outcomes),
            "exemptions": exemptions.seeds_by_exemption(self.outcomes),
            "violations": [failure.as_dict() for failure in by_seed(self.failures)],
            "runs": [asdict(outcome) for outcome in sorted(self.outcomes, key=lambda o: o.seed)],
        }


def by_seed(failures: list[Failure]) -> list[Failure]:
    """In the order of their seeds."""
    return sorted(failures, key=lambda failure: failure.seed)


def format_speed(tally: Tally, seconds: float) -> str:
    """Format the rates in one line."""
    speed = tally.speed(seconds)
    return (
        f"{speed['seeds_s']:g} seeds/s, {speed['times_real_time']:,.0f} times real time, "
        f"{speed['events_s']:,.0f} events/s"
    )


def format_progress(tally: Tally, seeds: int, seconds: float) -> str:
    """A bar of finished seeds, the time that is left, and the speed."""
    done = len(tally.digests)
    minutes, rest = divmod(round(seconds * (seeds - done) / max(done, 1)), 60)
    violated = f", {len(tally.failures)} violated" if tally.failures else ""
    head = f"{bar(done, seeds)} {done}/{seeds}{violated}, {minutes}:{rest:02} left"
    return f"{head}, {format_speed(tally, seconds)}"


def show_totals(tally: Tally) -> None:
    """Print the counters summed over all runs."""
    counts = [(f"{count:,}", CLUSTER_COUNTERS[name]) for name, count in tally.totals().items()]
    figures = tally.figures()
    if len({outcome.workload for outcome in tally.outcomes}) > 1:
        figures = {name: figures[name] for name in _COMMON_COUNTERS if name in figures}
    counts += [(f"{count:,}", WORKLOAD_COUNTERS.get(name, name)) for name, count in figures.items()]
    print_table(("total", "of"), counts, right=("total",))
    if len(tally.outcomes) > 1 and tally.outcomes[0].workload in workload_names():
        exemptions.show(tally.outcomes)
    situations.show(tally.outcomes)


def format_violation(failure: Failure, again: str, file: str = "") -> str:
    """Describe a violation, with the commands to reproduce and shrink it."""
    lines = [failure.describe()]
    lines += [f"  again    {again}"] if again else []
    if file:
        lines += [
            f"  replay   quorate simulate replay {file}",
            f"  smaller  quorate simulate shrink {file}",
        ]
    return "\n".join(lines)


def write_scenario(path: Path, failure: Failure, identity: Identity) -> str:
    """Write a failing scenario, headed by its reproduction line; return its path."""
    line = identity.line(f"seed {failure.seed}", f"digest {failure.digest}")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(failure.to_file(line), encoding="utf-8")
    return str(path)


def counts(scenario: Scenario) -> str:
    """How big a scenario is."""
    sizes = [
        (len(scenario.actions), "action"),
        (len(scenario.steps), "step"),
        *([(scenario.groups, "group")] if scenario.groups > 1 else []),
        (scenario.nodes, "node"),
        (scenario.clients, "client"),
    ]
    parts = [f"{size} {word}{'' if size == 1 else 's'}" for size, word in sizes]
    return ", ".join([*parts, format_duration(scenario.duration_us)])
