"""Mutants that mistake one node, directory or cluster for another."""

from collections.abc import Iterable
from typing import Any

from quorate.cluster import join_admission
from quorate.cluster.addresses import AddressBook, Source
from quorate.cluster.founding_paxos import Founding
from quorate.cluster.node_ids import Claim
from quorate.cluster.peer_checks import PeerChecks, Refusal
from quorate.lab.mutants.mutant import Group, replacing
from quorate.protocol.peer import Hello
from quorate.storage.identity import Identity

GROUP = Group("identity", faults=("identity",))


@GROUP.mutant(Founding, "quorum", "etcd #12227")
def founds_with_a_majority(self: Founding) -> int:
    """A cluster begins only when all founders of its list have answered that they are new."""
    return len(self.others) // 2 + 1


@GROUP.mutant(PeerChecks, "_refusal_of_start", "dissertation §3.8")
def links_to_old_copies(_self: PeerChecks, _hello: Hello, _linked: Hello | None) -> Refusal | None:
    """A peer that presents an older incarnation than one already seen is refused."""
    return None


@GROUP.mutant(PeerChecks, "_refusal_of_start", "a network that does not say that a machine is gone")
def stops_whoever_comes_back_early(
    original: Any, self: PeerChecks, hello: Hello, linked: Hello | None
) -> Refusal | None:
    """A node whose previous link still seems to be up is told to wait, not to stop."""
    refusal: Refusal | None = original(self, hello, linked)
    return refusal and refusal._replace(is_final=True)


@GROUP.mutant(
    join_admission,
    "check_claim",
    "dissertation §3.8",
    also=[replacing(Identity, "with_peer", lambda self, _node, _directory: self)],
)
def gives_a_used_id_away(*_: Any, **__: Any) -> Claim:
    """A member that lost its directory does not come back under its id."""
    return Claim.GRANTED


@GROUP.mutant(AddressBook, "know", "etcd #7570")
def believes_no_hello(
    original: Any, self: AddressBook, source: Source, addresses: Iterable[str]
) -> None:
    """A node is also dialled at the address in its hello, whatever settings and log say."""
    if source in (Source.SETTINGS, Source.LOG):
        original(self, source, addresses)
