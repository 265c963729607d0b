"""The ``--tls-*`` options of commands, and the SSL context built from them."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from quorate.client.tls import tls_context

_F = TypeVar("_F", bound=Callable[..., Any])
_FILE = click.Path(dir_okay=False, path_type=Path)


def tls_options(
    command: _F, callback: Callable[..., Any] | None = None, *, option: str = "--tls"
) -> _F:
    """Add ``--tls-ca``, ``--tls-cert`` and ``--tls-key``, for ``client_context``.

    With a callback, the values go to it instead of the command. ``option`` is the flags' prefix.
    """
    for kind, description in (
        ("key", f"The key of {option}-cert"),
        ("cert", "Client certificate, if the nodes require one"),
        ("ca", "Use TLS and trust these CA certificates"),
    ):
        name = f"{option}-{kind}"
        variable = "QUORATE_" + name[2:].upper().replace("-", "_")
        command = click.option(
            name,
            type=_FILE,
            envvar=variable,
            metavar="FILE",
            help=f"{description} ({variable}).",
            callback=callback,
            expose_value=callback is None,
        )(command)
    return command


def client_context(ca: Path | None, cert: Path | None, key: Path | None) -> ssl.SSLContext | None:
    """Build the SSL context from the options of ``tls_options``; None: no TLS.

    Raises:
        UsageError: the files do not match or cannot be used.
    """
    context = tls_context(ca, cert, key, option_names("--tls"))
    if context is not None:
        context.check_hostname = False  # ``ask.py`` checks the name, which may be a node id
    return context


def option_names(option: str) -> tuple[str, ...]:
    """The three options that begin with this prefix."""
    return tuple(f"{option}-{kind}" for kind in ("ca", "cert", "key"))
