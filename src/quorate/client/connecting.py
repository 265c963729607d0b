"""``connect``: makes a client from its arguments."""

from __future__ import annotations

import ssl
from collections.abc import Iterable

from quorate.client.address import encode_user, milliseconds, parse_hosts
from quorate.client.client import Client
from quorate.client.core.effects import SessionSettings
from quorate.client.engine import Engine
from quorate.client.values import Sasl
from quorate.errors import UsageError


def connect(
    hosts: str | Iterable[str],
    *,
    session_timeout_ms: float = 10_000,
    request_timeout_ms: float = 30_000,
    auth: tuple[str, str] | Sasl | None = None,
    tls: ssl.SSLContext | bool = False,
    exactly_once: bool | None = None,
    hangup_timeout_ms: float | None = None,
) -> Client:
    """Create a client. It connects when opened: ``async with quorate.connect(...) as client``.

    Args:
        hosts: ``"host:port,host:port"``, optionally followed by a chroot ``/path``; or a list of
            ``"host:port"``. Names are resolved at every attempt.
        session_timeout_ms: how long the session and its ephemeral znodes survive without a
            heartbeat. The service may grant another value.
        request_timeout_ms: how long a request may take, including reconnects and retries.
        auth: user and password for the ``digest`` ACL scheme, or ``Sasl(user, password)``.
        tls: an SSL context, or True to trust the system's certificate authorities.
        exactly_once: whether the service supports exactly-once writes (quorate does, ZooKeeper does
            not). By default the first write detects it.
        hangup_timeout_ms: end the session this long after its process has died; 0: only after
            ``session_timeout_ms``. By default 0 until the client first uses a lock, semaphore,
            election, barrier or group, and 500 from then on. ZooKeeper does not support it.

    Raises:
        UsageError: an argument is invalid.
    """
    endpoints, root = parse_hosts(hosts)
    if hangup_timeout_ms is not None:
        hangup_timeout_ms = milliseconds("hangup_timeout_ms", hangup_timeout_ms, 0)
    if tls and not isinstance(tls, (bool, ssl.SSLContext)):  # would silently disable TLS
        raise UsageError(f"tls is True, False or an ssl.SSLContext, not {tls!r}")
    sasl = auth if isinstance(auth, Sasl) else None
    settings = SessionSettings(
        endpoints,
        milliseconds("session_timeout_ms", session_timeout_ms),
        milliseconds("request_timeout_ms", request_timeout_ms),
        credentials=(("digest", encode_user(auth)),) if auth and not sasl else (),
        sasl=sasl,
        exactly_once=exactly_once,
        hangup_timeout_ms=hangup_timeout_ms,
    )
    context = tls if isinstance(tls, ssl.SSLContext) else None
    return Client(Engine(settings, ssl.create_default_context() if tls is True else context), root)
