"""Tab completion of commands, options and znode paths. The caller supplies the child lookup."""

import re
from collections.abc import Callable, Iterable, Mapping
from posixpath import join
from typing import Final

import click

Children = Callable[[str], Iterable[str]]
"""Names of a znode's children; nothing when it cannot be read."""

DELIMITERS: Final = " \t\n"
OFFERED_MAX: Final = 200


def complete(
    line: str, word: str, commands: Mapping[str, click.Command], children: Children
) -> list[str]:
    """The completions of ``word``, the last word of ``line``.

    Args:
        line: what was typed up to the cursor.
        word: the part of it that is to be completed; may be empty.
        commands: by name.
        children: asked for the names below the directory part of the word.
    """
    before = line[: len(line) - len(word)].split()
    if not before:
        names = [*commands, "help", "exit"]
        return [f"{name} " for name in sorted(names) if name.startswith(word)]
    if word.startswith("-"):
        command = commands.get(before[0])
        options = [name for each in command.params for name in each.opts] if command else []
        return [f"{name} " for name in sorted(options) if name.startswith(word)]
    parent, _, start = word.rpartition("/")
    place = parent + "/" if "/" in word else ""
    names = sorted(name for name in children(place or ".") if name.startswith(start))
    return [_quote(join(place, name) + "/") for name in names[:OFFERED_MAX]]


def _quote(word: str) -> str:
    """Escape a word so that ``shlex`` reads it as one token."""
    return re.sub(r"([\s'\"\\#])", r"\\\1", word)
