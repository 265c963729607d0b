"""Expands ``~`` in options that take paths: a shell leaves it in ``--dir=~/x`` and in variables."""

from typing import Any

import click

from quorate.errors import UsageError
from quorate.user_files import typed_path


class _TypedPath(click.Path):
    def __init__(self, plain: click.Path) -> None:
        vars(self).update(vars(plain))

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if isinstance(value, str) and value.startswith("~"):
            try:
                value = str(typed_path(value))
            except UsageError as error:
                self.fail(str(error), param, ctx)
        return super().convert(value, param, ctx)


def expand_paths(command: click.Command) -> None:
    """Make every path parameter of a command, and of those below it, understand ``~``."""
    for parameter in command.params:
        if type(parameter.type) is click.Path:
            parameter.type = _TypedPath(parameter.type)
    if isinstance(command, click.Group):
        for each in command.commands.values():
            expand_paths(each)
