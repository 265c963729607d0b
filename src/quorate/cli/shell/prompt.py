"""The interactive prompt (REPL); a failed command does not end it.

Python's ``readline`` edits the line, completes it and keeps a history; where Python was built
without it the prompt still works. Lines with passwords are not kept.
"""

import atexit
import contextlib
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final
lazy import readline

import click

from quorate.cli.shell.access import may_hold_password
from quorate.cli.shell.completion import DELIMITERS, complete
from quorate.cli.shell.shell import EXIT_COMMANDS, Shell
from quorate.client import State
from quorate.errors import OutcomeUnknown, QuorateError
from quorate.printable import printable_lines

HISTORY_LINES: Final = 1_000


def run_prompt(
    shell: Shell, commands: Mapping[str, click.Command], run: Callable[[Shell, str], None]
) -> None:
    """Read and run commands until the user exits."""
    with contextlib.suppress(ImportError):
        _prepare(shell, commands)
    click.echo(f"connected to {shell.client.server}; help lists the commands, Ctrl-D leaves")
    while True:
        try:
            line = input(_prompt(shell))
        except EOFError:
            click.echo()
            return
        except KeyboardInterrupt:  # discard the line
            click.echo()
            continue
        if line.strip() in EXIT_COMMANDS:
            return
        _run(shell, line, run)


def _run(shell: Shell, line: str, run: Callable[[Shell, str], None]) -> None:
    try:
        run(shell, line)
    except OutcomeUnknown as error:
        click.secho(
            f"it may or may not have happened: {printable_lines(str(error))}", fg="yellow", err=True
        )
    except QuorateError as error:
        click.secho(printable_lines(str(error)), fg="red", err=True)
    except KeyboardInterrupt, click.Abort:
        click.echo()


def _prompt(shell: Shell) -> str:
    """The current path, in red while disconnected.

    The markers around the colour codes tell readline that they have no width.
    """
    colour = "32" if shell.client.state is State.CONNECTED else "31"
    return f"\001\033[{colour}m\002{shell.place}\001\033[0m\002> "


def _prepare(shell: Shell, commands: Mapping[str, click.Command]) -> None:
    """Set up completion and history.

    Raises:
        ImportError: this Python has no readline.
    """
    found: list[str] = []

    def children(place: str) -> list[str]:
        try:
            return shell.client.children(shell.path(place))
        except QuorateError:
            return []

    def offer(word: str, number: int) -> str | None:
        if number == 0:
            line = readline.get_line_buffer()[: readline.get_endidx()]
            found[:] = complete(line, word, commands, children)
        return found[number] if number < len(found) else None

    readline.set_completer_delims(DELIMITERS)
    readline.set_completer(offer)
    readline.parse_and_bind("tab: complete")
    path = _history_path()
    with contextlib.suppress(OSError):
        readline.read_history_file(path)
    atexit.register(_keep_history, readline, path)


def _history_path() -> Path:
    state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    return Path(state) / "quorate" / "shell_history"


def _keep_history(readline: Any, path: Path) -> None:
    """Write the history, without lines that may hold a password."""
    for number in range(readline.get_current_history_length(), 0, -1):
        if may_hold_password(readline.get_history_item(number) or ""):
            readline.remove_history_item(number - 1)
    readline.set_history_length(HISTORY_LINES)
    with contextlib.suppress(OSError):
        path.parent.mkdir(parents=True, exist_ok=True)
        readline.write_history_file(path)
        path.chmod(0o600)
