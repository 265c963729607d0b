"""Removes the unused paths of recipes where the service cannot.

quorate knows a kind of znode that goes when it is unused, unless it was written (``RECIPE_MODE``).
ZooKeeper and clusters below feature level 2 have only containers, which go with their data. There a
recipe's path is persistent, and the client that made it removes it: when it has not used the path
for a while, and when it closes. The paths of a client that dies stay, as kazoo's always do.

Invariant: a path is removed only if it is the very znode that this client made, has no children,
and its data was never set. Its ACL is checked one round trip earlier: no request can make a delete
depend on it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from quorate.client.core import requests
from quorate.client.core.participant import TRANSIENT, Participant, Stage, Steps, ask
from quorate.client.errors import NotEmpty
from quorate.client.values import AclEntry, State
from quorate.errors import QuorateError
from quorate.protocol.recipe_layout import SWEEPER

if TYPE_CHECKING:
    from quorate.client.core.session import SessionCore

IDLE_MS: Final = 10_000
PATHS_MAX: Final = 1_000
"""With more than these, the path that was used longest ago goes early."""


class _Made(NamedTuple):
    czxid: int
    acl: Sequence[AclEntry]
    due_ms: int


class MadePaths:
    """The persistent paths that the recipes of one client have made, in the order of last use."""

    def __init__(self, core: SessionCore) -> None:
        self._core = core
        self._paths: dict[tuple[str, str], _Made] = {}  # by chroot and path

    def __len__(self) -> int:
        return len(self._paths)

    @property
    def due_ms(self) -> int:
        """When ``sweep`` is due, if there are paths."""
        return next(iter(self._paths.values())).due_ms

    def add(self, root: str, path: str, czxid: int, acl: Sequence[AclEntry]) -> None:
        """Remember a path that its maker has left."""
        self._paths.pop((root, path), None)
        self._paths[root, path] = _Made(czxid, acl, self._core.now_ms + IDLE_MS)
        self.sweep(everything=self._core.is_closing)

    def postpone(self, root: str, path: str) -> None:
        """Keep a path that is used again, so that the next use finds it too."""
        if made := self._paths.get((root, path)):
            self.add(root, path, made.czxid, made.acl)

    def sweep(self, *, everything: bool = False) -> None:
        """Begin to remove the paths that are due."""
        core = self._core
        while self._paths and (everything or len(self) > PATHS_MAX or self.due_ms <= core.now_ms):
            root, path = next(iter(self._paths))
            sweeper = Sweeper(root, path, self._paths.pop((root, path)))
            sweeper.core = core
            core.participants.add(sweeper)


class Sweeper(Participant):
    """One attempt to remove a path.

    A version does not tell a znode from a later one at the same path. So the sweeper creates a
    child, sees that the parent is the one that was made, and deletes both in one transaction.
    """

    def __init__(self, root: str, path: str, made: _Made) -> None:
        super().__init__(path, SWEEPER, root=root, acl=made.acl)
        self._made = made

    @property
    def is_at_work(self) -> bool:
        """Whether a closing client should wait for it."""
        return self.stage is Stage.WAITING and self.core.state is State.CONNECTED

    def wind_down(self, error: QuorateError) -> None:
        """Go on: this is the client's last chance."""

    def run(self) -> Steps[None]:
        """Remove the path, forget it, or leave it for another attempt."""
        try:
            yield from self._take_part()
        except (NotEmpty, *TRANSIENT):
            made_paths = self.core.made_paths
            if not self.core.is_closing and len(made_paths) < PATHS_MAX:
                made_paths.add(self._root, self.parent, self._made.czxid, self._acl)
        except QuorateError:
            pass  # it is gone, written or protected
        self._set_stage(Stage.LEAVING)
        yield from self._clean_up()
        self._set_stage(Stage.OUT)

    def _take_part(self) -> Steps[None]:
        if not (yield from self._is_untouched(children=0)):
            return
        yield from self._create()
        if (yield from self._is_untouched(children=1)):
            child = requests.delete(*self._at(self._name), None)
            yield from ask(requests.Multi([child, requests.delete(*self._at(), 0)]))
            self._prefix = self._name = ""

    def _is_untouched(self, children: int) -> Steps[bool]:
        stat = yield from ask(requests.exists(*self._at()))
        if stat.czxid != self._made.czxid or stat.mzxid != stat.czxid or stat.aversion:
            return False
        if stat.num_children > children:
            raise NotEmpty(f"{self.parent} is in use")
        return True

    def _create_parents(self) -> Steps[None]:
        raise QuorateError(f"{self.parent} is gone")
