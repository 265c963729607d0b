"""Where the service is and how paths are written: what callers say, checked before it is used."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from quorate.client.core.host_selector import Endpoint
from quorate.errors import UsageError

DEFAULT_PORT: Final = 2181

_UNUSUAL: Final = re.compile(r"//|/\.{1,2}(?:/|$)|[\x00-\x1f\x7f]|[^/]/$")


def parse_hosts(hosts: str | Iterable[str]) -> tuple[tuple[Endpoint, ...], str]:
    """Read ``host:port,host:port/chroot``, or a list of ``host:port``.

    Returns:
        The nodes, and the chroot: "" or a path.

    Raises:
        UsageError: it names no node, or an impossible port or chroot. One with a comma is none: it
            is nearly always a chroot that was written at every host.
    """
    text = hosts if isinstance(hosts, str) else ",".join(hosts)
    nodes, slash, chroot = text.partition("/")
    if "," in chroot:
        raise UsageError(
            f"{text!r}: the chroot is written once, behind the last node: "
            "host:port,host:port/chroot; there can be no comma in it"
        )
    endpoints = tuple(_parse_endpoint(node.strip()) for node in nodes.split(",") if node.strip())
    if not endpoints:
        raise UsageError(f"{text!r} names no node; write host:port,host:port")
    root = (slash + chroot).rstrip("/")
    if root:
        encode_path(root)
    return tuple(dict.fromkeys(endpoints)), root


def _parse_endpoint(text: str) -> Endpoint:
    """``host``, ``host:port``, ``[::1]:port`` or ``::1``."""
    host, colon, port = text.rpartition(":")
    is_bare_ipv6 = ":" in host and not text.startswith("[")
    if not colon or text.endswith("]") or is_bare_ipv6:
        host, port = text, ""
    if port and not (port.isascii() and port.isdecimal() and 0 < int(port) < 65536):
        raise UsageError(f"{text!r}: {port!r} is no port")
    host = host.removeprefix("[").removesuffix("]")
    if not host:
        raise UsageError(f"{text!r} names no host; write host:port")
    return Endpoint(host, int(port) if port else DEFAULT_PORT)


def encode_path(path: str, root: str = "", *, sequential: bool = False) -> bytes:
    """A path as the service calls it.

    Args:
        path: absolute, without a slash at its end (``sequential`` may have one).
        root: the chroot; "" for none.
        sequential: the service will add a number.

    Raises:
        UsageError: no znode can have this path; nothing happened.
    """
    if not isinstance(path, str):
        raise UsageError(f"a path is a str, not {type(path).__name__}: {path!r}")
    if not path.startswith("/"):
        raise UsageError(f"the path {path!r} must begin with a slash")
    if _UNUSUAL.search(path) and not (sequential and not _UNUSUAL.search(path[:-1])):
        raise UsageError(
            f"no znode can have the path {path!r}: names are not empty, '.' or '..', and have no "
            "control characters; there is no slash at the end"
        )
    try:
        return (root + path if path != "/" else root or path).encode()
    except UnicodeEncodeError:
        raise UsageError(f"the path {path!r} is no text that can be written as UTF-8") from None


def encode_user(auth: object) -> bytes:
    """User and password as the scheme ``digest`` wants them.

    Raises:
        UsageError: it is no pair; one text with a colon is none.
    """
    if isinstance(auth, (tuple, list)) and len(auth) == 2:
        return f"{auth[0]}:{auth[1]}".encode()
    raise UsageError('auth is a pair of user and password, as in ("ann", "secret")')
