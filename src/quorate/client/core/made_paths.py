"""Decides when the client deletes a recipe's unused path, on services that cannot do so.

quorate deletes a znode of ``RECIPE_MODE`` when it is unused, unless its data was set.
ZooKeeper has only containers, deleted even with data. There a recipe's path is persistent, and the
client that made it removes it: when it has not used the path for a while, and when it closes.
The paths of a client that dies stay, as kazoo's always do.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from quorate.client.core.session_state import SessionState
from quorate.client.values import AclEntry

IDLE_MS: Final = 10_000
PATHS_MAX: Final = 1_000
"""Beyond this many paths, the least recently used one is removed early."""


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
        """When the least recently used path is due for removal. There must be a path."""
        return next(iter(self._paths.values())).due_ms

    def add(self, root: str, path: str, czxid: int, acl: Sequence[AclEntry]) -> None:
        """Schedule the removal of a path that this client created and has stopped using."""
        self._paths.pop((root, path), None)
        self._paths[root, path] = MadePath(root, path, czxid, acl, self._core.now_ms + IDLE_MS)
        self.sweep(everything=self._core.is_closing)

    def postpone(self, root: str, path: str) -> None:
        """Restart the idle timer of a path that a recipe uses again, if it awaits removal."""
        if made := self._paths.get((root, path)):
            self.add(root, path, made.czxid, made.acl)

    def retry(self, made: MadePath) -> None:
        """Schedule another attempt at removal, unless the client closes or has too many paths."""
        if not self._core.is_closing and len(self) < PATHS_MAX:
            self.add(made.root, made.path, made.czxid, made.acl)

    def sweep(self, *, everything: bool = False) -> None:
        """Start a sweeper for each path that is due or over the limit, or for all paths."""
        core = self._core
        while self._paths and (everything or len(self) > PATHS_MAX or self.due_ms <= core.now_ms):
            self._start_sweeper(self._paths.pop(next(iter(self._paths))))
