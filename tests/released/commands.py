"""Runs commands of ``quorate`` in this process, which is quicker than starting one."""

import json
from typing import Any
from unittest.mock import patch

import click
from click.testing import CliRunner, Result

from quorate.cli.main import main


def run(command: str, environ: dict[str, str] | None = None) -> Result:
    """Through ``main``, which turns errors into exit codes."""
    with patch("sys.argv", ["quorate", *command.split()]):
        return CliRunner().invoke(click.Command("main", callback=main), env=environ)


def printed(command: str, environ: dict[str, str] | None = None, code: int = 0) -> Any:
    """What a command prints with ``--json``."""
    done = run(f"{command} --json", environ)
    assert done.exit_code == code, f"{command}: {done.output} {done.exception!r}"
    return json.loads(done.stdout)
