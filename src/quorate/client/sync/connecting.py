"""``connect_sync``: makes a blocking client from its arguments."""

import ssl
from collections.abc import Iterable
from functools import partial
from typing import Literal

from quorate.client.config.address import Duration
from quorate.client.config.settings import new_engine
from quorate.client.sync.client import Client
from quorate.client.sync.engine import Engine
from quorate.client.values import Sasl


def connect(
    hosts: str | Iterable[str] | None = None,
    *,
    lazy: bool = False,
    session_timeout_ms: Duration | None = None,
    request_timeout_ms: Duration | None = None,
    auth: tuple[str, str] | Sasl | None = None,
    tls: ssl.SSLContext | bool | None = None,
    exactly_once: bool | None = None,
    hangup_timeout_ms: Duration | None = None,
    reads: Literal["linearizable", "local"] = "linearizable",
) -> Client:
    """Create a blocking client. It connects at its first use, so it can stand at module level.

    Until then it has no thread or socket. It opens a session of its own in each forked child, and
    closes when the interpreter exits.

    ``with`` and ``open()`` connect at once, and bind the client to this process: a forked child
    cannot use it, and an error closes it. With ``lazy=True`` they only wait for the session.

    ``quorate.connect`` describes the other arguments, and the variables that it reads if there are
    no ``hosts``.

    Raises:
        UsageError: an argument or a variable is invalid.
    """
    engine, root = new_engine(
        partial(Engine, lazy=lazy),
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
