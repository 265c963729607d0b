"""``--strict``: an exit code for a cluster that serves and would not survive the next failure."""

from __future__ import annotations

from typing import Final

import click

EXIT_AT_RISK: Final = 4

strict_option = click.option(
    "--strict",
    is_flag=True,
    help=f"Exit with {EXIT_AT_RISK} if one more failure could stop writes.",
)
