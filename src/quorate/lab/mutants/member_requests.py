"""Mutants of the requests that add and remove members."""

from __future__ import annotations

from quorate.cluster import join_admission, membership_requests
from quorate.cluster.members import Members
from quorate.cluster.membership_requests import MembershipRequests
from quorate.cluster.seats import check_seat
from quorate.lab.mutants.mutant import Group, Patches

GROUP = Group("membership requests", faults=("identity",))


@GROUP.mutant("docs/membership.md")
def takes_a_lost_answer_for_a_refusal(patches: Patches) -> None:
    """A forwarded request without an answer has an unknown outcome."""
    patches.put(membership_requests, "OutcomeUnknown", ())


@GROUP.mutant("docs/membership.md")
def obeys_another_cluster(patches: Patches) -> None:
    """A forwarded request is carried out only in the cluster that it comes from."""
    patches.put(MembershipRequests, "_why_misdirected", lambda _self, _request: "")


@GROUP.mutant("docs/membership.md")
def lets_operators_add_used_ids(patches: Patches) -> None:
    """An operator or a client cannot add a node id that was used before."""
    patches.put(MembershipRequests, "_why_not_these_ids", lambda _self, _change: "")


@GROUP.mutant("docs/membership.md")
def replaces_a_running_member(patches: Patches) -> None:
    """A node that joins at the address of a member replaces it only if that member is silent."""
    patches.put(
        join_admission, "check_seat", lambda *a, **_: check_seat(*a, answering=(), linked=())
    )


@GROUP.mutant("dissertation §4.2.2")
def leaves_before_its_removal_is_committed(patches: Patches) -> None:
    """A node retires its directory only when its removal cannot be rolled back."""

    def is_removed(self: Members) -> bool:
        return self._node.engine().membership.standing == "removed"

    patches.put(Members, "_is_removed", is_removed)
