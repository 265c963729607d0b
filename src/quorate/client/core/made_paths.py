"""Removes the unused paths of recipes where the service cannot.

quorate knows a kind of znode that goes when it is unused, unless it was written (``RECIPE_MODE``).
ZooKeeper and clusters below feature level 2 have only containers, which go with their data. There a
recipe's path is persistent, and the client that made it removes it: when it has not used the path
for a while, and when it closes. The paths of a client that dies stay, as kazoo's always do.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from quorate.client.core.session_state import SessionState
from quorate.client.values import AclEntry

IDLE_MS: Final = 10_000
PATHS_MAX: Final = 1_000
"""With more than these, the path that was used longest ago goes early."""


class MadePath(NamedTuple):
    """A recipe's path as this client created it, and when to try to remove it."""

    root: str
    path: str
    czxid: int
    acl: Sequence[AclEntry]
    due_ms: int


class MadePaths:
    """The persistent paths that the recipes of one client have made, in the order of last use."""

    def __init__(self, core: SessionState, start_sweeper: Callable[[MadePath], None]) -> None:
        self._core, self._start_sweeper = core, start_sweeper
        self._paths: dict[tuple[str, str], MadePath] = {}  # by chroot and path

    def __len__(self) -> int:
        return len(self._paths)

    @property
    def due_ms(self) -> int:
        """When ``sweep`` is due, if there are paths."""
        return next(iter(self._paths.values())).due_ms

    def add(self, root: str, path: str, czxid: int, acl: Sequence[AclEntry]) -> None:
        """Remember a path that its maker has left."""
        self._paths.pop((root, path), None)
        self._paths[root, path] = MadePath(root, path, czxid, acl, self._core.now_ms + IDLE_MS)
        self.sweep(everything=self._core.is_closing)

    def postpone(self, root: str, path: str) -> None:
        """Keep a path that is used again, so that the next use finds it too."""
        if made := self._paths.get((root, path)):
            self.add(root, path, made.czxid, made.acl)

    def retry(self, made: MadePath) -> None:
        """Schedule another attempt to remove a path, unless that would start at once."""
        if not self._core.is_closing and len(self) < PATHS_MAX:
            self.add(made.root, made.path, made.czxid, made.acl)

    def sweep(self, *, everything: bool = False) -> None:
        """Begin to remove the paths that are due."""
        core = self._core
        while self._paths and (everything or len(self) > PATHS_MAX or self.due_ms <= core.now_ms):
            self._start_sweeper(self._paths.pop(next(iter(self._paths))))
