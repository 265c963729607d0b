"""``quorate jobs``: finds periodic jobs through the client port, and shows their health.

The search opens small directories first, so that one large directory hides nothing beside it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from datetime import datetime
from heapq import heappop, heappush
from typing import Any, Final

import click

from quorate.cli.client_options import auth_option, servers_option
from quorate.cli.columns import Cell, Painted, print_table
from quorate.cli.options import EXIT_AT_RISK, json_option, print_json
from quorate.cli.tls_options import TlsFiles, tls_options
from quorate.client import Client, NoAuth, NoNode, connect
from quorate.client.address import encode_path, join
from quorate.printable import printable
from quorate.protocol import job_record, job_status
from quorate.protocol.recipe_layout import EXCLUSIVE, queue

REQUEST_TIMEOUT_MS: Final = 10_000
EXIT_UNDECIDED: Final = 3
_AT_ONCE: Final = 200
_READS_MAX: Final = 3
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

_HELP: Final = """Show the periodic jobs at and below PATH (default: /), and whether they run.

Jobs are made by client.job() and by quorate lock --once-per. Times are local.

\b
ok, running          the last run ended well, or is going on
unattended           no process has the job open; normal with --once-per
failed, interrupted  the last run did not end well
died                 the last run's process is gone, and recorded no end
overdue              the next run is more than a minute late
invalid, hidden      the job's record is damaged, or needs a login

Exit codes: 0 all jobs are healthy; 1 one is not, there is none, or no node answers; 2 usage error;
3 those shown are healthy, but a part of the tree was not read; 4 see --strict.
"""

Job = dict[str, Any]


class _Search:
    """One search, which looks at ``znodes_max`` znodes at most.

    Attributes:
        denied: paths that may not be read.
        is_truncated: some directories were too many or too large.
    """

    def __init__(self, client: Client, znodes_max: int) -> None:
        self.jobs: list[Job] = []
        self.denied: list[str] = []
        self.is_truncated = False
        self._client, self._budget = client, znodes_max
        self._waiting: list[tuple[int, str]] = []  # a heap, by the number of children

    async def run(self, path: str) -> None:
        async with self._client:
            await self._client.sync()
            await self._look_at([path])
            while self._waiting and self._waiting[0][0] <= self._budget:
                listings = await asyncio.gather(*map(self._open, self._next_directories()))
                await self._look_at([child for listing in listings for child in listing])
        self.is_truncated = bool(self._waiting)
        self.jobs.sort(key=lambda job: job["path"])
        self.denied.sort()

    def _next_directories(self) -> list[str]:
        """The smallest ones. A larger one waits for what lies below these."""
        size_max, paths = max(self._waiting[0][0], 10), list[str]()
        while self._waiting and self._waiting[0][0] <= min(size_max, self._budget):
            size, path = heappop(self._waiting)
            self._budget -= size
            paths.append(path)
            if len(paths) == _AT_ONCE:
                break
        return paths

    async def _look_at(self, paths: list[str]) -> None:
        for first in range(0, len(paths), _AT_ONCE):
            await asyncio.gather(*map(self._measure, paths[first : first + _AT_ONCE]))

    async def _measure(self, path: str) -> None:
        try:
            stat = await self._client.exists(path)
        except NoAuth:
            self.denied.append(path)
        else:
            if stat is not None and stat.num_children:
                heappush(self._waiting, (stat.num_children, path))

    async def _open(self, path: str) -> list[str]:
        """Read the job at this path, if there is one; return the children to look at."""
        try:
            names = await self._client.children(path)
            if job_record.NAME in names:
                self.jobs.append(await _read_job(self._client, path))
                own = {job_record.NAME, *(place.name for place in queue(names, EXCLUSIVE))}
                names = [name for name in names if name not in own]
        except NoNode:
            return []
        except NoAuth:
            self.denied.append(path)
            return []
        return [join(path, name) for name in names]


async def _read_job(client: Client, path: str) -> Job:
    """The reads are not atomic: a run that ends between them looks dead, but only once."""
    for _ in range(_READS_MAX):
        try:
            data = (await client.get(join(path, job_record.NAME))).data
        except NoAuth:
            data = None
        places = queue(await client.children(path), EXCLUSIVE)
        fences = await asyncio.gather(*(_fence(client, join(path, each.name)) for each in places))
        live = [fence for fence in fences if fence is not None]
        job = job_status.describe(path, data, live, time.time_ns() // 1_000_000)
        if job["state"] != job_status.DIED:
            break
    return job


async def _fence(client: Client, path: str) -> int | None:
    """The fence of a live contender, which is 0 if it may not be read."""
    try:
        stat = await client.exists(path)
    except NoAuth:
        return 0
    return stat.fence if stat is not None and stat.is_ephemeral else None


def _date(date_ms: int) -> str:
    return f"{datetime.fromtimestamp(date_ms // 1000).astimezone():%Y-%m-%d %H:%M:%S}"


def _row(job: Job) -> list[Cell]:
    last, next_ms = job["last"], job["next_due_ms"]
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
        error and f"last error, {_date(error['date_ms'])}: {error['text']}",
        job["missed"] and f"occurrences missed so far: {job['missed']:,}",
        job["unknown"] and f"occurrences that may have run before a restore: {job['unknown']:,}",
    )
    return [printable(f"{job['path']}: {note}") for note in notes if note]


def _show(search: _Search, path: str) -> None:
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


def _exit_code(jobs: Sequence[Job], *, is_complete: bool, strict: bool) -> int:
    health = {job["healthy"] for job in jobs}
    if False in health or (is_complete and not jobs):
        return 1
    if None in health or not is_complete:
        return EXIT_UNDECIDED
    return EXIT_AT_RISK if strict and not all(job["processes"] for job in jobs) else 0


@click.command("jobs", help=_HELP, context_settings={"max_content_width": 100})
@click.argument("path", default="/")
@json_option
@click.option("--strict", is_flag=True, help=f"Exit with {EXIT_AT_RISK} if a job is unattended.")
@click.option(
    "--znodes-max",
    type=click.IntRange(1),
    default=20_000,
    show_default=True,
    metavar="COUNT",
    help="Look at no more znodes than this.",
)
@servers_option
@auth_option
@tls_options
def command(
    path: str,
    as_json: bool,
    strict: bool,
    znodes_max: int,
    servers: str,
    auth: tuple[str, str] | None,
    tls: TlsFiles,
) -> None:
    """Search, show, and exit with the verdict."""
    path = path.rstrip("/") or path[:1]
    encode_path(path)
    client = connect(servers, auth=auth, tls=tls.context(), request_timeout_ms=REQUEST_TIMEOUT_MS)
    search = _Search(client, znodes_max)
    asyncio.run(search.run(path))
    if as_json:
        shown = {"jobs": search.jobs, "truncated": search.is_truncated, "denied": search.denied}
        print_json(shown)
    else:
        _show(search, path)
    is_complete = not (search.is_truncated or search.denied)
    raise SystemExit(_exit_code(search.jobs, is_complete=is_complete, strict=strict))
