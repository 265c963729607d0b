"""The blocking client, for programs that have no event loop.

    import quorate

    with quorate.connect_sync("127.0.0.1:2181,127.0.0.1:2182") as client:
        client.create("/a", b"hello")

Same names, same arguments, same errors as ``quorate.client``; values and errors are the same
classes. Any number of threads may share a client. tools/sync_twin.py generates this package
from the asyncio client; the files that it writes say so in their first line.
"""

from quorate.client.sync.client import Client
from quorate.client.sync.connecting import connect
from quorate.client.sync.feed import Feed
from quorate.client.sync.recipes.barrier import Barrier
from quorate.client.sync.recipes.cache import Cache
from quorate.client.sync.recipes.counter import Counter
from quorate.client.sync.recipes.election import Election
from quorate.client.sync.recipes.follow import Changes
from quorate.client.sync.recipes.hold import Hold
from quorate.client.sync.recipes.job import Job
from quorate.client.sync.recipes.lock import IfFree, Lock
from quorate.client.sync.recipes.members import Members, Membership
from quorate.client.sync.recipes.setting import Setting
from quorate.client.sync.snapshot import Snapshot
from quorate.client.sync.transaction import Transaction
from quorate.client.sync.watch import States, Watch

__all__ = [
    "Barrier",
    "Cache",
    "Changes",
    "Client",
    "Counter",
    "Election",
    "Feed",
    "Hold",
    "IfFree",
    "Job",
    "Lock",
    "Members",
    "Membership",
    "Setting",
    "Snapshot",
    "States",
    "Transaction",
    "Watch",
    "connect",
]
