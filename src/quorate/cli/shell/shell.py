"""State shared by the shell's commands: the client, the current path and the output format.

Output is text and tables, or with ``--json`` one object per answer. Data is written raw to a pipe
and escaped on a terminal.
"""

import base64
import json
import sys
from posixpath import join, normpath
from typing import Any, Final

import click

from quorate.cli.common.options import print_json
from quorate.client import Stat, sync
from quorate.printable import printable_lines

EXIT_COMMANDS: Final = frozenset({"exit", "quit"})
"""Lines that end a prompt or a script."""


class Shell:
    """One shell session.

    Attributes:
        client: connected.
        as_json: print JSON.
        is_exact: data is written raw, without a trailing newline.
        is_scripted: commands come from standard input, so data cannot.
        digest_algorithm: the service's hash for digest ACLs.
        place: the base of relative paths.
    """

    def __init__(
        self,
        client: sync.Client,
        *,
        as_json: bool = False,
        is_exact: bool = False,
        is_scripted: bool = False,
        digest_algorithm: str = "sha1",
    ) -> None:
        self.client = client
        self.as_json = as_json
        self.is_exact = is_exact
        self.is_scripted = is_scripted
        self.digest_algorithm = digest_algorithm
        self.place = "/"

    def path(self, path: str) -> str:
        """Resolve a path such as ``x`` or ``../y`` against the current one."""
        found = normpath(join(self.place, path))
        return found.replace("//", "/") if found.startswith("//") else found

    def answer(self, text: str, **fields: Any) -> None:
        """Print ``text``, or ``fields`` with ``--json``."""
        if self.as_json:
            click.echo(json.dumps(fields))
        elif text:
            click.echo(text if self.is_exact else printable_lines(text))

    def print_data(
        self, path: str, data: bytes, stat: Stat, shown: dict[str, Any], *, with_stat: bool
    ) -> None:
        """Print a znode's data or the object ``shown``, and its Stat if requested."""
        if self.as_json:
            self.answer("", path=path, **data_for_json(data), **shown, stat=stat._asdict())
            return
        if shown:
            print_json(shown["state"])
        elif self.is_exact:
            sys.stdout.flush()
            sys.stdout.buffer.write(data)
            sys.stdout.buffer.flush()
        else:
            click.echo(readable(data))
        if with_stat:
            click.echo(describe(stat), err=self.is_exact)


def readable(data: bytes) -> str:
    """Format data for a terminal: as text if it is printable, else as a bytes literal."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return repr(data)
    return text if all(char.isprintable() or char in "\n\t" for char in text) else repr(data)


def describe(stat: Stat) -> str:
    """Format a Stat, one field per line."""
    lines = [
        ("created", f"{stat.created_at:%Y-%m-%d %H:%M:%S}Z by transaction {stat.czxid:#x}"),
        ("modified", f"{stat.modified_at:%Y-%m-%d %H:%M:%S}Z by transaction {stat.mzxid:#x}"),
        ("version", f"{stat.version} (children {stat.cversion}, access {stat.aversion})"),
        ("size", f"{stat.data_length} bytes"),
        ("children", str(stat.num_children)),
    ]
    if stat.is_ephemeral:
        lines.append(("ends with", f"session {stat.ephemeral_owner:#x}"))
    return "\n".join(f"{name:<10}{value}" for name, value in lines)


def data_for_json(data: bytes) -> dict[str, str]:
    """Data as text where it is text, else in base 64 under another name."""
    try:
        return {"data": data.decode()}
    except UnicodeDecodeError:
        return {"data_base64": base64.b64encode(data).decode()}
