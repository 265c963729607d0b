"""A kazoo client for tests of real nodes. Not in ``harness.py``, which works without kazoo."""

import logging
from contextlib import AbstractContextManager

from kazoo.client import KazooClient

from support.harness import started

logging.getLogger("kazoo").setLevel(logging.CRITICAL)


def client(servers: str, timeout: float = 30.0) -> AbstractContextManager[KazooClient]:
    """A connected client. kazoo drops a connection that is silent for a third of the timeout."""
    return started(KazooClient(hosts=servers, timeout=timeout))
