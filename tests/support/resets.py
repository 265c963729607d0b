"""Resets a test's own connections at both ends, as a firewall does. Linux only."""

import ctypes

import quorate

_LIBC = ctypes.PyDLL(None)  # its calls keep the GIL


def reset(*descriptors):
    """Connecting a socket to ``AF_UNSPEC`` sends a reset, and leaves the error of one."""
    assert descriptors
    for descriptor in descriptors:
        assert _LIBC.connect(descriptor, bytes(16), 16) == 0


def reset_and_freeze(client, duration_ms):
    """Reset a client's connections, and let no thread of this process run for a while."""
    engine = client._engine
    driver = engine._opening.driver if isinstance(client, quorate.SyncClient) else engine
    reset(*driver.descriptors())
    _LIBC.usleep(duration_ms * 1000)
