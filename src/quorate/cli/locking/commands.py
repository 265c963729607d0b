"""``quorate lock`` and ``quorate lead``: options, the wait for the lock, and exit codes.

An election is a lock that is requested again when it is lost, so the two share all else.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NoReturn

import click

from quorate.cli.client_options import (
    auth_option,
    client_tls,
    servers_option,
)
from quorate.cli.locking.job import Job
from quorate.cli.tls_options import tls_options
from quorate.client import Client, Lock, TimedOut, connect
from quorate.errors import QuorateError, UsageError
from quorate.node.settings.units import parse_duration_ms

EXIT_LOST: Final = 124
EXIT_FAILED: Final = 125
REQUEST_TIMEOUT_MS: Final = 10_000
GRACE_PARTS_MIN: Final = 5
"""A longer grace than this part of the session timeout would stop commands in normal operation."""

_LOCK_HELP = """Wait for the lock PATH, run COMMAND, and release the lock when it has ended.

If the lock is in doubt, COMMAND and all its descendants get SIGTERM, and then SIGKILL before
another process can hold the lock.

\b
quorate lock /locks/migrate -- ./migrate.sh
quorate lock --no-wait /locks/backup -- sh -c 'pg_dump shop > shop.sql'

Exit code: that of COMMAND, or 1 the lock is taken, 2 usage error, 124 COMMAND was stopped because
the lock was in doubt, 125 the service is unreachable or refused, 126 and 127 COMMAND cannot be run.
"""

_LEAD_HELP = """Be a candidate in the election PATH, and run COMMAND whenever this process leads.

If leadership is in doubt, COMMAND and all its descendants get SIGTERM, and then SIGKILL before
another process can lead. This process then waits for its next turn. If COMMAND ends by itself,
this process resigns and exits with its code; other exit codes are those of `quorate lock`.

\b
quorate lead /scheduler -- ./scheduler
"""


@dataclass(frozen=True, slots=True)
class _Options:
    path: str
    words: tuple[str, ...]
    servers: str
    auth: tuple[str, str] | None
    tls_ca: Path | None
    tls_cert: Path | None
    tls_key: Path | None
    session_timeout_ms: int
    grace_ms: int | None
    delay_ms: int | None
    fence_env: str | None
    note: str | None
    verbose: bool
    is_election: bool = False
    wait_ms: int | None = None
    conflict_exit_code: int = 1
    shared: bool = False
    permits: int = 1


class _Command(click.Command):
    """Requires ``--``; without it, an option of COMMAND could be taken for one of ours."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        at = args.index("--") if "--" in args else len(args)
        words = tuple(args[at + 1 :])
        if not (words or ctx.resilient_parsing or {"-h", "--help"} & set(args)):
            raise UsageError(f"put the command after --: quorate {self.name} PATH -- COMMAND")
        rest = super().parse_args(ctx, args[:at])
        ctx.params["words"] = words
        return rest

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return [*super().collect_usage_pieces(ctx), "-- COMMAND [ARGS]..."]


def _read_time(_context: click.Context, option: click.Parameter, text: str | None) -> int | None:
    try:
        return None if text is None else parse_duration_ms(text)
    except QuorateError as error:
        raise UsageError(f"{option.opts[0]}: {error}") from None


_TIME: Final[dict[str, Any]] = {"metavar": "TIME", "callback": _read_time, "show_default": True}


def _common_options(function: Callable[..., None]) -> Callable[..., None]:
    options = (
        click.argument("path"),
        click.option(
            "--fence-env", metavar="NAME", help="Give COMMAND the fencing token in this variable."
        ),
        click.option(
            "--session-timeout",
            "session_timeout_ms",
            default="10s",
            help="How long a silent holder keeps the lock.",
            **_TIME,
        ),
        click.option(
            "--grace",
            "grace_ms",
            help="From SIGTERM to SIGKILL (default: a tenth of the session timeout).",
            **_TIME,
        ),
        click.option(
            "--delay",
            "delay_ms",
            help="Keep others waiting this much longer if this holder dies.",
            **_TIME,
        ),
        click.option("--note", metavar="TEXT", help="Shown to other clients (default: HOST:PID)."),
        click.option("--verbose", "-v", is_flag=True, help="Report waiting and holding."),
        servers_option,
        auth_option,
    )
    function = tls_options(function)
    for option in reversed(options):
        function = option(function)
    return function


@click.command(cls=_Command, help=_LOCK_HELP, context_settings={"max_content_width": 100})
@click.option("--no-wait", "-n", is_flag=True, help="Give up at once if the lock is taken.")
@click.option("--wait", "-w", "wait_ms", help="Give up after this long, such as 30s.", **_TIME)
@click.option(
    "--conflict-exit-code",
    "-E",
    type=click.IntRange(0, 255),
    default=1,
    metavar="N",
    help="Exit code after giving up (default: 1).",
)
@click.option("--shared", "-s", is_flag=True, help="Exclude only holders without --shared.")
@click.option(
    "--permits", type=click.IntRange(1), default=1, metavar="N", help="Allow N holders at once."
)
@_common_options
def lock(no_wait: bool, wait_ms: int | None, **given: Any) -> None:
    """Run the command at most once."""
    if no_wait and wait_ms:
        raise UsageError("--no-wait and --wait contradict each other; give one of them")
    options = _Options(wait_ms=0 if no_wait else wait_ms, **given)
    if options.permits > 1 and (options.shared or options.delay_ms):
        raise UsageError("--permits cannot be combined with --shared or --delay")
    _main(options)


@click.command(cls=_Command, help=_LEAD_HELP, context_settings={"max_content_width": 100})
@_common_options
def lead(**given: Any) -> None:
    """Run the command in every term."""
    _main(_Options(is_election=True, **given))


def _main(options: _Options) -> NoReturn:
    _check(options)
    job = Job(options.words, options.fence_env)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if it is ignored, exit codes are lost
    try:
        code = asyncio.run(_connect_and_run(options, job))
    except asyncio.CancelledError:
        code = -job.ending_signal
    except UsageError:
        raise
    except QuorateError as error:
        _say(str(error))
        code = EXIT_FAILED
    if -code in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        # A shell leaves its loop, and systemd sees a clean stop, only if the signal ends us too.
        signal.signal(-code, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [-code])
        signal.raise_signal(-code)
    sys.exit(code if code >= 0 else 128 - code)


def _check(options: _Options) -> None:
    """Report mistakes now: a standby may not get its turn for months."""
    if not Path("/proc/self/stat").exists():
        raise UsageError("this command needs Linux with /proc, to find the processes of COMMAND")
    if options.fence_env is not None and not re.fullmatch(r"(?a)[^\W\d]\w*", options.fence_env):
        raise UsageError(f"--fence-env: {options.fence_env!r} is not a variable name such as FENCE")
    _grace_ms(options, options.session_timeout_ms)
    program = options.words[0]
    if shutil.which(program) is None:
        exists = "/" in program and os.access(program, os.F_OK)
        hint = "; for a shell line, write sh -c '...'" if " " in program else ""
        _say(f"cannot run {program!r}: {'not executable' if exists else 'not found' + hint}")
        sys.exit(126 if exists else 127)


def _grace_ms(options: _Options, session_timeout_ms: int) -> int:
    if options.grace_ms is None:
        return session_timeout_ms // 10
    if options.grace_ms * GRACE_PARTS_MIN > session_timeout_ms:
        is_shortened = session_timeout_ms < options.session_timeout_ms
        setting = "the nodes' --session-timeout-max" if is_shortened else "--session-timeout"
        raise UsageError(
            f"--grace {options.grace_ms}ms is too long for a session of {session_timeout_ms}ms; "
            f"shorten it, or raise {setting} to {options.grace_ms * GRACE_PARTS_MIN}ms"
        )
    return options.grace_ms


async def _connect_and_run(options: _Options, job: Job) -> int:
    task = asyncio.current_task()
    assert task is not None
    job.catch_signals(task.cancel)
    client = connect(
        options.servers,
        auth=options.auth,
        tls=client_tls(options.tls_ca, options.tls_cert, options.tls_key),
        session_timeout_ms=options.session_timeout_ms,
        request_timeout_ms=REQUEST_TIMEOUT_MS,
    )
    wanted = _lock_of(client, options)
    await client.open()
    try:
        return await _take_turns(
            wanted, options, job, _grace_ms(options, client.session.timeout_ms)
        )
    finally:
        with suppress(asyncio.CancelledError):  # a late signal must not replace the exit code
            await client.close()


def _lock_of(client: Client, options: _Options) -> Lock:
    note = os.fsencode(options.note or f"{socket.gethostname()}:{os.getpid()}")
    if options.permits > 1:
        return client.semaphore(options.path, options.permits, note=note)
    delay_ms = options.delay_ms or 0
    return client.lock(options.path, note=note, shared=options.shared, delay_ms=delay_ms)


async def _take_turns(wanted: Lock, options: _Options, job: Job, grace_ms: int) -> int:
    report: Callable[[str], None] = _say if options.verbose else lambda _: None
    while True:
        report(f"waiting for {options.path}")
        try:
            hold = await wanted.acquire(timeout_ms=options.wait_ms)
        except TimedOut:
            say = _say if options.conflict_exit_code else report  # cron mails all output
            say(f"did not get the lock {options.path}; the command was not run")
            return options.conflict_exit_code
        report(f"holding {options.path} with fence {hold.fence}")
        code = await job.run(hold, grace_ms)
        if code is None:
            reason = hold.lost or "the service did not confirm it in time"
            _say(f"stopped the command, because the hold on {options.path} is in doubt: {reason}")
        with suppress(asyncio.CancelledError):  # ``ending_signal`` records it
            await hold.release()
        if code is not None:
            return code
        if job.ending_signal or not options.is_election:
            return EXIT_LOST


def _say(words: str) -> None:
    with suppress(OSError):  # the terminal may be gone
        click.echo(f"quorate: {words}", err=True)
