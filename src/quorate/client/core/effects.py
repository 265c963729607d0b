"""What goes into a session at its bootstrap, and what comes out of it at each turn.

Plain values: the contract between the machine that decides and the shell that carries out. The
order of ``Effects`` is the order in which they are done; news come before the answers that show it.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Any, NamedTuple

from quorate.client.core.host_selector import Endpoint
from quorate.client.core.requests import Request
from quorate.client.core.watching import Inbox
from quorate.client.values import State
from quorate.errors import QuorateError
from quorate.protocol.zookeeper import FRAME_SIZE_MAX


class Phase(IntEnum):
    """What the connection is doing."""

    RESTING = 0  # there is none; the next attempt begins at ``deadline_ms``
    DIALLING = 1
    SHAKING = 2  # the handshake is under way
    PROVING = 3  # a password is being proved; nothing else may be said
    READY = 4
    OVER = 5


class SessionSettings(NamedTuple):
    """What a session is to be like.

    Attributes:
        endpoints: the nodes.
        timeout_ms: how long the session outlives its last sign of life; the service may change it.
        request_timeout_ms: how long a request may take in all, connecting included.
        credentials: (scheme, secret) to claim on every connection.
        sasl: user and password to prove before anything else.
        exactly_once: whether the service knows numbered writes; None: find out.
        outstanding_max: most requests under way.
        request_bytes_max: longest request that the service takes.
    """

    endpoints: tuple[Endpoint, ...]
    timeout_ms: int = 10_000
    request_timeout_ms: int = 30_000
    credentials: tuple[tuple[str, bytes], ...] = ()
    sasl: tuple[str, str] | None = None
    exactly_once: bool | None = None
    outstanding_max: int = 1_000
    request_bytes_max: int = FRAME_SIZE_MAX


class Effects(NamedTuple):
    """What the shell has to do, in this order.

    Attributes:
        hang_up: close the present connection, or stop connecting.
        dial: then connect to this node.
        out: bytes for the connection.
        states: what the client went through.
        woken: inboxes with news.
        finished: (request, value, error): one of the last two is None.
    """

    hang_up: bool
    dial: Endpoint | None
    out: bytes
    states: list[State]
    woken: list[Inbox[Any]]
    finished: list[tuple[Request[Any], Any, QuorateError | None]]
