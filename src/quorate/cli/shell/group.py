"""``quorate shell``: runs one command, a script from a pipe, or an interactive prompt.

    commands        COMMANDS here, each a ``click`` command in reading.py, writing.py, objects.py
    shared state    shell.py: the client, the current path, the output format
    the prompt      prompt.py, completion.py

Exit codes: 0 done; 1 refused or unreachable, nothing happened; 2 usage error; 3 outcome unknown.
"""

import shlex
import sys
from collections.abc import Iterable
from io import TextIOWrapper

import click

from quorate.cli.common.client_options import auth_option, servers_option
from quorate.cli.common.options import exit_if_unknown
from quorate.cli.common.tls_options import TlsFiles, tls_options
from quorate.cli.shell import objects, reading, writing
from quorate.cli.shell.access import may_hold_password
from quorate.cli.shell.lines import read_lines, split_words
from quorate.cli.shell.shell import EXIT_COMMANDS, Shell
from quorate.client import sync
from quorate.client.config.hosts import read_hosts
from quorate.errors import QuorateError, UsageError
lazy from quorate.cli.shell.prompt import run_prompt

REQUEST_TIMEOUT_MS = 10_000
"""Longer than an election, and short enough for interactive use."""

COMMANDS: dict[str, click.Command] = {
    command.name or "": command
    for command in (
        *(reading.ls, reading.tree, reading.get, reading.stat, reading.acl),
        *(reading.watch, reading.feed),
        *(writing.create, writing.set_, writing.rm, writing.chacl, objects.call),
        *(reading.cd, reading.sync, reading.whoami, writing.auth),
    )
}

_HELP = """Read and change znodes, on quorate or ZooKeeper.

Without COMMAND on a terminal: a prompt, with completion of commands and paths (Tab) and a history.
Without COMMAND in a pipe: every line is a command, and the first one that fails ends it.

\b
quorate shell                           a prompt
quorate shell ls -l /app                names, sizes, versions
quorate shell get /app/greeting         its raw data
quorate shell create /app/x hello       a new znode
quorate shell watch -r /app             print changes until Ctrl-C
quorate shell feed /app                 the subtree, then each change with its data
quorate shell --json stat /app          for programs

`quorate shell help` lists all commands, `quorate shell ls --help` explains one. Exit codes: 0 done,
1 refused or unreachable: nothing happened, 2 usage error, 3 outcome unknown.
"""


@click.command(
    "shell",
    help=_HELP,
    context_settings={"allow_interspersed_args": False, "max_content_width": 100},
)
@servers_option
@auth_option
@click.option(
    "--digest-algorithm",
    default="sha1",
    show_default=True,
    envvar="QUORATE_DIGEST_ALGORITHM",
    metavar="HASH",
    help="The nodes' hash, for user:NAME:PASSWORD in ACLs (QUORATE_DIGEST_ALGORITHM).",
)
@click.option("--json", "as_json", is_flag=True, help="One JSON object per answer.")
@tls_options
@click.argument("words", nargs=-1, type=click.UNPROCESSED, metavar="[COMMAND [ARGS]...]")
def command(
    servers: str,
    auth: tuple[str, str] | None,
    digest_algorithm: str,
    as_json: bool,
    tls: TlsFiles,
    words: tuple[str, ...],
) -> None:
    """Connect, and run the command, script or prompt."""
    if words and words[0] in ("help", "--help", "-h"):
        click.echo(overview())
        return
    if words and {"--help", "-h"} & set(words[1:]):  # needs no server
        run_words(None, [words[0], "--help"])
        return
    is_terminal = sys.stdout.isatty()
    timeout_ms = read_hosts(servers).duration_ms("request_timeout_ms", REQUEST_TIMEOUT_MS)
    with (
        exit_if_unknown(),
        sync.connect(
            servers, auth=auth, tls=tls.context(), request_timeout_ms=timeout_ms
        ) as client,
    ):
        shell = Shell(
            client,
            as_json=as_json,
            is_exact=bool(words) and not is_terminal,
            is_scripted=not words,
            digest_algorithm=digest_algorithm,
        )
        if words:
            run_words(shell, list(words))
        elif is_terminal and sys.stdin.isatty():
            run_prompt(shell, COMMANDS, run_line)
        else:
            assert isinstance(sys.stdin, TextIOWrapper)
            sys.stdin.reconfigure(errors="surrogateescape")  # data need not be text
            run_lines(shell, read_lines(sys.stdin, client.request_bytes_max))


def run_lines(shell: Shell, lines: Iterable[str]) -> None:
    """Run a script; the first error ends it, and so does ``exit``.

    Raises:
        QuorateError: a line failed; it is printed, and earlier lines have taken effect.
    """
    for number, line in enumerate(lines, 1):
        if line.strip() in EXIT_COMMANDS:
            return
        try:
            run_line(shell, line)
        except QuorateError:
            shown = line.split()[0] + " ..." if may_hold_password(line) else line.strip()
            click.echo(f"quorate: line {number}: {shown:.200}", err=True)
            raise


def run_line(shell: Shell, line: str) -> None:
    """Parse and run one line; empty lines and comments do nothing.

    Raises:
        UsageError: it is not a valid command.
        QuorateError: the service refused or did not answer.
    """
    words = split_words(line)
    if words and words[0] == "help":
        click.echo(overview())
    elif words:
        run_words(shell, words)


def run_words(shell: Shell | None, words: list[str]) -> None:
    """Find the command and run it.

    Raises:
        UsageError: there is no such command, or not with these arguments.
    """
    found = COMMANDS.get(words[0])
    if found is None:
        raise UsageError(f"there is no command {words[0]!r:.80}; `help` lists them")
    try:
        found.main(words[1:], prog_name=words[0], standalone_mode=False, obj=shell)
    except click.NoSuchOption as error:
        advice = _with_dashes(words, error.option_name)
        raise UsageError(f"{words[0]}: {error.format_message()} {advice}") from None
    except click.ClickException as error:
        raise UsageError(f"{words[0]}: {error.format_message()}") from None


def _with_dashes(words: list[str], option: str) -> str:
    """A hint to put ``--`` before an argument that looks like an option."""
    place = next((at for at, word in enumerate(words) if word.startswith(option)), len(words))
    line = shlex.join([*words[:place], "--", *words[place:]])
    shown = "" if may_hold_password(line) else f": {line}"
    return f"If it is data or a path, write -- before it{shown}"


def overview() -> str:
    """All commands, a line each."""
    rows = [(name, (each.help or "").partition("\n")[0]) for name, each in COMMANDS.items()]
    rows += [("help", "This list; `COMMAND --help` explains one."), ("exit", "Quit (or Ctrl-D).")]
    formatter = click.HelpFormatter(width=100)
    formatter.write_dl(rows)
    return formatter.getvalue().rstrip()
