"""A node's exit codes, and the mapping from errors to them.

0  stopped cleanly, on SIGTERM or SIGINT
2  a setting is wrong, or an address cannot be bound
3  an invariant was violated: a bug; nothing wrong was sent, keep the directory
4  the disk failed or its data is damaged
5  the data directory is foreign, copied or wiped; restarting will not help
6  the cluster to join did not answer; nothing changed, trying later may help
7  this node was removed from its cluster; restarting will not help
"""

from __future__ import annotations

import logging
import os

from quorate.errors import (
    NoQuorum,
    SettingsError,
    StorageError,
    WasRemoved,
    WrongDirectory,
)

EXIT_CLEAN = 0
EXIT_SETTINGS = 2
EXIT_INVARIANT = 3
EXIT_DISK = 4
EXIT_DIRECTORY = 5
RESTART = -1
"""Not an exit code: the process re-executes itself."""
EXIT_NOT_JOINED = 6
EXIT_REMOVED = 7


def exit_code(error: BaseException) -> int:
    """Map an error to its exit code."""
    if isinstance(error, WasRemoved):
        return EXIT_REMOVED
    if isinstance(error, WrongDirectory):
        return EXIT_DIRECTORY
    if isinstance(error, StorageError):
        return EXIT_DISK
    if isinstance(error, SettingsError):
        return EXIT_SETTINGS
    if isinstance(error, NoQuorum):
        return EXIT_NOT_JOINED
    return EXIT_INVARIANT


def quit_at_once() -> None:
    """Exit on a second signal, without draining or transferring leadership; as safe as a crash."""
    logging.shutdown()
    os._exit(1)
