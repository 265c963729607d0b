"""Why a node of a group serves only supervisors, in words for its status."""

from typing import Final

from quorate.protocol.reconciling import Doubt, has_missed
from quorate.service.controls import OtherGroup
from quorate.tree.groups.group import Group
from quorate.tree.groups.reconciling import report
from quorate.tree.state import State

_SEE: Final = " (docs/operations/groups.md#a-lost-group)"
_REASONS: Final[dict[int, str]] = {
    Doubt.NEW: (
        "is new, and makes sure that it replaces no group with data. That needs an answer from "
        "all groups in --groups, with the same secret and the same number of groups"
    ),
    Doubt.RECOVERED: (
        "was recovered or restored alone, and reconciles its shard map. That needs all other "
        "groups, and `quorate groups address` if any group has new addresses, also this one. Its "
        f"leader's log says what it waits for{_SEE}"
    ),
    Doubt.BEHIND: (
        "is empty or on an old volume: the other groups have a shard map that it does not know. "
        "If other nodes have replaced these, stop these. Otherwise mount its volumes, restore it, "
        f"or write it off{_SEE}"
    ),
    Doubt.FOREIGN: (
        "belongs to another set of groups, or to the one from before a restore. Check its volumes "
        f"and --groups{_SEE}"
    ),
    Doubt.WRITTEN_OFF: "was written off, and other groups have its paths. Stop its nodes",
    Doubt.LOST: (
        "is empty, and was started with --empty-data lost. It serves after `quorate groups remove "
        f"1 --lost --force`, with --servers of another group{_SEE}"
    ),
}


def describe_doubt(group: Group) -> str:
    """The group's replicated doubt; empty if it has none."""
    return f"group {group.number} {_REASONS[group.trust.doubt]}" if group.trust.doubt else ""


def describe_suspicion(state: State, heard: list[OtherGroup]) -> str:
    """What speaks against this node's tree in what other groups told it; empty if nothing."""
    group = state.group
    if not heard or group is None or group.number not in group.shards.groups:
        return ""
    siblings = [each for each in heard if each.namespace == group.namespace]
    if not siblings:
        return "the other groups that answered at this node's start belong to another set"
    own = report(state, group, is_whole=False)
    if has_missed(own, max([(each.last_group, each.map_version) for each in siblings])):
        return "another group has a newer shard map than this node"
    if any(each.ballot > own.reach[1] for each in siblings):
        return (
            f"the other groups reconcile without group {group.number}, and may write it off{_SEE}"
        )
    return describe_old_policy(state, heard)


def describe_old_policy(state: State, heard: list[OtherGroup]) -> str:
    """The same for its access policy, which may grant what has been revoked since."""
    group, version = state.group, state.gate.policy.version
    for each in heard:
        if group and each.namespace == group.namespace and each.policy_version > version:
            return "another group has a newer access policy than this node"
    return ""
