"""Mutants that mistake one node, directory or cluster for another."""

from __future__ import annotations

from collections.abc import Iterable

from quorate.cluster import join_admission
from quorate.cluster.addresses import AddressBook, Source
from quorate.cluster.founding_paxos import Founding
from quorate.cluster.node_ids import Claim
from quorate.cluster.peer_checks import PeerChecks, Refusal
from quorate.lab.mutants.mutant import Group, Patches
from quorate.protocol.peer import Hello
from quorate.storage.identity import Identity

GROUP = Group("identity", faults=("identity",))


@GROUP.mutant("etcd #12227")
def founds_with_a_majority(patches: Patches) -> None:
    """A cluster begins only when all founders of its list have answered that they are new."""
    patches.put(Founding, "quorum", property(lambda self: len(self.others) // 2 + 1))


@GROUP.mutant("dissertation §3.8")
def links_to_old_copies(patches: Patches) -> None:
    """A peer that presents an older incarnation than one already seen is refused."""
    patches.put(PeerChecks, "_refusal_of_start", lambda _self, _hello, _linked: None)


@GROUP.mutant("a network that does not say that a machine is gone")
def stops_whoever_comes_back_early(patches: Patches) -> None:
    """A node whose previous link still seems to be up is told to wait, not to stop."""

    def refusal_of_start(self: PeerChecks, hello: Hello, linked: Hello | None) -> Refusal | None:
        refusal: Refusal | None = original(self, hello, linked)
        return refusal and refusal._replace(is_final=True)

    original = patches.put(PeerChecks, "_refusal_of_start", refusal_of_start)


@GROUP.mutant("dissertation §3.8")
def gives_a_used_id_away(patches: Patches) -> None:
    """A member that lost its directory does not come back under its id."""
    patches.put(join_admission, "check_claim", lambda *_, **__: Claim.GRANTED)
    patches.put(Identity, "with_peer", lambda self, _node, _directory: self)


@GROUP.mutant("etcd #7570")
def believes_no_hello(patches: Patches) -> None:
    """A node is also dialled at the address in its hello, whatever settings and log say."""

    def know(self: AddressBook, source: Source, addresses: Iterable[str]) -> None:
        if source in (Source.SETTINGS, Source.LOG):
            original(self, source, addresses)

    original = patches.put(AddressBook, "know", know)
