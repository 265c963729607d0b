"""The SSL context of a client, from the files that options, variables or a URL name."""

from __future__ import annotations

import os
import ssl
from collections.abc import Iterator
from contextlib import contextmanager

from quorate.errors import UsageError
from quorate.user_files import typed_path

_FILE_BYTES_MAX = 16 << 20

File = str | os.PathLike[str] | None


def tls_context(
    ca: File, cert: File, key: File, names: tuple[str, ...], *, is_required: bool = False
) -> ssl.SSLContext | None:
    """Build a context that verifies the nodes' certificates and names; None: no TLS.

    Args:
        ca: the certificates to trust.
        cert: the client's own certificate.
        key: its key.
        names: the options or variables that gave these three files, for error messages.
        is_required: without ``ca``, trust the system's certificate authorities.

    Raises:
        UsageError: the files do not match or cannot be used.
    """
    ca_name, cert_name, key_name = names
    ca, cert, key = map(_checked_path, (ca, cert, key), names)
    if (cert is None) != (key is None):
        raise UsageError(f"{cert_name} and {key_name} belong together: give both or none")
    if ca is not None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        with _as_usage_error(f"{ca_name} {ca}"):
            context.load_verify_locations(ca)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # ``ca`` may be an intermediate
    elif is_required:
        context = ssl.create_default_context()
    elif cert is None:
        return None
    else:
        raise UsageError(f"{cert_name} needs {ca_name} to verify the nodes' certificates")
    if cert is not None:
        load_certificate(context, cert, key, cert_name, key_name)
    return context


def load_certificate(
    context: ssl.SSLContext, cert: str | os.PathLike[str], key: File, cert_name: str, key_name: str
) -> None:
    """Load the certificate and key that ``context`` presents; raise ``UsageError`` if unusable."""
    with _as_usage_error(f"{cert_name} {cert} with {key_name} {key}"):
        context.load_cert_chain(cert, key, password=_no_passphrase)


def _checked_path(file: File, name: str) -> File:
    """Expand ``~``, and refuse a huge file, of which OpenSSL would read every line."""
    if file is None:
        return None
    with _as_usage_error(f"{name} {file}"):
        path = typed_path(os.fspath(file))
        if path.is_file() and path.stat().st_size > _FILE_BYTES_MAX:
            raise ValueError(f"it is larger than the limit of {_FILE_BYTES_MAX >> 20} MiB")
    return path


@contextmanager
def _as_usage_error(files: str) -> Iterator[None]:
    try:
        yield
    except (OSError, ValueError, UsageError) as error:  # ssl.SSLError is an OSError
        reason = getattr(error, "strerror", None) or error
        raise UsageError(f"{files} cannot be used: {reason}") from None


def _no_passphrase() -> str:
    raise ValueError("keys with a passphrase are not supported")
