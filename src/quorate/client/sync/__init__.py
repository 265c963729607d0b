"""The blocking client, for programs that have no event loop.

    import quorate

    with quorate.connect_sync("127.0.0.1:2181,127.0.0.1:2182") as client:
        client.create("/a", b"hello")

Same names, same arguments, same errors as ``quorate.client``; values and errors are the same
classes. Any number of threads may share a client. tests/tidy/sync_twin.py generates ``client.py``,
``transaction.py`` and ``watch.py`` from the asyncio client; ``engine.py`` is not generated.
"""

from quorate.client.sync.client import Client, connect
from quorate.client.sync.transaction import Transaction
from quorate.client.sync.watch import States, Watch

__all__ = ["Client", "States", "Transaction", "Watch", "connect"]
