"""Listeners that ``State`` tells of a znode before it changes; views and moves use them.

A listener hears of every change of data, ACL, counters or an object's state, of creates and of
deletes, in whichever form the znode is stored. It may also hear of a change that is then refused or
undone, and of one znode many times. It changes nothing in the tree.

Listeners belong to one node and are not state: loading a snapshot removes them all.
"""

from collections.abc import Callable

from quorate.tree.store.znode import Stored


class ChangeListener:
    """For ``State.listen``. The parent of a created or deleted znode is reported separately."""

    def before_change(self, path: bytes, znode: Stored | None) -> None:
        """The znode at ``path`` is still as given; None if it is about to be created."""

    def before_removal(self, path: bytes, znode: Stored) -> None:
        """It is about to be deleted."""
        self.before_change(path, znode)


class PathListener(ChangeListener):
    """Passes each path to a function: interpreted code cannot extend a compiled class."""

    def __init__(self, tell: Callable[[bytes], None]) -> None:
        self._tell = tell

    def before_change(self, path: bytes, znode: Stored | None) -> None:  # noqa: ARG002
        self._tell(path)
