"""The asyncio client for quorate.

    import quorate

    async with quorate.connect("127.0.0.1:2181,127.0.0.1:2182") as client:
        await client.create("/a", b"hello")
        znode = await client.get("/a")
        await client.set("/a", b"world", version=znode.version)

It speaks ZooKeeper's protocol, so it works with a ZooKeeper, too. ``quorate.client.sync`` is the
same without ``await``. docs/client.md has a tutorial and a reference.

``client.py`` is the public API, ``core`` the pure session logic, and ``engine.py`` does the I/O.
"""

from quorate.client.client import Client, connect
from quorate.client.errors import (
    AuthFailed,
    BadVersion,
    ClientClosed,
    ConnectionLost,
    DidNotHappen,
    EphemeralParent,
    ExpiredBefore,
    ExpiredMeanwhile,
    InvalidAcl,
    NoAuth,
    NodeExists,
    NoNode,
    NotEmpty,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    QuotaExceeded,
    Refused,
    SessionExpired,
    Unreachable,
    Unsupported,
    UsageError,
)
from quorate.client.transaction import Result, Transaction
from quorate.client.values import (
    CREATOR_ACL,
    OPEN_ACL,
    READ_ACL,
    Acl,
    AclEntry,
    Created,
    Event,
    EventKind,
    Sasl,
    Session,
    Stat,
    State,
    Znode,
)
from quorate.client.watch import States, Watch
from quorate.protocol.zookeeper import Permission

__all__ = [
    "CREATOR_ACL",
    "OPEN_ACL",
    "READ_ACL",
    "Acl",
    "AclEntry",
    "AuthFailed",
    "BadVersion",
    "Client",
    "ClientClosed",
    "ConnectionLost",
    "Created",
    "DidNotHappen",
    "EphemeralParent",
    "Event",
    "EventKind",
    "ExpiredBefore",
    "ExpiredMeanwhile",
    "InvalidAcl",
    "NoAuth",
    "NoNode",
    "NodeExists",
    "NotEmpty",
    "OutcomeUnknown",
    "Overloaded",
    "Permission",
    "QuorateError",
    "QuotaExceeded",
    "Refused",
    "Result",
    "Sasl",
    "Session",
    "SessionExpired",
    "Stat",
    "State",
    "States",
    "Transaction",
    "Unreachable",
    "Unsupported",
    "UsageError",
    "Watch",
    "Znode",
    "connect",
]
