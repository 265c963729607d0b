"""What several commands share: options, their parsing, and the forms of output and errors."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import click

from quorate.errors import OutcomeUnknown, SettingsError, UsageError
from quorate.node.settings.units import parse_duration_ms

EXIT_UNKNOWN: Final = 3
EXIT_AT_RISK: Final = 4

FILE: Final = click.Path(dir_okay=False, path_type=Path)
DIRECTORY: Final = click.Path(file_okay=False, path_type=Path)

json_option = click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
strict_option = click.option(
    "--strict",
    is_flag=True,
    help=f"Exit with {EXIT_AT_RISK} if one more failure could stop writes.",
)


class InOrder(click.Group):
    """A group whose help does not sort the commands."""

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 - click's signature
        """The names, as they were added."""
        return list(self.commands)


def print_json(content: object) -> None:
    """Print the output of ``--json``."""
    click.echo(json.dumps(content, indent=2))


@contextmanager
def naming(option: str) -> Iterator[None]:
    """Put the option's name before the error of a parser."""
    try:
        yield
    except SettingsError as error:
        raise UsageError(f"{option}: {error}") from None


@contextmanager
def exit_if_unknown() -> Iterator[None]:
    """Give an unknown outcome its own message and exit code."""
    try:
        yield
    except OutcomeUnknown as error:
        click.echo(f"quorate: it may or may not have happened: {error}", err=True)
        raise SystemExit(EXIT_UNKNOWN) from None


def read_duration_ms(_: click.Context, option: click.Parameter, text: str | None) -> int | None:
    """The callback of options that take a time."""
    with naming(option.opts[0]):
        return None if text is None else parse_duration_ms(text)
