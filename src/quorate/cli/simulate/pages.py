"""``--html`` and ``--shiviz``, and the page beside the scenario file of a violation."""

import os
from pathlib import Path
from typing import NamedTuple

import click

from quorate.errors import UsageError
from quorate.lab.campaigns.pages import record_failure
from quorate.lab.campaigns.trial import Failure, WorkloadOf
from quorate.runpage.page import is_page, render, write_page
from quorate.runpage.shiviz import shiviz_log
from quorate.runpage.writer import RunWriter


def _check_output(_context: click.Context, _: click.Parameter, path: Path | None) -> Path | None:
    """Refuse a file that cannot be written before the run, which may be long."""
    if path is None:
        return None
    if path.suffix == ".scenario":
        raise click.BadParameter(f"{path} is the name of a scenario; name the file to write")
    folder = next(each for each in path.absolute().parents if os.access(each, os.F_OK))
    if not folder.is_dir() or not (os.access(folder, os.W_OK) or os.access(path, os.W_OK)):
        raise click.BadParameter(f"{folder} is not a writable directory; choose another")
    return path


_OUTPUT = click.Path(dir_okay=False, writable=True, path_type=Path)
html = click.option(
    "--html", type=_OUTPUT, callback=_check_output, help="Write a web page that shows the run."
)
shiviz = click.option(
    "--shiviz", type=_OUTPUT, callback=_check_output, help="Write the run as a log for ShiViz."
)


class Outputs(NamedTuple):
    """The files that the user asked for."""

    html: Path | None
    shiviz: Path | None = None

    def write(self, run: RunWriter, *others: RunWriter) -> None:
        """Write them, and report that on standard error.

        Raises:
            UsageError: a file cannot be written.
        """
        if self.html is not None:
            _write(self.html, render(run, *others), "open it in a browser")
        if self.shiviz is not None:
            _write(self.shiviz, shiviz_log(run), "open it in ShiViz")


def _write(path: Path, text: str, advice: str) -> None:
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        raise UsageError(f"cannot write {path}: {error.strerror}") from None
    click.echo(f"wrote {path}; {advice}", err=True)


def page_beside(file: Path, failure: Failure, workload_of: WorkloadOf, again: str) -> str:
    """Write the page of a violation beside its scenario file; return a line for the report.

    The user did not ask for this page, so it replaces no other file and never fails the command.
    """
    path = file.parent / f"{file.stem}.html"
    try:
        if not file.is_file():  # a pipe
            return "  page     none: choose a file with --html"
        if path.exists() and not is_page(path):
            return f"  page     none: {path} exists and is not a run page; use --html"
        run = record_failure(failure, workload_of=workload_of, again=again)
        if run is None:
            return "  page     none: the run does not end"
        write_page(path, run)
    except OSError as error:
        return f"  page     none: cannot write {path}: {error.strerror}; use --html"
    return f"  page     {path}"
