"""A node's exit codes, and the mapping from errors to them.

0  stopped cleanly, on SIGTERM or SIGINT
2  a setting is wrong, or an address cannot be bound
3  an invariant was violated: a bug; nothing wrong was sent, keep the directory
4  the disk failed or its data is damaged
5  the data directory is foreign, copied or wiped; restarting will not help
6  the cluster to join did not answer; nothing changed, trying later may help
7  this node was removed from its cluster; restarting will not help
"""

import logging
import os

from quorate.errors import (
    InvariantBroken,
    NoQuorum,
    QuorateError,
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

_ERRORS: dict[int, type[QuorateError]] = {  # subclasses first
    EXIT_REMOVED: WasRemoved,
    EXIT_DIRECTORY: WrongDirectory,
    EXIT_DISK: StorageError,
    EXIT_SETTINGS: SettingsError,
    EXIT_NOT_JOINED: NoQuorum,
}


def exit_code(error: BaseException) -> int:
    """Map an error to its exit code."""
    return next((code for code, kind in _ERRORS.items() if isinstance(error, kind)), EXIT_INVARIANT)


def error_for(code: int, reason: str) -> QuorateError:
    """The error that an embedded member raises where a process exits with this code."""
    return _ERRORS.get(code, InvariantBroken)(reason)


def quit_at_once() -> None:
    """Exit on a second signal, without draining or transferring leadership; as safe as a crash."""
    logging.shutdown()
    os._exit(1)
