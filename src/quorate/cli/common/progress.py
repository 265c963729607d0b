"""Progress of long work: a bar on a terminal, and elsewhere a line now and then."""

import time
from collections.abc import Callable

import click

from quorate.cli.common.live import Live
from quorate.printable import printable_lines

FIRST_SECONDS = 10.0
PAUSE_SECONDS_MAX = 300.0
"""Pauses double up to this, so that the log of a night stays short."""


class Progress(Live):
    """Writes to standard error."""

    def __init__(self, *, quiet: bool) -> None:
        super().__init__(quiet=quiet)
        self._pause = FIRST_SECONDS
        self._due = time.monotonic() + self._pause

    def update(self, line: Callable[[], str]) -> None:
        """Show the line, if it is time."""
        if self.is_on:
            self.show(line())
        elif time.monotonic() >= self._due:
            self._pause = min(2 * self._pause, PAUSE_SECONDS_MAX)
            self._due = time.monotonic() + self._pause
            click.echo(line(), err=True)

    def say(self, text: str, *, err: bool = True) -> None:
        """Print text that stays."""
        self.show()
        click.echo(printable_lines(text), err=err)
