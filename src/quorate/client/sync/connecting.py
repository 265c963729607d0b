"""``connect_sync``: makes a blocking client from its arguments."""

from __future__ import annotations

import ssl
from collections.abc import Iterable
from typing import cast

from quorate.client.address import Duration
from quorate.client.settings import read_settings
from quorate.client.sync.client import Client
from quorate.client.sync.engine import Engine
from quorate.client.sync.lazy import LazyEngine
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
) -> Client:
    """Create a blocking client. It connects when opened: ``with quorate.connect_sync() as client``.

    With ``lazy=True`` it can stand at module level. It has no thread or socket until its first
    use, opens a session of its own in each forked child, and closes when the interpreter exits.

    ``quorate.connect`` describes the other arguments, and the variables that it reads if there are
    no ``hosts``.

    Raises:
        UsageError: an argument or a variable is invalid.
    """
    settings, context, root = read_settings(
        hosts,
        session_timeout_ms=session_timeout_ms,
        request_timeout_ms=request_timeout_ms,
        auth=auth,
        tls=tls,
        exactly_once=exactly_once,
        hangup_timeout_ms=hangup_timeout_ms,
    )
    engine = cast("Engine", LazyEngine(settings, context)) if lazy else Engine(settings, context)
    return Client(engine, root)
