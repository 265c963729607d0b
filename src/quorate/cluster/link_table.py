"""The links of one process: which nodes it dials, at which addresses, and which it lets in.

A process dials every other member. It dials a non-member while that node is connected to it (a
*guest*), or while the settings name that node and it lacks a leader or a majority of the members.
The real network and the simulated one supply the connections.
"""

from collections.abc import Callable, Container, Mapping
from contextlib import suppress
from typing import Protocol

from quorate.cluster.addresses import Address, AddressBook, Source, parse_address
from quorate.cluster.peer_checks import DialOutcome, PeerChecks, Refusal
from quorate.errors import SettingsError
from quorate.protocol.peer import Hello

NON_MEMBERS_MAX = 16
UNACKNOWLEDGED_MS_MAX = 10_000
"""The kernel closes a link after this long without an acknowledgement."""


class Link(Protocol):
    """An outgoing link that redials until it is closed."""

    node_id: int
    book: AddressBook
    address: Address  # dialled last
    hello: Hello | None  # of the peer, from the last successful handshake
    is_established: bool
    established_seconds: float  # when, on the clock of ``steps.now``

    def start(self) -> None:
        """Dial now, unless already dialling or connected."""

    def close(self) -> None: ...


class Incoming(Protocol):
    """A connection that a peer dialled."""

    @property
    def hello(self) -> Hello | None: ...

    @property
    def is_known_by_host(self) -> bool:
        """Whether the peer's certificate names only hosts, so that its addresses identify it."""


class LinkTable[L: Link]:
    """Opens and closes the links of one process.

    Args:
        make_link: creates the link to a node, without dialling.
        checks: validates hellos.
        listed: addresses from the settings, by node id.
        incoming: a live view of the accepted connections, by node id.
    """

    def __init__(
        self,
        make_link: Callable[[int], L],
        checks: PeerChecks,
        listed: Mapping[int, Address],
        incoming: Mapping[int, Incoming],
    ) -> None:
        self.links: dict[int, L] = {}
        self.members: frozenset[int] = frozenset()
        self.is_closed = False
        self._is_started = False
        self._make_link = make_link
        self._checks = checks
        self._node_id = checks.own.node_id
        self._listed = {node: str(at) for node, at in listed.items() if node != self._node_id}
        self._incoming = incoming

    def start(self) -> None:
        """Dial every node whose link is down."""
        self._is_started = True
        for link in list(self.links.values()):
            link.start()

    def close(self) -> None:
        """Close all links, and open no more."""
        self.is_closed = True
        for link in self.links.values():
            link.close()

    def established(self) -> list[L]:
        """The links that are up, including those to non-members."""
        return [link for link in self.links.values() if link.is_established]

    def members_linked(self) -> list[L]:
        """The established links to members."""
        return [link for link in self.established() if link.node_id in self.members]

    def members_missing(self) -> list[int]:
        """Members without an established link."""
        return [node for node in sorted(self.members) if not self.links[node].is_established]

    def address_of(self, node: int) -> Address | None:
        """The address of the established link to a node, if any."""
        link = self.links.get(node)
        return link.address if link is not None and link.is_established else None

    # ---- whom to dial --------------------------------------------------------------------------

    def set_members(self, addresses: Mapping[int, Address]) -> None:
        """Link to these other nodes from now on; the remaining links close, or become guests'."""
        if self.is_closed:
            return
        self.members = frozenset(addresses)
        self._close_except(addresses)
        for node, address in sorted(addresses.items()):
            link = self._open(node)
            is_news = str(address) not in link.book.addresses
            link.book.know(Source.LOG, [str(address)])
            if node in self._listed:
                link.book.know(Source.SETTINGS, [self._listed[node]])
            if is_news and self._is_started:
                link.start()

    def dial_non_members(self, *, is_member: bool, has_leader: bool) -> None:
        """Dial the nodes that only the settings name, while a majority or a leader is missing.

        They may have replaced the members while this node was away; if it has also moved, they
        cannot find it. A node that has lost its log knows no members, and dials all of them. One
        that has lost a part of it may reach a majority of outdated members, which elects nobody.
        """
        if self.is_closed:
            return
        size = len(self.members) + is_member
        has_majority = 2 * len(self.members_missing()) < size
        wanted = [] if has_majority and has_leader else sorted(self._listed)
        self._close_except(self.members.union(wanted))
        for node in wanted:
            if node not in self.links:
                link = self._open(node)
                link.book.know(Source.SETTINGS, [self._listed[node]])
                link.start()

    def learn_addresses(self, addresses: Mapping[int, str], sender: int) -> None:
        """Try the addresses at which a peer reaches the missing members, if it can be believed."""
        connection = self._incoming.get(sender)
        if connection is None or connection.is_known_by_host:
            return
        for node in self.members_missing():
            link = self.links[node]
            with suppress(SettingsError):
                address = str(parse_address(addresses.get(node, "")))
                if address not in link.book.addresses:
                    link.book.know(Source.OTHERS, [address])
                    link.start()

    def dial_back(self, hello: Hello, *, is_known_by_host: bool) -> None:
        """Learn the addresses of a peer whose hello is valid, and dial it."""
        link = self._open(hello.node_id)
        if hello.node_id not in self.members or not is_known_by_host:
            link.book.know(Source.HELLO, map(str, announced(hello)))
        link.start()

    def drop_guest(self, node: int) -> bool:
        """Close the link to a node that has disconnected; return False if it is a member."""
        is_guest = node in self.links and node not in self.members
        if is_guest:
            self.links.pop(node).close()
        return is_guest

    def _open(self, node: int) -> L:
        if node not in self.links:
            self.links[node] = self._make_link(node)
        return self.links[node]

    def _close_except(self, wanted: Container[int]) -> None:
        for node in sorted(self.links):
            if node not in wanted and node not in self._incoming:
                self.links.pop(node).close()

    # ---- handshake -----------------------------------------------------------------------------

    def check_hello(self, hello: Hello) -> Refusal | None:
        """Validate the hello of a node that dialled this one; ``check_meant`` comes next."""
        node = hello.node_id
        if node not in self.links and node != self._node_id:
            if not announced(hello):
                return Refusal(f"node {node} is not a member and sent no address", False)
            if len(self.links) - len(self.members) >= NON_MEMBERS_MAX:
                reason = f"node {node} is not a member; too many non-members are linked"
                return Refusal(reason, False)
        return self._checks.check(hello, self._hello_of(node))

    def check_meant(self, hello: Hello) -> Refusal | None:
        """Refuse a valid peer that expected another node at this address."""
        if hello.meant in (0, self._node_id):
            return None
        return Refusal(f"this is node {self._node_id}, not {hello.meant}", is_final=False)

    def check_answer(
        self, node: int, hello: Hello, refusal: Refusal | None
    ) -> tuple[DialOutcome, str]:
        """Classify the reply to the hello that was sent to ``node``."""
        return self._checks.check_answer(node, hello, refusal, self._hello_of(hello.node_id))

    def _hello_of(self, node: int) -> Hello | None:
        connection = self._incoming.get(node)
        return connection.hello if connection is not None else None


def announced(hello: Hello) -> list[Address]:
    """The dialable addresses in a hello."""
    found = []
    for text in (hello.address, *hello.more_addresses):
        with suppress(SettingsError):
            found.append(parse_address(text))
    return [address for address in found if not address.is_wildcard]
