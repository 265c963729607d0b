"""``quorate log inspect`` and ``verify``: read-only checks of a data directory that is not in use.

Exit codes: 0 good; 1 damaged but repairable from other nodes; 2 unusable, or usage error.
"""

from pathlib import Path

import click

from quorate.cli.common.options import DIRECTORY, json_option, print_json
from quorate.cli.log import find, show
from quorate.storage.inspection import Inspection, inspect_directory
from quorate.storage.read_only import ReadOnlyDisk

_HELP = """Inspect a data directory, or search its log. Nothing is written.

inspect and verify need the directory of a stopped node, or a copy.

\b
Their exit codes:
  0  good
  1  damaged; the other nodes of its cluster can repair it
  2  unusable: a node cannot start from it
"""

_DIRECTORY = click.argument("directory", metavar="DIR", type=DIRECTORY)


@click.group("log", help=_HELP, commands=[find.command])
def command() -> None:
    """Find the subcommand and run it."""


@command.command("inspect", short_help="Show identity, files, entries and problems.")
@_DIRECTORY
@json_option
@click.option("--records", is_flag=True, help="List every record of the log, too.")
def inspect(directory: Path, as_json: bool, records: bool) -> None:
    """Show the directory's identity, files, entries and problems."""
    found = _inspect(directory)
    if as_json:
        print_json(show.as_dict(found, records=records))
    else:
        show.show(found, records=records)
    raise SystemExit(found.verdict.value)


@command.command("verify", short_help="Check every byte.")
@_DIRECTORY
@json_option
def verify(directory: Path, as_json: bool) -> None:
    """Check every byte; say what is wrong, what it means and what to do."""
    found = _inspect(directory)
    if as_json:
        print_json(show.verdict_dict(found))
    else:
        show.show_problems(found)
    raise SystemExit(found.verdict.value)


def _inspect(directory: Path) -> Inspection:
    return inspect_directory(ReadOnlyDisk(directory))
