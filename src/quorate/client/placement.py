"""What a client knows of groups. A single cluster counts as the only group.

See docs/operations/groups.md.
"""

from collections import Counter
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from quorate.client.core.session import SessionCore
from quorate.protocol.directory import NOWHERE
from quorate.protocol.shards import ROOT_GROUP, is_within

if TYPE_CHECKING:
    from quorate.client.core.groups.router import Router


class Groups(NamedTuple):
    """The groups and their shards.

    Attributes:
        servers: of each group by its number, as ``host:port,host:port``.
        placed: the group of each placed path.
        spread: for each spread path, how many of its 256 ranges each group owns.
        version: of the shard map; it rises with each change.
        entry: the group that the client connected to first; 0 on a single cluster.
    """

    servers: dict[int, str]
    placed: dict[str, int]
    spread: dict[str, dict[int, int]]
    version: int
    entry: int


def groups_of(entry: SessionCore, router: Router | None, root: str) -> Groups:
    """Build the result of ``Client.groups``, listing only paths within the chroot ``root``."""
    if router is None:
        return Groups({ROOT_GROUP: ",".join(map(str, entry.settings.endpoints))}, {}, {}, 0, 0)
    shards = router.shards
    servers = {group: router.directory.get(group, NOWHERE).hosts for group in shards.groups}
    groups = Groups(servers, {}, {}, shards.version, router.entry_group)
    for top in sorted({*shards.placed, *shards.spread}):
        if is_within(top, root.encode()):
            path = top.decode()[len(root) :] or "/"
            if top in shards.placed:
                groups.placed[path] = shards.placed[top]
            if top in shards.spread:
                groups.spread[path] = dict(Counter(shards.spread[top]))
    return groups


def within_shard(router: Router, ancestors: list[str]) -> list[str]:
    """Trim a chain of ancestors, outermost first, to those in the same shard as the last path.

    The ancestors above that shard are known to exist, and their groups may be down.
    """
    shards = router.shards
    for at in range(len(ancestors) - 1, 0, -1):
        if ancestors[at].encode() in shards.placed or ancestors[at - 1].encode() in shards.spread:
            return ancestors[at:]
    return ancestors


def in_turns(router: Router | None, wire_paths: list[bytes]) -> list[slice]:
    """Divide deletes into pipelines; that of a placed or spread path takes several requests."""
    ends = {0, len(wire_paths)}
    for at, wire_path in enumerate(wire_paths):
        if router is not None and router.shards.is_shared(wire_path):
            ends |= {at, at + 1}
    return [slice(*pair) for pair in pairwise(sorted(ends))]


def core_of(front: SessionCore | Router, wire_path: bytes) -> SessionCore:
    """The session that serves a path; if the client has none in that group, its first session."""
    return front if isinstance(front, SessionCore) else front.core_of(wire_path)
