"""``quorate jobs``: shows the health of periodic jobs, and operates one."""

import asyncio
from collections.abc import Sequence
from typing import Final

import click

from quorate.cli.common.client_options import auth_option, servers_option
from quorate.cli.common.options import EXIT_AT_RISK, json_option, print_json
from quorate.cli.common.tls_options import TlsFiles, tls_options
from quorate.cli.jobs.search import Job, Search, read_job
from quorate.cli.jobs.show import show_history, show_jobs
from quorate.client import Client, connect
from quorate.client.config.address import encode_path
from quorate.errors import OutcomeUnknown
from quorate.printable import printable
from quorate.protocol import job_record, job_status

REQUEST_TIMEOUT_MS: Final = 10_000
EXIT_UNDECIDED: Final = 3
_ACTIONS: Final = ("history", "run", "pause", "resume")

_HELP: Final = """Show periodic jobs and their runs; run, pause or resume one.

\b
quorate jobs [PATH]        the jobs at and below PATH (default: /), and whether they run
quorate jobs history PATH  the last 10 runs and up to 20 earlier failures, with their errors
quorate jobs run PATH      ask for a run now, or after the one in progress; does not wait
quorate jobs pause PATH    start no further run
quorate jobs resume PATH   end the pause

Jobs are made by client.job() and by quorate lock --once-per. Times are local. The states are:

\b
ok, running          the last run ended well, or is going on
unattended           no process has the job open; normal with --once-per and after a restore
paused               it starts no run until it is resumed
failed, interrupted  the last run did not end well
died                 the last run's process is gone, and recorded no end
overdue              the next run is more than a minute late
invalid, hidden      the job's record is damaged, or needs a login

Exit codes: 0 all jobs are healthy; 1 one is not, there is none, or no node answers; 2 usage error;
3 those shown are healthy, but a part of the tree was not read; 4 see --strict. With an action:
0 done; 1 refused, no such job, or no node answers; 2 usage error; 3 the outcome is unknown.
"""


def _exit_code(jobs: Sequence[Job], *, is_complete: bool, strict: bool) -> int:
    health = {job["healthy"] for job in jobs}
    if False in health or (is_complete and not jobs):
        return 1
    if None in health or not is_complete:
        return EXIT_UNDECIDED
    return (
        EXIT_AT_RISK
        if strict and not all(job["processes"] and not job["paused"] for job in jobs)
        else 0
    )


def _parse(words: tuple[str, ...]) -> tuple[str, str]:
    """The action or "", and the path. No path is an action, since a path begins with a slash."""
    if words and words[0] in _ACTIONS:
        if len(words) != 2:
            raise click.UsageError(f"give the path of one job: quorate jobs {words[0]} PATH")
        return words[0], words[1]
    if words[1:] or (words and words[0].isalpha()):
        raise click.UsageError(
            f"give a PATH, which must begin with a slash, or one of {', '.join(_ACTIONS)} "
            f"and a PATH; without both, all jobs are listed"
        )
    return "", words[0] if words else "/"


async def _operate(client: Client, action: str, path: str, *, as_json: bool) -> None:
    async with client:
        job, is_changed = client.job(path), True
        try:
            if action == "run":
                await job.run_now()
            elif action == "history":
                await job.history()  # raises if there is no job
            else:
                is_changed = await (job.pause() if action == "pause" else job.resume())
        except OutcomeUnknown as error:
            click.echo(printable(f"quorate: {error}; see quorate jobs {path}"), err=True)
            raise SystemExit(EXIT_UNDECIDED) from None
        found = await read_job(client, path)
    if as_json:
        print_json(found if action == "history" else {**found, "changed": is_changed})
    elif action == "history":
        show_history(found)
    else:
        click.echo(printable(_report(action, found, is_changed=is_changed)))


def _report(action: str, job: Job, *, is_changed: bool) -> str:
    path, last = job["path"], job["last"]
    if action == "run":
        return f"a run of {path} is requested; see its outcome with: quorate jobs history {path}"
    if action == "resume":
        return f"{path} is resumed" if is_changed else f"{path} was not paused"
    text = f"{path} is paused" if is_changed else f"{path} was paused already"
    is_running = (
        job["state"] == job_status.PAUSED and last and last["outcome"] == job_record.RUNNING
    )
    return f"{text}; the run in progress on {last['by']} goes on" if is_running else text


@click.command("jobs", help=_HELP, context_settings={"max_content_width": 100})
@click.argument("words", nargs=-1, metavar="[history|run|pause|resume] [PATH]")
@json_option
@click.option(
    "--strict", is_flag=True, help=f"Exit with {EXIT_AT_RISK} if a job is unattended or paused."
)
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
    words: tuple[str, ...],
    as_json: bool,
    strict: bool,
    znodes_max: int,
    servers: str,
    auth: tuple[str, str] | None,
    tls: TlsFiles,
) -> None:
    """Perform the action; or search, show, and exit with the verdict."""
    action, path = _parse(words)
    path = path.rstrip("/") or path[:1]
    encode_path(path)
    client = connect(servers, auth=auth, tls=tls.context(), request_timeout_ms=REQUEST_TIMEOUT_MS)
    if action:
        asyncio.run(_operate(client, action, path, as_json=as_json))
        return
    search = Search(client, znodes_max)
    asyncio.run(search.run(path))
    if as_json:
        shown = {"jobs": search.jobs, "truncated": search.is_truncated, "denied": search.denied}
        print_json(shown)
    else:
        show_jobs(search, path)
    is_complete = not (search.is_truncated or search.denied)
    raise SystemExit(_exit_code(search.jobs, is_complete=is_complete, strict=strict))
