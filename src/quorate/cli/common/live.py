"""Output that is redrawn in place on a terminal: status lines, progress bars and live tables."""

import os
import shutil
import sys
from typing import Self

import click

_BAR_WIDTH = 24
# A line that wrapped would not be erased whole, so the terminal cuts long ones instead.
# Their last character, a ">" that marks the cut, ends up in the last column.
_WRAP_OFF, _WRAP_ON = "\x1b[?7l", "\x1b[?7h"


class Live:
    """Lines below all other output; as a context manager, it erases them at the end.

    They go to standard error by default, so standard output is the same without a terminal.

    Attributes:
        is_on: whether anything is shown: only on a terminal, and not if ``quiet``.
    """

    def __init__(self, *, quiet: bool = False, err: bool = True) -> None:
        self._stream = sys.stderr if err else sys.stdout
        self.is_on = not quiet and self._stream.isatty() and os.environ.get("TERM") != "dumb"
        self._lines: tuple[str, ...] = ()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.show()

    def show(self, *lines: str) -> None:
        """Replace the lines. Erase them, by giving none, before printing anything else."""
        if not self.is_on or lines == self._lines:
            return
        width, height = shutil.get_terminal_size()
        lines = lines[:height]  # the cursor cannot go above the screen
        text = "\n".join(line + ">" * (len(click.unstyle(line)) > width) for line in lines)
        erase = "\r" + "\x1b[A" * (len(self._lines) - 1) + "\x1b[J"
        self._stream.write(erase + _WRAP_OFF + text + _WRAP_ON)
        self._stream.flush()
        self._lines = lines


def bar(done: int, total: int) -> str:
    """A progress bar."""
    return f"[{'#' * (_BAR_WIDTH * done // total):.<{_BAR_WIDTH}}]"
