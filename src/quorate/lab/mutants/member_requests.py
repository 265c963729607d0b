"""Mutants of the requests that add and remove members."""

from typing import Any

from quorate.cluster import join_admission, membership_requests
from quorate.cluster.members import Members
from quorate.cluster.membership_requests import MembershipRequests
from quorate.cluster.seats import check_seat
from quorate.lab.mutants.mutant import Group

GROUP = Group("membership requests", faults=("identity",))


@GROUP.mutant(membership_requests, "OutcomeUnknown", "docs/reference/membership.md")
def takes_a_lost_answer_for_a_refusal() -> tuple[()]:
    """A forwarded request without an answer has an unknown outcome."""
    return ()  # `except ()` catches nothing


@GROUP.mutant(MembershipRequests, "_why_misdirected", "docs/reference/membership.md")
def obeys_another_cluster(_self: MembershipRequests, _request: Any) -> str:
    """A forwarded request is carried out only in the cluster that it comes from."""
    return ""


@GROUP.mutant(MembershipRequests, "_why_not_these_ids", "docs/reference/membership.md")
def lets_operators_add_used_ids(_self: MembershipRequests, _change: Any) -> str:
    """An operator or a client cannot add a node id that was used before."""
    return ""


@GROUP.mutant(join_admission, "check_seat", "docs/reference/membership.md")
def replaces_a_running_member(*a: Any, **_: Any) -> Any:
    """A node that joins at the address of a member replaces it only if that member is silent."""
    return check_seat(*a, answering=(), linked=())


@GROUP.mutant(Members, "_is_removed", "dissertation §4.2.2")
def leaves_before_its_removal_is_committed(self: Members) -> bool:
    """A node retires its directory only when its removal cannot be rolled back."""
    return self._node.engine().membership.standing == "removed"
