"""The next step if the pods are machines, from what they and their groups' leaders report. Pure.

The machines' coordinator changes the members, so only pods are replaced and scaled here.

Invariants:
    * a running pod is stopped for a rollout only if all other pods are ready, and all replicas
      elsewhere are in step, in every group
    * a pod is scaled away only if it holds no replica, and is not about to get one
"""

from collections.abc import Collection, Mapping

from quorate.cli.cluster.view import Page, describe
from quorate.cli.kubernetes.plan import (
    Nodes,
    Step,
    at_rest,
    first_step,
    roll,
    scale,
    waiting,
    weakness_of,
)

Leaders = Mapping[int, Page | str]
"""The page ``/cluster`` of each group that has a replica in a ready pod, or why there is none."""


def next_step(nodes: Nodes, status: Page | str, leaders: Leaders) -> Step:
    """Decide. Machines first grow: a group may need a new one to become whole.

    Args:
        nodes: as Kubernetes reports them.
        status: a machine's current page ``/status``, or why there is none.
        leaders: needed only while a pod is outdated.
    """
    if step := first_step(nodes):
        return step
    if nodes.replicas < nodes.wanted:
        return scale(nodes, nodes.wanted)
    if isinstance(status, str):
        return waiting(status)

    def obstacle(ignored: Collection[int]) -> str:
        return _absence(nodes, status, ignored) or _weakness(nodes, status, leaders, ignored)

    shrinking = _shrink(nodes, status)
    if shrinking and shrinking.action != "none":
        return shrinking
    last = [n for n in range(nodes.replicas) if nodes.pod_name(n) == status["coordinator"]]
    return roll(nodes, last, obstacle) or shrinking or at_rest(nodes, obstacle(()))


def _shrink(nodes: Nodes, status: Page) -> Step | None:
    surplus = [nodes.pod_name(ordinal) for ordinal in range(nodes.wanted, nodes.replicas)]
    for machine in status["machines"]:
        name, state = machine["name"], machine["state"]
        if name in surplus and state == "draining":
            return waiting(f"{name} is draining")
        if name in surplus and (machine["groups"] or state not in ("drained", "gone")):
            return waiting(f"to leave {nodes.wanted} pods, run `quorate groups drain {name}`")
    return scale(nodes, nodes.wanted, nodes.settle_seconds) if surplus else None


def _absence(nodes: Nodes, status: Page, ignored: Collection[int]) -> str:
    """Which pod or planned replica is missing, apart from these ordinals; empty if none is."""
    ready = {pod.ordinal for pod in nodes.pods if pod.is_ready}
    for ordinal in range(nodes.replicas):
        if ordinal not in ignored and ordinal not in ready:
            return f"{nodes.pod_name(ordinal)} is not ready"
    names = [nodes.pod_name(ordinal) for ordinal in ignored]
    for group in status["groups"]:
        if not group["has_majority"]:
            return f"group {group['group']} has no leader"
        for each in group["replicas"]:
            if each["machine"] not in names and each["state"] not in ("leads", "up", "leaving"):
                where = f"group {group['group']} on {each['machine']}"
                return f"the replica of {where} is {each['state']}"
    return ""


def _weakness(nodes: Nodes, status: Page, leaders: Leaders, ignored: Collection[int]) -> str:
    """What only a leader sees, such as a broken link between the two replicas that would stay."""
    # Smaller groups never tolerate a failure, so waiting would not help them.
    tolerant = [group["group"] for group in status["groups"] if group["wanted"] >= 3]
    for number, leader in leaders.items():
        if isinstance(leader, str):
            return f"group {number}: {leader}"
        if reason := weakness_of(nodes, leader, ignored):
            return f"group {number}: {reason}"
        view = describe(leader)
        if number in tolerant and not ignored and view.failures_tolerated == 0:
            return f"group {number}: {view.verdict}"
    return ""
