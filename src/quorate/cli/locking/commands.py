"""``quorate lock`` and ``quorate lead``: their options, and the checks before any waiting."""

import errno
import os
import re
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NoReturn

import click

from quorate.cli.common.client_options import auth_option, servers_option
from quorate.cli.common.options import read_duration_ms
from quorate.cli.common.tls_options import tls_options
from quorate.cli.locking.inheritance import refusal
from quorate.cli.locking.turns import Options, run, warn
from quorate.client.naming import keyed
from quorate.errors import QuorateError, UsageError
from quorate.node.settings.units import parse_duration_ms

_DAY_MS: Final = 86_400_000
_PERIOD_MS_MIN: Final = 1000
_PERIOD_MS_MAX: Final = 366 * _DAY_MS

_LOCK_HELP = """Wait for the lock PATH, run COMMAND, and release the lock when it has ended.

If the lock is in doubt, COMMAND and all its descendants get SIGTERM, and then SIGKILL before
another process can hold the lock.

\b
quorate lock /locks/migrate -- ./migrate.sh
quorate lock --no-wait /locks/backup -c 'pg_dump shop > shop.sql'
quorate lock --once-per 1h /jobs/report -- ./report.sh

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


class _Command(click.Command):
    """Requires ``--``; without it, an option of COMMAND could be taken for one of ours."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        at = args.index("--") if "--" in args else len(args)
        words = tuple(args[at + 1 :])
        missing = UsageError(f"put the command after --: quorate {self.name} PATH -- COMMAND")
        try:
            rest = super().parse_args(ctx, args[:at])
        except click.UsageError as error:
            has_extra_words = type(error) is click.UsageError
            if words or ({"-c", "--command"} & set(args) and not has_extra_words):
                raise
            raise missing from None
        line = ctx.params.pop("command", None)
        if line is not None:
            if words:
                raise UsageError("give either -c or a command after --")
            words = (os.environ.get("SHELL") or "/bin/sh", "-c", line)
        if not (words or ctx.resilient_parsing):
            raise missing
        ctx.params["words"] = words
        return rest

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return [*super().collect_usage_pieces(ctx), "-- COMMAND [ARGS]..."]


def _read_period(_context: click.Context, _option: click.Parameter, text: str | None) -> int | None:
    if text is None:
        return None
    days = re.fullmatch(r"(?a)(\d{1,9})d", text)
    with suppress(QuorateError):
        period_ms = int(days[1]) * _DAY_MS if days else parse_duration_ms(text)
        if _PERIOD_MS_MIN <= period_ms <= _PERIOD_MS_MAX:
            return period_ms
    raise UsageError(f"--once-per: {text!r} is not a time from 1s to 366d, such as 15m, 1h or 7d")


_TIME: Final[dict[str, Any]] = {
    "metavar": "TIME",
    "callback": read_duration_ms,
    "show_default": True,
}


def _common_options(function: Callable[..., None]) -> Callable[..., None]:
    options = (
        click.argument("path"),
        click.option("--command", "-c", metavar="LINE", help="Run LINE with $SHELL as COMMAND."),
        click.option("--key", metavar="TEXT", help="Use the child of PATH that any TEXT names."),
        click.option(
            "--leave-running",
            "-o",
            is_flag=True,
            help="Do not stop the processes that COMMAND leaves behind when it exits.",
        ),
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
@click.option(
    "--once-per",
    "period_ms",
    metavar="TIME",
    callback=_read_period,
    help="Exit with 0 if COMMAND was run in this period, such as 1h or 1d, on any machine.",
)
@_common_options
def lock(no_wait: bool, wait_ms: int | None, **given: Any) -> None:
    """Run the command at most once."""
    if no_wait and wait_ms:
        raise UsageError("--no-wait and --wait contradict each other; give one of them")
    options = _options(wait_ms=0 if no_wait else wait_ms, **given)
    if options.permits > 1 and (options.shared or options.delay_ms):
        raise UsageError("--permits cannot be combined with --shared or --delay")
    if options.period_ms and (options.shared or options.permits > 1):
        raise UsageError("--once-per cannot be combined with --shared or --permits")
    _main(options)


@click.command(cls=_Command, help=_LEAD_HELP, context_settings={"max_content_width": 100})
@_common_options
def lead(**given: Any) -> None:
    """Run the command in every term."""
    _main(_options(is_election=True, **given))


def _options(path: str, key: str | None, **given: Any) -> Options:
    return Options(keyed(path, key), **given)


def _main(options: Options) -> NoReturn:
    if not Path("/proc/self/stat").exists():
        raise UsageError("this command needs Linux with /proc, to find the processes of COMMAND")
    if options.fence_env is not None and not re.fullmatch(r"(?a)[^\W\d]\w*", options.fence_env):
        raise UsageError(f"--fence-env: {options.fence_env!r} is not a variable name such as FENCE")
    options.grace_within(options.session_timeout_ms)
    # A standby may not get its turn for months, and a machine without the program must not use up
    # a period. A plain lock looks only when it holds: the holder before it may install the program.
    if (options.is_election or options.period_ms) and (number := _obstacle(options.words[0])):
        message, code = refusal(options.words[0], number)
        warn(message)
        sys.exit(code)
    run(options)


def _obstacle(program: str) -> int:
    """The ``errno`` with which the search for this program would fail; 0 if it finds one."""
    folders = [""] if "/" in program else os.get_exec_path()
    found = [path for each in folders if os.access(path := Path(each, program), os.F_OK)]
    if any(path.is_file() and os.access(path, os.X_OK) for path in found):
        return 0
    return errno.EACCES if found and program else errno.ENOENT
