"""Keeps a lock closed when somebody deletes the znode of its holder.

Such a delete succeeds, but only *breaks* the znode: it keeps its name and its place in the queue,
and its Stat shows the mark ``BROKEN``. The contender's watch reports that. The contender then ends
its hold, and removes the znode when its work has stopped. Since the queue does not change, the
contenders of every library go on waiting. A node cannot tell who believes that it holds, so a
waiter's znode is broken in the same way.

Invariants:
    * only its contender's release or the end of its session removes a breakable znode
    * a broken znode stays broken, and fails every ``check``
"""

from quorate.protocol.extensions import BROKEN
from quorate.protocol.lock_grants import DEPOSED, VERDICT_EVENT
from quorate.protocol.recipe_layout import BREAKABLE, EXCLUSIVE, SHARED, queue
from quorate.replication.levels import LEVEL_WITH_BROKEN_HOLDS
from quorate.tree.state import State, Transaction
from quorate.tree.store.znode import Stored, Znode, next_version
from quorate.tree.watching.watch_events import DATA_CHANGED


def is_breakable(state: State, path: bytes, znode: Znode) -> bool:
    """Whether this is the znode of a contender that has promised to leave when it is broken."""
    if znode.ephemeral_owner <= 0 or state.level < LEVEL_WITH_BROKEN_HOLDS:
        return False
    name = path[path.rfind(b"/") + 1 :].decode("latin-1")
    return name.startswith(BREAKABLE) and bool(queue([name], EXCLUSIVE, SHARED))


def is_broken(znode: Stored) -> bool:
    """Whether somebody has deleted this znode, and its contender has yet to leave."""
    return isinstance(znode, Znode) and znode.cversion == BROKEN and znode.ephemeral_owner > 0


def break_znode(state: State, txn: Transaction, path: bytes, znode: Znode) -> None:
    """Mark a breakable znode. To watches and feeds, that is a write of the same data."""
    if is_broken(znode):
        return
    state.touch(path, znode)
    znode.cversion, znode.version = BROKEN, next_version(znode.version)
    znode.mzxid, znode.mtime = txn.zxid, txn.time_ms
    watches = txn.watches
    if path in watches.data:
        watches.fire(watches.queues, VERDICT_EVENT + DEPOSED, path, txn.zxid, znode.acl)
    if path in watches.data or watches.hears_all:
        watches.report(DATA_CHANGED, path, txn.zxid, znode.acl)
