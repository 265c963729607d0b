"""What machines read from the status of a group's leader."""

from typing import Any, NamedTuple

from quorate.machines.records import Lead


class Sight(NamedTuple):
    """A group as its established leader sees it; the size is that which ``data_max`` limits."""

    leader: int
    lead: Lead
    size_bytes: int


def sight_in(status: dict[str, Any]) -> Sight | None:
    """Read a node's status; None unless it is an established leader."""
    if status.get("failures_tolerated") is None:
        return None
    leader = status["node_id"]
    peers = {each["node_id"]: each["state"] for each in status["members"] if each["active"]}
    is_changing = status["outgoing"] or status["next_voters"]
    unhealthy = {each["node_id"]: each["kind"] for each in status["unhealthy"]}
    in_step = [leader, *(node for node in peers if peers[node] == "replicate")]
    lead = Lead(
        status["epoch"],
        status["voters"],
        status["learners"],
        status["configuration_committed"] and not is_changing,
        sorted([leader, *peers]),
        sorted(node for node in in_step if node not in unhealthy),
        unhealthy,
        {
            each["node_id"]: [each["match_index"], each["snapshot_offset"]]
            for each in status["members"]
            if each["node_id"] in status["learners"]
        },
        _why_not_serving(status.get("group", {})),
    )
    return Sight(leader, lead, status["data_used_bytes"])


def _why_not_serving(group: dict[str, Any]) -> str:
    """A group that waits to be added owns nothing, so no client misses it."""
    if reason := group.get("why_not_serving"):
        return str(reason)
    if group.get("awaits_others") and group["number"] in group["groups"]:
        return "it waits until all groups are restored; one that is restored alone needs --alone"
    return ""
