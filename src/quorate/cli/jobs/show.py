"""The tables of ``quorate jobs``."""

from datetime import datetime
from typing import Final

import click

from quorate.cli.common.columns import Cell, Painted, format_table, print_table
from quorate.cli.jobs.search import Job, Search
from quorate.printable import printable
from quorate.protocol import job_status

_HEADINGS: Final = (
    "job",
    "state",
    "schedule",
    "last run",
    "outcome",
    "by",
    "next run",
    "processes",
)

_HISTORY_HEADINGS: Final = ("started", "took", "outcome", "due", "attempt", "cause", "by")


def _date(date_ms: int, prefix: str = "") -> str:
    return f"{datetime.fromtimestamp(date_ms // 1000).astimezone():{prefix}%Y-%m-%d %H:%M:%S}"


def _row(job: Job) -> list[Cell]:
    last, next_ms = job["last"], None if job["paused"] else job["retry_ms"] or job["next_due_ms"]
    colour = "red" if job["healthy"] is False else "yellow" if job["reason"] else "green"
    outcome = "unknown" if job["state"] == job_status.DIED else last and last["outcome"]
    return [
        job["path"],
        Painted(job["state"], colour),
        job["schedule"] or "-",
        *((_date(last["started_ms"]), outcome, last["by"]) if last else "---"),
        "-" if next_ms is None else _date(next_ms),
        str(job["processes"]),
    ]


def _notes(job: Job) -> list[str]:
    error = job["error"]
    notes = (
        job["reason"],
        job["requested"] and "a run is requested, and has not begun",
        job["retry_ms"] and "its last run will be tried again",
        error and f"last error, {_date(error['date_ms'])}: {error['text']}",
        job["missed"] and f"occurrences missed so far: {job['missed']:,}",
        job["unknown"] and f"occurrences that may have run before a restore: {job['unknown']:,}",
    )
    return [printable(f"{job['path']}: {note}") for note in notes if note]


def show_jobs(search: Search, path: str) -> None:
    """Print the jobs that a search below ``path`` has found."""
    if search.jobs:
        print_table(_HEADINGS, map(_row, search.jobs), ["processes"])
    else:
        click.echo(printable(f"no job was found at or below {path}"))
    if notes := [note for job in search.jobs for note in _notes(job)]:
        click.echo("\n".join(["", *notes]))
    if search.is_truncated:
        advice = "give a longer PATH, or raise --znodes-max"
        click.echo(f"quorate: the tree is too large to find every job; {advice}", err=True)
    if search.denied:
        more = f" and {len(search.denied) - 1:,} more" if search.denied[1:] else ""
        message = f"no permission to read {printable(search.denied[0])}{more}"
        click.echo(f"quorate: {message}; give --auth, or a longer PATH", err=True)


def show_history(job: Job) -> None:
    """Print the runs of a job, the newest first, each with its error."""
    runs, rows = job["history"], list[list[Cell]]()
    if not runs:
        click.echo(printable(f"{job['path']} has not run yet"))
        return
    for run in runs:
        is_dead = run is runs[0] and job["state"] == job_status.DIED
        colour = "red" if is_dead or run["error"] else "green"
        took = (
            "-"
            if run["ended_ms"] is None
            else f"{(run['ended_ms'] - run['started_ms']) / 1000:.3f} s"
        )
        outcome = Painted("unknown" if is_dead else run["outcome"], colour)
        started, due = _date(run["started_ms"], "%a "), _date(run["due_ms"])
        rows.append([started, took, outcome, due, str(run["attempt"]), run["cause"], run["by"]])
    heading, *lines = format_table(_HISTORY_HEADINGS, rows, ["took", "attempt"])
    click.echo(heading)
    for line, run in zip(lines, runs, strict=True):
        click.echo(line)
        if error := run["error"]:
            texts = (error["text"], error["where"] and f"at {error['where']}")
            click.echo("\n".join(f"    {printable(text)}" for text in texts if text))
