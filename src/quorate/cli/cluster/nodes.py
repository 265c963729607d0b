"""What the ``/status`` pages of the nodes in ``--admin`` add to the leader's view. Pure.

They add differing settings, other clusters and full disks.
"""

from collections.abc import Mapping
from dataclasses import replace

from quorate.cli.cluster.view import CONDITIONS, ClusterView, Page, describe
from quorate.cli.common import messages
from quorate.node.admin.explanations import distinct, name_nodes, warnings

FORMING_SECONDS = 2.0


def complete(view: ClusterView, pages: Mapping[str, Page]) -> ClusterView:
    """Merge the nodes' ``/status`` pages, keyed by admin address, into the leader's view."""
    ours = {
        int(page["node_id"]): page
        for page in pages.values()
        if page.get("cluster_id") == view.cluster_id
    }
    voters = {member.node_id for member in view.members if "learner" not in member.role}
    full = sorted(node for node, page in ours.items() if page.get("disk_full") and node in voters)
    notes = messages.several_clusters(
        {address: str(page.get("cluster_id", "")) for address, page in pages.items()}
    )
    differing = differences({node: page.get("settings", {}) for node, page in ours.items()})
    notes += [describe_difference(key, values) for key, values in differing.items()]
    return replace(
        view,
        members=[
            replace(member, state=CONDITIONS["disk_full"]) if member.node_id in full else member
            for member in view.members
        ],
        notes=distinct([*notes, *view.notes]),
        settings_differ=differing,
    )


def second_hand(pages: Mapping[str, Page], reason: str) -> ClusterView | None:
    """The verdict that a follower has from its leader, without members; None if none has one.

    A node cannot forward a request once a certificate has expired, although its links live on.
    """
    for page in pages.values():
        if page.get("tolerates") is not None and page["leader"] not in page["missing"]:
            view = replace(describe(page), members=[])
            unasked = f"node {page['node_id']} repeats this; the leader gave no details: {reason}"
            return replace(view, notes=[*view.reasons, *warnings(page), unasked])
    return None


def is_forming(view: ClusterView, pages: Mapping[str, Page]) -> bool:
    """Whether the cluster may tolerate less than it could only because it has just been started.

    The first majority elects a leader at once, while the other nodes still start and dial.
    """
    is_weak = view.failures_tolerated < view.tolerated_when_whole
    return is_weak and bool(pages) and all(map(_has_just_started, pages.values()))


def _has_just_started(page: Page) -> bool:
    """Whether a node has known a leader for only a moment, if at all."""
    if "leaders" not in page:  # it waits to start
        return False
    known_ms = [page["date_ms"] - each["since_ms"] for each in page["leaders"] if each["leader"]]
    return max(known_ms, default=0) < 1000 * FORMING_SECONDS


def differences(settings: Mapping[int, Mapping[str, str]]) -> dict[str, dict[str, list[int]]]:
    """Settings with more than one value: nodes by value, by setting.

    A node whose release does not report a setting is ignored for that setting.
    """
    found: dict[str, dict[str, list[int]]] = {}
    for node in sorted(settings):
        for key, value in settings[node].items():
            found.setdefault(key, {}).setdefault(str(value), []).append(node)
    return {key: values for key, values in found.items() if len(values) > 1}


def describe_difference(key: str, values: Mapping[str, list[int]]) -> str:
    """``heartbeat differs: 100ms on nodes 1, 2; 50ms on node 3``."""
    parts = [f"{value} on {name_nodes(nodes)}" for value, nodes in values.items()]
    return f"{key} differs: {'; '.join(parts)}"
