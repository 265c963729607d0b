"""Connection options of the commands that act as clients: servers, auth and TLS."""

from __future__ import annotations

import ssl
from pathlib import Path
from typing import Final

import click

from quorate.cli.tls_options import client_context
from quorate.errors import UsageError

DEFAULT_SERVERS: Final = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"
"""Client addresses of a default ``quorate up`` cluster."""


def read_user(
    _context: click.Context, option: click.Parameter, text: str | None
) -> tuple[str, str] | None:
    """The callback of options that take ``USER:PASSWORD``.

    Raises:
        UsageError: there is no colon.
    """
    if text is None:
        return None
    name, colon, password = text.partition(":")
    if not colon:
        raise UsageError(f"{option.opts[0]} must be USER:PASSWORD")
    return name, password


servers_option = click.option(
    "--servers",
    default=DEFAULT_SERVERS,
    show_default=True,
    envvar="QUORATE_SERVERS",
    metavar="HOST:PORT,...[/PATH]",
    help="Client addresses, with an optional chroot (QUORATE_SERVERS).",
)
auth_option = click.option(
    "--auth",
    callback=read_user,
    envvar="QUORATE_AUTH",
    metavar="USER:PASSWORD",
    help="Credentials for access control lists (QUORATE_AUTH).",
)


def client_tls(
    ca: Path | None, cert: Path | None, key: Path | None, option: str = "--tls"
) -> ssl.SSLContext | bool:
    """Build the ``tls`` argument of ``connect`` from the options of ``tls_options``.

    Raises:
        UsageError: the files do not match or cannot be used.
    """
    context = client_context(ca, cert, key, option)
    if context is None:
        return False
    context.check_hostname = True
    return context
