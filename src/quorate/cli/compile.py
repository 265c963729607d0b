"""``quorate compile``: compile the request path of this installation."""

import os
import shutil
import signal
import sys
from pathlib import Path

import click

from quorate.compiling import cache, sources


@click.command("compile")
@click.option("--check", is_flag=True, help="Compile nothing; exit with 1 unless it is compiled.")
@click.option("--remove", is_flag=True, help="Delete what this command has made.")
def command(check: bool, remove: bool) -> int:
    """Compile the request path, so that nodes need much less CPU.

    It takes a few minutes, and needs a C compiler and Python's header files. If mypy or
    setuptools is missing, pip fetches it into a temporary directory.

    Nodes use the result from their next start. Run the command again after each upgrade: until
    then, nodes run the new sources.
    """
    if check and remove:
        raise click.UsageError("use either --check or --remove")
    if Path(sources.PACKAGE, sources.MANIFEST).exists() and not remove:
        click.echo("compiled: the installed wheel contains the compiled modules")
    elif remove:
        if cache.RESULT.exists():
            shutil.rmtree(cache.RESULT)
            click.echo(f"removed {cache.RESULT}")
        else:
            click.echo("nothing to remove")
        return 0
    elif not (reason := sources.why_unfit()):
        click.echo(f"compiled and up to date: {cache.RESULT}")
    elif check:
        click.echo(f"{reason}; run `quorate compile`")
        return 1
    else:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # ends the compilers too
        cache.update()
        if reason := sources.why_unfit():
            reason = "the sources changed meanwhile" if reason == sources.OUTDATED else reason
            raise cache.CannotCompile(f"{reason}; run `quorate compile` again")
        click.echo(f"compiled into {cache.RESULT}; restart running nodes to use it")
    if os.environ.get(sources.VARIABLE):
        click.echo(f"{sources.VARIABLE} is set: nodes that inherit it run the sources", err=True)
    return 0
