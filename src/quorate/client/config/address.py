"""Parsing and validation of host lists, znode paths, numbers and credentials."""

import math
import re
from collections.abc import Iterable
from datetime import timedelta
from typing import Final, TypeAlias

from quorate.client.core.host_selector import Endpoint
from quorate.errors import UsageError

DEFAULT_PORT: Final = 2181
NUMBER_MAX: Final = 2**31 - 1
"""Maximum value of the protocol's 32-bit fields."""

Duration: TypeAlias = float | timedelta
"""What an argument whose name ends in ``_ms`` takes: milliseconds, or a ``timedelta``."""

_MILLISECOND: Final = timedelta(milliseconds=1)
_INVALID: Final = re.compile(r"//|/\.{1,2}(?:/|$)|[\x00-\x1f\x7f]|[^/]/$")


def parse_hosts(
    hosts: str | Iterable[str], default_port: int = DEFAULT_PORT
) -> tuple[tuple[Endpoint, ...], str]:
    """Read ``host:port,host:port/chroot``, or a list of ``host:port``.

    Returns:
        The nodes, and the chroot: "" or a path.

    Raises:
        UsageError: no host, or an invalid port or chroot. A chroot with a comma is rejected: it
            nearly always means that the chroot was repeated after every host.
    """
    text = hosts if isinstance(hosts, str) else ",".join(hosts)
    nodes, slash, chroot = text.partition("/")
    if "," in chroot:
        raise UsageError(
            f"{text!r}: the chroot is written once, after the last node: "
            "host:port,host:port/chroot; it cannot contain a comma"
        )
    endpoints = tuple(
        _parse_endpoint(node.strip(), default_port) for node in nodes.split(",") if node.strip()
    )
    if not endpoints:
        raise UsageError(f"{text!r} names no node; write host:port,host:port")
    root = (slash + chroot).rstrip("/")
    if root:
        encode_path(root)
    return tuple(dict.fromkeys(endpoints)), root


def _parse_endpoint(text: str, default_port: int) -> Endpoint:
    """Parse ``host``, ``host:port``, ``[::1]:port`` or ``::1``."""
    host, colon, port = map(str.strip, text.rpartition(":"))
    is_bare_ipv6 = ":" in host and not text.startswith("[")
    if not colon or text.endswith("]") or is_bare_ipv6:
        host, port = text, ""
    if port and not (port.isascii() and port.isdecimal() and 0 < int(port) < 65536):
        raise UsageError(f"{text!r}: {port!r} is not a port from 1 to 65535")
    host = host.removeprefix("[").removesuffix("]")
    if not host:
        raise UsageError(f"{text!r} names no host; write host:port")
    if " " in host:
        raise UsageError(f"{text!r} has a blank in its host; write a comma between nodes")
    return Endpoint(host, int(port) if port else default_port)


def encode_path(path: str, root: str = "", *, sequential: bool = False) -> bytes:
    """Validate a path and encode it for the wire, prefixed with the chroot.

    Args:
        path: absolute, without a trailing slash (``sequential`` may have one).
        root: the chroot; "" for none.
        sequential: the service will append a sequence number.

    Raises:
        UsageError: the path is invalid.
    """
    if not isinstance(path, str):
        raise UsageError(f"a path is a str, not {type(path).__name__}: {path!r}")
    if path[:1] != "/":
        raise UsageError(f"the path {path!r} must begin with a slash")
    # The expression is slow, and finds nothing in a path without these signs.
    is_suspect = "//" in path or "/." in path or path[-1] == "/" or not path.isprintable()
    if is_suspect and _INVALID.search(path) and not (sequential and not _INVALID.search(path[:-1])):
        raise UsageError(
            f"invalid path {path!r}: names must not be empty, '.' or '..', or contain "
            "control characters; a trailing slash is not allowed; quorate.escape(text) makes a name"
        )
    try:
        return (root + path if path != "/" else root or path).encode()
    except UnicodeEncodeError:
        raise UsageError(f"the path {path!r} cannot be encoded as UTF-8") from None


def join(path: str, name: str) -> str:
    """The path of a child."""
    return f"{path.rstrip('/')}/{name}"


def from_timedelta(value: object) -> object:
    """A ``timedelta`` in whole milliseconds, rounded away from zero; any other value as it is."""
    if not isinstance(value, timedelta):
        return value
    return value // _MILLISECOND if value.days < 0 else -(value // -_MILLISECOND)


def as_setting(value: object) -> object:
    """A ``timedelta`` as a node's setting is written, such as ``1500ms``; else the value itself."""
    return f"{from_timedelta(value)}ms" if isinstance(value, timedelta) else value


def milliseconds(name: str, value: object, least: int = 1) -> int:
    """Validate a ``Duration``, and round it up to whole milliseconds."""
    number = from_timedelta(value)
    if isinstance(number, bool) or not isinstance(number, (int, float)):
        raise UsageError(f"{name} is a number of milliseconds or a timedelta, not {value!r}")
    if not least <= number <= NUMBER_MAX:
        raise UsageError(
            f"{name} is a number of milliseconds from {least} to {NUMBER_MAX:,} (24 days), "
            f"not {value!r}"
        )
    return math.ceil(number)


def positive(name: str, value: object) -> int:
    """Return ``value`` if it is a positive 32-bit integer; otherwise raise ``UsageError``."""
    if isinstance(value, bool) or not isinstance(value, int) or not 1 <= value <= NUMBER_MAX:
        raise UsageError(f"{name} is a whole number from 1 to {NUMBER_MAX:,}, not {value!r}")
    return value


def is_local(reads: object) -> bool:
    """Validate the argument ``reads``; return whether it accepts stale reads."""
    if reads not in ("linearizable", "local"):
        raise UsageError(f'reads is "linearizable" or "local", not {reads!r}')
    return reads == "local"


def encode_user(auth: object) -> bytes:
    """Encode user and password for the ``digest`` scheme.

    Raises:
        UsageError: ``auth`` is not a pair; a ``"user:password"`` string is rejected too.
    """
    if isinstance(auth, (tuple, list)) and len(auth) == 2:
        return f"{auth[0]}:{auth[1]}".encode(errors="surrogateescape")  # as os.environ has it
    raise UsageError('auth is a pair of user and password, as in ("ann", "secret")')
