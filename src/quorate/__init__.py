"""quorate: consensus for Python.

A fault-tolerant replicated log, and a ZooKeeper-compatible coordination service built on it.
ARCHITECTURE.md describes the design.

Applications start with ``connect`` (asyncio) or ``connect_sync``; see docs/client.md. The client is
imported lazily, so nodes do not load it.
"""

from typing import TYPE_CHECKING, Any

from quorate.sources import choose

choose()

if TYPE_CHECKING:
    from quorate.client import (
        BadVersion,
        Client,
        ConnectionLost,
        DidNotHappen,
        Event,
        EventKind,
        NoAuth,
        NodeExists,
        NoNode,
        NotEmpty,
        OutcomeUnknown,
        QuorateError,
        Refused,
        SessionExpired,
        State,
        Unreachable,
        UsageError,
        Znode,
        connect,
    )
    from quorate.client.sync import connect as connect_sync

__version__ = "0.1.0"

__all__ = [
    "BadVersion",
    "Client",
    "ConnectionLost",
    "DidNotHappen",
    "Event",
    "EventKind",
    "NoAuth",
    "NoNode",
    "NodeExists",
    "NotEmpty",
    "OutcomeUnknown",
    "QuorateError",
    "Refused",
    "SessionExpired",
    "State",
    "Unreachable",
    "UsageError",
    "Znode",
    "__version__",
    "connect",
    "connect_sync",
]


def __getattr__(name: str) -> Any:
    """Import the client on first use."""
    from importlib import import_module  # noqa: PLC0415 - nodes never get here

    if name == "client":
        return import_module("quorate.client")
    if name == "connect_sync":
        found = import_module("quorate.client.sync").connect
    elif name in __all__:
        found = getattr(import_module("quorate.client"), name)
    else:
        raise AttributeError(f"module 'quorate' has no attribute {name!r}")
    globals()[name] = found
    return found


def __dir__() -> list[str]:
    """What ``import quorate`` offers, loaded or not."""
    return sorted({*globals(), *__all__})
