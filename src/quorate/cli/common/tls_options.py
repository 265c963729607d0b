"""The ``--tls-*`` options of commands, and the SSL context built from them."""

import ssl
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from quorate.cli.common.options import FILE
from quorate.client.config.tls import tls_context


@dataclass(slots=True)
class TlsFiles:
    """The values of the three options that begin with ``option``."""

    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    option: str = "--tls"

    def context(self, *, checks_hostname: bool = True) -> ssl.SSLContext | None:
        """The SSL context; None: no TLS. ``ask.py`` checks the name, which may be a node id.

        Raises:
            UsageError: the files do not match or cannot be used.
        """
        names = tuple(f"{self.option}-{kind}" for kind in ("ca", "cert", "key"))
        context = tls_context(self.ca, self.cert, self.key, names)
        if context is not None and not checks_hostname:
            context.check_hostname = False
        return context


def tls_options[F: Callable[..., Any]](
    command: F, callback: Callable[..., Any] | None = None, *, option: str = "--tls"
) -> F:
    """Add ``--tls-ca``, ``--tls-cert`` and ``--tls-key``, which the command gets as ``tls``.

    With a callback, the values go to it instead of the command. ``option`` is the flags' prefix.
    """

    def collect(context: click.Context, parameter: click.Parameter, path: Path | None) -> None:
        argument, _, part = str(parameter.name).rpartition("_")
        setattr(context.params.setdefault(argument, TlsFiles(option=option)), part, path)

    for kind, description in (
        ("key", f"The key of {option}-cert"),
        ("cert", "Client certificate, if the nodes require one"),
        ("ca", "Use TLS and trust these CA certificates"),
    ):
        name = f"{option}-{kind}"
        variable = "QUORATE_" + name[2:].upper().replace("-", "_")
        command = click.option(
            name,
            type=FILE,
            envvar=variable,
            metavar="FILE",
            help=f"{description} ({variable}).",
            callback=callback or collect,
            expose_value=False,
        )(command)
    return command
