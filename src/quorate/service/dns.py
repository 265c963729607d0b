"""The DNS zone: what a name means in the tree (docs/reference/dns.md), without the wire format.

A name is a path read backwards. The nodes stand at ``/zookeeper``, which is reserved.

Invariants:
    * a lookup changes nothing, and reads a bounded number of children for each label
    * long lookups call ``Work.pulse``, so that they cost no leader
    * a name is denied only if no name exists below it (RFC 8020), and only by its owner
    * what the zone remembers only saves work: each answer is read from the tree
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Final, NamedTuple, TypeVar

from quorate.protocol.recipe_layout import EXCLUSIVE, MEMBER, SHARED, queue
from quorate.service.server import CoordinationServer
from quorate.tree.access.acl import READ, Acl
from quorate.tree.access.rights import LOOK_UP
from quorate.tree.store.znode import Znode, is_public
from quorate.tree.tree import Tree

T = TypeVar("T")

NODES: Final = b"zookeeper"
ALIAS: Final = b"host"
CHILDREN_MAX: Final = 20_000
SEARCH_MAX: Final = 1_000
"""Among so many children the first member is looked for, a leader, or a name with capitals."""
NOTE_BYTES_MAX: Final = 1_024

# One query may parse a whole large group, so this never backtracks, and ``ipaddress`` is not used.
_NOTE: Final = re.compile(
    rb"\s*+(?:(?:\[([0-9a-fA-F:.]{2,45}+)\]|([0-9a-zA-Z_.-]{1,254}+)):([0-9]{1,5}+)"
    rb"|([0-9a-fA-F:.]{2,45}+|(?i:localhost)))\s*+"
)
_IPV4: Final = re.compile(r"\.".join([r"(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"] * 4))
_ADDRESS_LABEL: Final = re.compile(rb"[0-9]{1,3}(?:-[0-9]{1,3}){3}|[0-9a-f]{32}")
_MEMBER: Final = re.compile(MEMBER.encode() + rb"[0-9]{10,19}$")
_HINT_BYTES_MAX: Final = 512
_PULSE_EVERY: Final = 256
_PARSE_COST: Final = 2
"""Parsing a note takes as long as reading so many children."""


class Elsewhere(Exception):
    """This node can neither answer for the name nor deny it; the message says why."""


class Target(NamedTuple):
    """Where a note points.

    Attributes:
        host: as written, in lower case.
        port: 0 if the note has none.
        address: 4 or 16 bytes; empty for a host name.
        label: the name of the address below its group, for SRV records; ``ALIAS`` for a host name.
    """

    host: str
    port: int
    address: bytes = b""
    label: bytes = ALIAS


def _target_in(note: re.Match[bytes]) -> Target | None:
    """Read ``host:port``, ``[IPv6]:port`` or an IP address; None if it cannot be dialled."""
    bracketed, name, digits, bare = note.groups()
    host = (bracketed or bare or name.removesuffix(b".")).decode().lower()
    if (port := int(digits or 0)) > 0xFFFF:
        return None
    if host == "localhost":
        host = "127.0.0.1"
    if ":" in host:
        address = _ipv6(host)
        label = address.hex()
    elif address := _ipv4(host):
        label = host.replace(".", "-")
    else:
        return Target(host, port) if port and _is_host_name(host) else None
    return Target(host, port, address, label.encode()) if any(address) else None


def _is_host_name(text: str) -> bool:
    labels = text.split(".")
    is_short = len(text) <= 253 and max(map(len, labels)) <= 63
    return is_short and all(labels) and not labels[-1].isdigit()


def _ipv4(text: str) -> bytes:
    return bytes(map(int, found.groups())) if (found := _IPV4.fullmatch(text)) else b""


def _ipv6(text: str) -> bytes:
    """The address in a text of hexadecimal digits, colons and dots; empty if it has none."""
    if "." in text:
        front, _, last = text.rpartition(":")
        if "." in front or not (end := _ipv4(last)):
            return b""
        text = f"{front}:{end.hex(':', 2)}"
    head, gap, tail = text.partition("::")
    groups, rest = head.split(":") if head else [], tail.split(":") if tail else []
    if gap:
        groups += ["0"] * max(8 - len(groups) - len(rest), 1) + rest
    if len(groups) != 8 or "" in groups:
        return b""
    digits = ("%4s" * 8 % tuple(groups)).replace(" ", "0")
    return bytes.fromhex(digits) if len(digits) == 32 else b""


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
    is_alias: bool = False


class Zone:
    """The names of one node. Labels are in lower case, and in the order of a path.

    Attributes:
        is_current: whether the node may answer at all.
        children_read: by all lookups; a measure of their work.
        node_addresses: the IP addresses of the nodes' host names, as far as they are known.
    """

    def __init__(self, tree: Tree, *, shows_tree: bool) -> None:
        self.tree = tree
        self.is_current = False
        self.children_read = 0
        self.node_addresses: dict[str, list[bytes]] = {}
        self._shows_tree = shows_tree
        self._targets: dict[bytes, Target | None] = {}  # by note
        self._hints: dict[bytes, bytes] = {}  # a member that had an address, by its name as a path
        self._nodes: dict[int, bytes] = {}
        self._leader = 0

    def observe(self, nodes: Mapping[int, bytes], leader: int, is_ready: bool) -> None:
        """Note the ready nodes in reach, and whether this one is ready."""
        self._nodes = {node: note for node, note in sorted(nodes.items()) if note}
        self._leader = leader
        self.is_current = is_ready

    def node_hosts(self) -> list[str]:
        """The host names in the nodes' notes."""
        return [each.host for each in self.targets(self._nodes.values()) if not each.address]

    def targets(self, notes: Iterable[bytes]) -> list[Target]:
        """Where these notes point, without those that cannot be dialled."""
        known = self._targets.get
        return [
            found for note in self._paced(notes) if (found := known(note) or self._target(note))
        ]

    def find(self, labels: Sequence[bytes], *, needs_notes: bool = True) -> Found | None:
        """What a name stands for; None if it does not exist.

        Args:
            labels: of the name.
            needs_notes: whether an address must have the notes of all members there, or only one.

        Raises:
            Elsewhere: it is another group's, or the tree is not shown.
        """
        if not labels:
            return Found([], ())
        path, depth = (b"", 0) if labels[0] == NODES else self._in_tree(labels)
        if labels[0] == NODES:
            notes, depth = self._in_nodes(labels)
        elif depth == len(labels) - 1 and _ADDRESS_LABEL.fullmatch(labels[-1]):
            notes = self._at_address(path, labels[-1], needs_notes)
        else:
            notes = list(self._notes(path).values())
        if not notes and depth == len(labels) and _ADDRESS_LABEL.fullmatch(labels[-1]):
            # A znode that is named like a member's address must not hide that SRV target.
            notes = self._at_address(path.rpartition(b"/")[0], labels[-1], needs_notes)
            depth -= bool(notes)
        notes, group = list(dict.fromkeys(notes)), labels[:depth]
        match labels[depth:]:
            case []:
                return Found(notes, group)
            # Denied in an empty group: HAProxy cannot tell an empty answer from SERVFAIL.
            case [b"_tcp" | b"_udp"] if notes:
                return Found([], group)
            case [b"_tcp" | b"_udp", service] if notes and service.startswith(b"_"):
                return Found(notes, group)
            case [label] if label == ALIAS or _ADDRESS_LABEL.fullmatch(label):
                notes = [note for note in self._paced(notes) if self._label(note) == label]
                return Found(notes, group, label == ALIAS) if notes else None
        return None

    def _paced(self, items: Iterable[T]) -> Iterator[T]:
        """The same items, with a pulse before each few."""
        rest = iter(items)

        def step() -> list[T]:
            self.tree.state.work.pulse()
            return list(islice(rest, _PULSE_EVERY))

        return chain.from_iterable(iter(step, []))

    def _target(self, note: bytes) -> Target | None:
        if note not in self._targets:
            if (found := _NOTE.fullmatch(note)) is None:
                return None  # as quick as remembering it
            if len(self._targets) >= 2 * CHILDREN_MAX:
                self._targets = dict(islice(self._targets.items(), CHILDREN_MAX // 2, None))
            self._targets[note] = _target_in(found)
            self.children_read += _PARSE_COST
        return self._targets[note]

    def _label(self, note: bytes) -> bytes:
        return target.label if (target := self._target(note)) else b""

    def _at_address(self, path: bytes, label: bytes, needs_all: bool) -> list[bytes]:
        """The notes with this address. A hint spares the many lookups of SRV targets a search."""
        hint = self._hints.get(path + b"/" + label)
        if not needs_all and hint and hint in self.tree.znodes and self._is_listed(path):
            notes = list(self._shown(path, [hint]).values())
            if notes and self._label(notes[0]) == label:
                return notes
        shown = self._notes(path)
        labels = list(map(self._label, self._paced(shown.values())))
        if len(self._hints) >= CHILDREN_MAX:
            self._hints.clear()
        if any(map(_is_member, shown)):  # a leader can be displaced and stay a child
            for each, child in self._paced(zip(labels, shown, strict=True)):
                if len(child) <= _HINT_BYTES_MAX:
                    self._hints[path + b"/" + each] = child
        return [note for each, note in zip(labels, shown.values(), strict=True) if each == label]

    def _in_nodes(self, labels: Sequence[bytes]) -> tuple[list[bytes], int]:
        ids = {b"node-%d" % node: node for node in self._nodes} | {b"leader": self._leader}
        if len(labels) > 1 and labels[1] in ids:
            note = self._nodes.get(ids[labels[1]])
            return [note] if note else [], 2
        return list(self._nodes.values()), 1

    def _in_tree(self, labels: Sequence[bytes]) -> tuple[bytes, int]:
        """The path of the deepest znode on the way, and how many labels lead to it."""
        if not self._shows_tree:
            raise Elsewhere("this node shows only the names of nodes (--dns-names)")
        path, depth = b"", 0
        while depth < len(labels) and (child := self._child(path, labels[depth])):
            path, depth = child, depth + 1
        group, whole = self.tree.state.group, b"/".join((path, *labels[depth:]))
        if group is not None and group.trust.doubt:
            raise Elsewhere("this group cannot be sure of what it owns")
        if not self._is_granted(whole, LOOK_UP):  # not even its group may show
            return b"", depth
        if group is not None and not group.owns(whole):
            raise Elsewhere(f"ask a node of group {group.shards.owner_of(whole)}")
        if group is not None and group.is_handed_over(whole):
            raise Elsewhere("the path is moving to another group")
        return path, depth

    def _child(self, path: bytes, label: bytes) -> bytes:
        """The path of the child with this label, or nothing. Lower case wins."""
        wanted = path + b"/" + label
        if b"/" in label:
            return b""
        if wanted in self.tree.znodes and self._is_granted(wanted, LOOK_UP):
            return wanted
        if label == label.upper():  # no letters
            return b""
        if len(self.tree.znodes[path or b"/"].children or ()) > SEARCH_MAX:
            return b""
        alike = [at for at in self._children(path or b"/", SEARCH_MAX) if len(at) == len(wanted)]
        alike = [at for at in alike if at.lower() == wanted.lower()]
        return max(self._granted(path or b"/", alike), default=b"")

    def _is_listed(self, path: bytes) -> bool:
        """Whether this node has all children, and their parent's ACL lets everybody list them."""
        group = self.tree.state.group
        is_whole = group is None or group.sees_all(path, is_recursive=False)
        return is_whole and is_public(self.tree.znodes[path])

    def _children(self, path: bytes, count_max: int) -> list[bytes]:
        """The oldest children, if they are listed."""
        if not self._is_listed(path):
            return []
        children = list(islice(self.tree.znodes[path].children or (), count_max))
        self.children_read += len(children) + sum(map(len, children)) // 256  # names may be long
        return children

    def _granted(self, path: bytes, children: list[bytes]) -> list[bytes]:
        if self._is_granted(path, READ):
            return children
        return [at for at in self._paced(children) if self._is_granted(at, LOOK_UP)]

    def _is_granted(self, path: bytes, permission: int) -> bool:
        """A query has no login, so only the grants to ``world:anyone`` count."""
        return self.tree.state.gate.public.permits(path, permission)

    def _notes(self, path: bytes) -> dict[bytes, bytes]:
        """By path, those of the members, oldest first, or else that of the leader."""
        children = self._children(path, SEARCH_MAX) if path else []
        if any(map(_is_member, children)):
            if len(children) == SEARCH_MAX:
                children = self._children(path, CHILDREN_MAX)
            return self._shown(path, list(filter(_is_member, self._paced(children))))
        children = self._granted(path, children)
        # Recipes' names are short, and matching long ones would be slow.
        names = {at[len(path) + 1 :][-200:].decode("latin-1"): at for at in children}
        self.children_read += 3 * len(names)  # for the patterns
        for first in queue(names, EXCLUSIVE, SHARED)[:1]:
            if first.label == EXCLUSIVE and first.count_max == 1:
                return self._shown(path, [names[first.name]])
        return {}

    def _shown(self, path: bytes, children: list[bytes]) -> dict[bytes, bytes]:
        """By path, the notes of these children that everybody may read."""
        shown: dict[bytes, bytes] = {}
        stored, sessions = self.tree.state.znodes.get, self.tree.sessions
        public: Acl | None = None  # members mostly share one
        for child in self._paced(self._granted(path, children)):
            znode = stored(child)
            # A dead leader's delay marker has no session, so nobody leads while it is first.
            if not isinstance(znode, Znode) or znode.ephemeral_owner not in sessions:
                continue
            if znode.acl is public or is_public(znode):
                public = znode.acl
                if znode.data and len(znode.data) <= NOTE_BYTES_MAX:
                    shown[child] = znode.data
        return shown


def _is_member(path: bytes) -> bool:
    return _MEMBER.search(path, len(path) - 29) is not None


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
