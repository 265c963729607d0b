"""The ``--tls-*`` options of commands, and the SSL context built from them."""

from __future__ import annotations

import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

import click

from quorate.errors import UsageError

_F = TypeVar("_F", bound=Callable[..., Any])
_FILE = click.Path(dir_okay=False, path_type=Path)


def tls_options(
    command: _F, callback: Callable[..., Any] | None = None, *, option: str = "--tls"
) -> _F:
    """Add ``--tls-ca``, ``--tls-cert`` and ``--tls-key``, for ``client_context``.

    With a callback, the values go to it instead of the command. ``option`` is the flags' prefix.
    """
    for kind, words in (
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
            help=f"{words} ({variable}).",
            callback=callback,
            expose_value=callback is None,
        )(command)
    return command


def client_context(
    ca: Path | None, cert: Path | None, key: Path | None, option: str = "--tls"
) -> ssl.SSLContext | None:
    """Build the SSL context from the options of ``tls_options``; None: no TLS.

    Raises:
        UsageError: the files do not match or cannot be used.
    """
    if (cert is None) != (key is None):
        raise UsageError(f"{option}-cert and {option}-key belong together: give both or none")
    if ca is None:
        if cert is not None:
            raise UsageError(f"{option}-cert needs {option}-ca to verify the nodes' certificates")
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # ``ask.py`` checks the name, which may be a node id
    with _blaming(f"{option}-ca {ca}"):
        context.load_verify_locations(ca)
    if cert is not None:
        with _blaming(f"{option}-cert {cert} with {option}-key {key}"):
            context.load_cert_chain(cert, key, password=_no_passphrase)
    return context


@contextmanager
def _blaming(files: str) -> Iterator[None]:
    try:
        yield
    except (OSError, ValueError) as error:  # ssl.SSLError is an OSError
        words = getattr(error, "strerror", None) or error
        raise UsageError(f"{files} cannot be used: {words}") from None


def _no_passphrase() -> str:
    raise ValueError("keys with a passphrase are not supported")
