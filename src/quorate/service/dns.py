"""The DNS zone: what a name means in the tree (docs/dns.md), without the wire format.

A name is a path read backwards. The nodes stand at ``/zookeeper``, which is reserved.

Invariants:
    * a lookup changes nothing, and reads at most ``CHILDREN_MAX`` children for each label
    * a name is denied only if no name exists below it (RFC 8020), and only by its owner
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from itertools import islice
from typing import Final, NamedTuple

from quorate.protocol.recipe_layout import EXCLUSIVE, MEMBER, SHARED, queue
from quorate.service.server import CoordinationServer
from quorate.tree.acl import READ
from quorate.tree.rights import LOOK_UP
from quorate.tree.tree import Tree
from quorate.tree.znode import is_public

NODES: Final = b"zookeeper"
CHILDREN_MAX: Final = 1_000
MEMBERS_MAX: Final = 256
NOTE_BYTES_MAX: Final = 1_024

_HOST_NAME: Final = re.compile(r"(?:[a-z0-9_-]{1,63}\.)*(?![0-9]+$)[a-z0-9_-]{1,63}")
_NOTE: Final = re.compile(r"(?:\[([0-9a-f:.]+)\]|([^:]{1,253}?)\.?):([0-9]{1,5})")


class Elsewhere(Exception):
    """This node can neither answer for the name nor deny it; the message says why."""


class Target(NamedTuple):
    """Where a note points. ``port`` is 0 if it has none."""

    host: IPv4Address | IPv6Address | str
    port: int

    @property
    def label(self) -> bytes:
        """The name of an IP address below its group, for SRV records; empty for a host name."""
        if isinstance(self.host, str):
            return b""
        text = str(self.host) if self.host.version == 4 else self.host.packed.hex()
        return text.replace(".", "-").encode()


def target_of(note: bytes) -> Target | None:
    """Read ``host:port``, ``[IPv6]:port`` or an IP address; None if it cannot be dialled."""
    host, port = note.decode("ascii", "replace").strip().lower(), 0
    if found := _NOTE.fullmatch(host):
        host, port = found[1] or found[2], int(found[3])
    if port > 0xFFFF or "%" in host:
        return None
    try:
        address = ip_address("127.0.0.1" if host == "localhost" else host)
    except ValueError:
        return Target(host, port) if port and _HOST_NAME.fullmatch(host) else None
    return None if address.is_unspecified else Target(address, port)


def ready_notes(
    server: CoordinationServer, reached: Mapping[int, tuple[str, str]]
) -> dict[int, bytes]:
    """The notes of the members that are ready for clients, by their peer and client addresses."""
    role, unready = server.configuration().role, server.replica.reporter.health.unready
    return {
        node: node_note(*addresses)
        for node, addresses in reached.items()
        if role(node) in ("voter", "learner") and node not in unready
    }


def node_note(peer_address: str, client_address: str) -> bytes:
    """Where clients find a node. One that listens on every interface is at its peer host."""
    host, _, port = client_address.rpartition(":")
    if host in ("0.0.0.0", "[::]", "*"):
        host = peer_address.rpartition(":")[0]
    return f"{host}:{port}".encode() if host else b""


class Found(NamedTuple):
    """The notes at a name, and the labels of the group that has them."""

    notes: list[bytes]
    group: Sequence[bytes]


class Zone:
    """The names of one node. Labels are in lower case, and in the order of a path.

    Attributes:
        is_current: whether the node may answer at all.
        children_read: by all lookups; a measure of their work.
    """

    def __init__(self, tree: Tree, *, shows_tree: bool) -> None:
        self.tree = tree
        self.is_current = False
        self.children_read = 0
        self._shows_tree = shows_tree
        self._nodes: dict[int, bytes] = {}
        self._leader = 0

    def observe(self, nodes: Mapping[int, bytes], leader: int, is_ready: bool) -> None:
        """Note the ready nodes in reach, and whether this one is ready."""
        self._nodes = {node: note for node, note in sorted(nodes.items()) if note}
        self._leader = leader
        self.is_current = is_ready

    def find(self, labels: Sequence[bytes]) -> Found | None:
        """What a name stands for; None if it does not exist.

        Raises:
            Elsewhere: it is another group's, or the tree is not shown.
        """
        if not labels:
            return Found([], ())
        notes, depth = self._in_nodes(labels) if labels[0] == NODES else self._in_tree(labels)
        group = labels[:depth]
        match labels[depth:]:
            case []:
                return Found(notes, group)
            # Denied in an empty group: HAProxy cannot tell an empty answer from SERVFAIL.
            case [b"_tcp" | b"_udp"] if notes:
                return Found([], group)
            case [b"_tcp" | b"_udp", service] if notes and service.startswith(b"_"):
                return Found(notes, group)
            case [label]:
                notes = [note for note in notes if (at := target_of(note)) and at.label == label]
                return Found(notes, group) if notes else None
        return None

    def _in_nodes(self, labels: Sequence[bytes]) -> tuple[list[bytes], int]:
        ids = {b"node-%d" % node: node for node in self._nodes} | {b"leader": self._leader}
        if len(labels) > 1 and labels[1] in ids:
            note = self._nodes.get(ids[labels[1]])
            return [note] if note else [], 2
        return list(self._nodes.values()), 1

    def _in_tree(self, labels: Sequence[bytes]) -> tuple[list[bytes], int]:
        """The notes of the deepest znode on the way, and how many labels lead to it."""
        if not self._shows_tree:
            raise Elsewhere("this node shows only the names of nodes (--dns-names)")
        path, depth = b"", 0
        while depth < len(labels) and (child := self._child(path, labels[depth])):
            path, depth = child, depth + 1
        group, whole = self.tree.state.group, b"/".join((path, *labels[depth:]))
        if group is not None and group.trust.doubt:
            raise Elsewhere("this group cannot be sure of what it owns")
        if not self._is_granted(whole, LOOK_UP):  # not even its group may show
            return [], depth
        if group is not None and not group.owns(whole):
            raise Elsewhere(f"ask a node of group {group.shards.owner_of(whole)}")
        if group is not None and group.is_handed_over(whole):
            raise Elsewhere("the path is moving to another group")
        return self._notes(path) if path else [], depth

    def _child(self, path: bytes, label: bytes) -> bytes:
        """The path of the child with this label, or nothing. Lower case wins."""
        wanted = path + b"/" + label
        if b"/" in label:
            return b""
        if wanted in self.tree.znodes and self._is_granted(wanted, LOOK_UP):
            return wanted
        if len(self.tree.znodes[path or b"/"].children or ()) > CHILDREN_MAX:
            return b""
        alike = (at for at in self._children(path or b"/") if len(at) == len(wanted))
        return max((at for at in alike if at.lower() == wanted.lower()), default=b"")

    def _children(self, path: bytes) -> list[bytes]:
        """The oldest children, if this node has all and everybody may list them."""
        znode, group = self.tree.znodes[path], self.tree.state.group
        if not is_public(znode) or (group and not group.sees_all(path, is_recursive=False)):
            return []
        children = list(islice(znode.children or (), CHILDREN_MAX))
        self.children_read += sum(1 + len(at) // 256 for at in children)  # names may be long
        if self._is_granted(path, READ):
            return children
        return [at for at in children if self._is_granted(at, LOOK_UP)]

    def _is_granted(self, path: bytes, permission: int) -> bool:
        """A query has no login, so only the grants to ``world:anyone`` count."""
        return self.tree.state.gate.public.permits(path, permission)

    def _notes(self, path: bytes) -> list[bytes]:
        """Those of the members, or else that of the leader."""
        # Recipes' names are short, and matching long ones would be slow.
        names = {at[len(path) + 1 :][-200:].decode("latin-1"): at for at in self._children(path)}
        places = queue(names, MEMBER)[:MEMBERS_MAX] or [
            first
            for first in queue(names, EXCLUSIVE, SHARED)[:1]
            if first.label == EXCLUSIVE and first.count_max == 1
        ]
        # A dead leader's delay marker has no session, so nobody leads while it is first.
        znodes = [self.tree.znodes[names[place.name]] for place in places]
        notes = [z.data for z in znodes if z.ephemeral_owner in self.tree.sessions and is_public(z)]
        return list(dict.fromkeys(note for note in notes if note and len(note) <= NOTE_BYTES_MAX))


class RateLimit:
    """Admits so many queries a second, half as many from one address; a burst is one second's."""

    SOURCES_MAX: Final = 4_096

    def __init__(self, per_second: int) -> None:
        self._each_ms = 1000 / per_second
        self._paid_ms = 0.0  # when the work so far is paid off
        self._sources: dict[str, float] = {}  # the same for each address

    def admits(self, source: str, now_ms: int) -> bool:
        """Whether to answer; ``charge`` follows."""
        return max(self._paid_ms, self._sources.get(source, 0)) < now_ms + 1000

    def charge(self, source: str, now_ms: int, queries: int) -> None:
        """Count an answer that took the work of so many small ones."""
        if len(self._sources) >= self.SOURCES_MAX:
            self._sources.clear()
        cost_ms = queries * self._each_ms
        self._paid_ms = max(self._paid_ms, now_ms) + cost_ms
        self._sources[source] = max(self._sources.get(source, 0), now_ms) + 2 * cost_ms
