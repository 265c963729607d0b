"""``connect``: makes a client from its arguments."""

import ssl
from collections.abc import Iterable
from functools import partial
from typing import Literal

from quorate.client.client import Client
from quorate.client.config.address import Duration
from quorate.client.config.settings import new_engine
from quorate.client.engine import Engine
from quorate.client.values import Sasl


def connect(
    hosts: str | Iterable[str] | None = None,
    *,
    wait: bool = True,
    session_timeout_ms: Duration | None = None,
    request_timeout_ms: Duration | None = None,
    auth: tuple[str, str] | Sasl | None = None,
    tls: ssl.SSLContext | bool | None = None,
    exactly_once: bool | None = None,
    hangup_timeout_ms: Duration | None = None,
    reads: Literal["linearizable", "local"] = "linearizable",
) -> Client:
    """Create a client. It connects when opened: ``async with quorate.connect(...) as client``.

    Without ``hosts`` it reads the variables that the commands read: ``QUORATE_SERVERS``,
    ``QUORATE_AUTH``, ``QUORATE_TLS_CA``, ``QUORATE_TLS_CERT`` and ``QUORATE_TLS_KEY``. An argument
    wins over a variable and over a URL.

    Args:
        hosts: ``"host:port,host:port"``, optionally followed by a chroot ``/path``; a list of
            ``"host:port"``; or a URL, ``"quorate://user:password@host:port,host:port/path"``.
            Names are resolved at every attempt.
        wait: False: opening does not wait for the session, so a server can start during an
            outage. Calls wait for it, as after a broken connection.
        session_timeout_ms: how long the session and its ephemeral znodes survive without a
            heartbeat; by default 10,000. The service may grant another value.
        request_timeout_ms: how long a request may take, including reconnects and retries; by
            default 30,000.
        auth: user and password for the ``digest`` ACL scheme, or ``Sasl(user, password)``.
        tls: an SSL context, or True to trust the system's certificate authorities.
        exactly_once: whether the service supports exactly-once writes (quorate does, ZooKeeper does
            not). By default the first write detects it.
        hangup_timeout_ms: end the session this long after its process has died; 0: only after
            ``session_timeout_ms``. By default 0 until the client first uses a lock, semaphore,
            election, barrier, membership, cache, job or merging value, or waits in a call of an
            object, and 500 from then on. ZooKeeper does not support it.
        reads: ``"local"`` lets the node answer from its own copy at once, so reads may be stale.

    Raises:
        UsageError: an argument or a variable is invalid.
    """
    engine, root = new_engine(
        partial(Engine, waits=wait),
        hosts,
        session_timeout_ms=session_timeout_ms,
        request_timeout_ms=request_timeout_ms,
        auth=auth,
        tls=tls,
        exactly_once=exactly_once,
        hangup_timeout_ms=hangup_timeout_ms,
        reads=reads,
    )
    return Client(engine, root)
