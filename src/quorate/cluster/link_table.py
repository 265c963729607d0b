"""The table of outgoing links: which nodes a process dials, and with which addresses.

A process dials every other member. It dials a non-member while that node is connected to it (a
*guest*), or while the settings name that node and no majority of the members is reachable. The
real network and the simulated one supply the links.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from typing import Generic, Protocol, TypeVar

from quorate.cluster.addresses import AddressBook, Source

NON_MEMBERS_MAX = 16


class Link(Protocol):
    """An outgoing link that redials until it is closed."""

    book: AddressBook

    @property
    def is_established(self) -> bool: ...

    def start(self) -> None:
        """Dial now, unless already dialling or connected."""

    def close(self) -> None: ...


L = TypeVar("L", bound=Link)


class LinkTable(Generic[L]):
    """Opens and closes the links of one process. No argument includes that process's own node.

    Args:
        make_link: creates the link to a node, without dialling.
        listed: addresses from the settings, by node id.
        incoming: a live view of the nodes that are connected to this one.
    """

    def __init__(
        self, make_link: Callable[[int], L], listed: Mapping[int, str], incoming: Container[int]
    ) -> None:
        self.links: dict[int, L] = {}
        self.members: frozenset[int] = frozenset()
        self._make_link = make_link
        self._listed = listed
        self._incoming = incoming

    @property
    def is_full(self) -> bool:
        """Whether another guest must be refused."""
        return len(self.links) - len(self.members) >= NON_MEMBERS_MAX

    def open(self, node: int) -> L:
        """The link to a node, created if necessary."""
        if node not in self.links:
            self.links[node] = self._make_link(node)
        return self.links[node]

    def established(self) -> list[L]:
        """The links that are up, including those to non-members."""
        return [link for link in self.links.values() if link.is_established]

    def members_missing(self) -> list[int]:
        """Members without an established link."""
        return [node for node in sorted(self.members) if not self.links[node].is_established]

    def set_members(self, addresses: Mapping[int, str], *, dial: bool = True) -> None:
        """Link to these nodes from now on; the others' links close, or become guests'."""
        self.members = frozenset(addresses)
        self._close_except(addresses)
        for node, address in sorted(addresses.items()):
            link = self.open(node)
            is_news = address not in link.book.addresses
            link.book.know(Source.LOG, [address])
            if node in self._listed:
                link.book.know(Source.SETTINGS, [self._listed[node]])
            if is_news and dial:
                link.start()

    def dial_non_members(self, *, is_member: bool) -> None:
        """Dial the nodes that only the settings name, for as long as no majority is reachable.

        They may have replaced the members while this node was away; if it has also moved, they
        cannot find it. A node that has lost its log knows no members, and dials all of them.
        """
        size = len(self.members) + is_member
        has_majority = 2 * len(self.members_missing()) < size
        wanted = [] if has_majority else sorted(self._listed)
        self._close_except(self.members.union(wanted))
        for node in wanted:
            if node not in self.links:
                link = self.open(node)
                link.book.know(Source.SETTINGS, [self._listed[node]])
                link.start()

    def learn_addresses(self, addresses: Mapping[int, str]) -> None:
        """Try the addresses at which a peer reaches the missing members."""
        for node in self.members_missing():
            link = self.links[node]
            if node in addresses and addresses[node] not in link.book.addresses:
                link.book.know(Source.OTHERS, [addresses[node]])
                link.start()

    def drop_guest(self, node: int) -> bool:
        """Close the link to a node that has disconnected, unless it is a member; say whether."""
        is_guest = node in self.links and node not in self.members
        if is_guest:
            self.links.pop(node).close()
        return is_guest

    def _close_except(self, wanted: Container[int]) -> None:
        for node in sorted(self.links):
            if node not in wanted and node not in self._incoming:
                self.links.pop(node).close()
