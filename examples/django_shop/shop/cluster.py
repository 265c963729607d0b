from contextlib import contextmanager

from django.db import connections

import quorate

client = quorate.connect_sync()  # reads QUORATE_SERVERS


@contextmanager
def closing_connections():
    """Django closes a thread's database connections only at the end of a request."""
    try:
        yield
    finally:
        connections.close_all()
