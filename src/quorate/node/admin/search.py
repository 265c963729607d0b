"""A bounded search of the tree, for the pages that show jobs and actors.

It opens small directories first, so that one large directory hides nothing beside it.
"""

from heapq import heappop, heappush
from itertools import islice

from quorate.protocol.actor_layout import ROOT
from quorate.tree.tree import Tree

SEARCHED_MAX = 2_000
_ACTORS = ROOT.encode()


def small_directories(tree: Tree) -> tuple[list[bytes], bool]:
    """Paths of znodes with children, the root's being empty; and whether there are more."""
    znodes = tree.znodes
    found, budget = [b""], SEARCHED_MAX
    waiting = [(len(znodes[b"/"].children or ()), b"/")]
    while waiting and waiting[0][0] <= budget:
        size, path = heappop(waiting)
        budget -= size
        for child in znodes[path].children or ():
            if below := znodes[child].children:
                found.append(child)
                if not is_actor_class(tree, child):  # a few of them would use up the budget
                    heappush(waiting, (len(below), child))
    return found, bool(waiting)


def is_actor_class(tree: Tree, path: bytes) -> bool:
    """Whether this znode has partitions of actors. In a group its data may be elsewhere."""
    znode = tree.znodes.get(path) if path.rpartition(b"/")[0].endswith(_ACTORS) else None
    children = islice(znode.children or (), 4) if znode else ()
    return any(tree.acl_of(child + b"/alarms") for child in children)
