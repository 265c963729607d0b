"""The next step of a rollout or a change of size, from the pods and the leader's status. Pure.

The StatefulSet controller cannot do this. With ``Parallel`` it stops a pod while another is down;
with ``OrderedReady`` it never restarts a lost majority; and it knows nothing of members.

Invariants:
    * a running pod is stopped for a rollout only if all other pods are ready and in step
    * members are removed before their pods, and only if all that stay are ready and in step
    * members that are wanted get their pods back before anything waits for them
    * members that are not pods of this StatefulSet are never removed
"""

import re
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Literal

from quorate.cli.cluster.view import Member, Page, describe

REPLICAS_ANNOTATION = "quorate/replicas"
SIZES = range(3, 10)
"""The chart names three founders, and nine pods in certificates and permissions."""
_REJOIN_SECONDS = 60  # a new pod has asked to join long before


@dataclass(frozen=True, slots=True)
class Pod:
    """One pod.

    Attributes:
        is_current: it was made from the latest template.
        is_running: its node's process exists.
        is_ready: it serves clients, and is not being deleted.
    """

    ordinal: int
    uid: str
    is_current: bool = True
    is_running: bool = True
    is_ready: bool = True
    is_terminating: bool = False


@dataclass(frozen=True, slots=True)
class Nodes:
    """A StatefulSet and its pods.

    Attributes:
        service: the name of its headless service.
        replicas: how many pods Kubernetes keeps.
        wanted: how many the operator asks for.
        settle_seconds: how long the cluster must be whole before it is disturbed.
    """

    name: str
    service: str
    replicas: int
    wanted: int
    settle_seconds: int
    pods: Sequence[Pod]

    def pod_name(self, ordinal: int) -> str:
        """The name of a pod, and of its machine."""
        return f"{self.name}-{ordinal}"

    def host(self, ordinal: int) -> str:
        """The name by which members know a pod."""
        return f"{self.name}-{ordinal}.{self.service}"

    def ordinal(self, member: Member) -> int | None:
        """Which pod a member is; None if it runs elsewhere."""
        pattern = rf"{re.escape(self.name)}-(\d+)\.{re.escape(self.service)}[.:]"
        found = re.match(pattern, member.address)
        return int(found[1]) if found else None


@dataclass(frozen=True, slots=True)
class Step:
    """What to do.

    Attributes:
        action: ``evict`` is subject to the disruption budget, ``delete`` is not.
        message: for the log.
        pod: the one to evict or delete.
        members: the ids to remove.
        hold_seconds: take the step only when it has been the next one for this long.
        replicas: the number of pods to scale to.
    """

    action: Literal["none", "evict", "delete", "remove", "scale"]
    message: str
    pod: Pod | None = None
    members: tuple[int, ...] = ()
    hold_seconds: int = 0
    replicas: int = 0


def waiting(reason: str) -> Step:
    """No step, for this reason."""
    return Step("none", f"waiting: {reason}")


def next_step(nodes: Nodes, leader: Page | str) -> Step:
    """Decide. A cluster first shrinks, then rolls, then grows: only current members admit pods.

    Args:
        nodes: as Kubernetes reports them.
        leader: the page ``/cluster``, or why there is none.
    """
    if step := first_step(nodes):
        return step
    is_current = all(pod.is_current for pod in nodes.pods)
    if isinstance(leader, str):
        if nodes.replicas >= nodes.wanted:
            return waiting(leader)
        # The missing pods may be the members that a quorum lacks. An election is no such sign.
        return scale(nodes, nodes.wanted, 0 if is_current else nodes.settle_seconds)
    steps = [step for rule in (_revive, _shrink, _roll, _rejoin) if (step := rule(nodes, leader))]
    if nodes.replicas < nodes.wanted and is_current:
        steps.append(scale(nodes, nodes.wanted))
    if steps:
        return next((step for step in steps if step.action != "none"), steps[0])
    return at_rest(nodes, _obstacle(nodes, leader))


def first_step(nodes: Nodes) -> Step | None:
    """What follows from the StatefulSet and its pods alone."""
    if nodes.replicas == 0:
        return waiting("the StatefulSet is scaled to 0")
    if nodes.wanted not in SIZES:
        return waiting(f"{nodes.wanted} pods are asked for; choose {SIZES[0]} to {SIZES[-1]}")
    for pod in nodes.pods:
        if not (pod.is_current or pod.is_running or pod.is_terminating):
            return Step("delete", f"replacing {nodes.name}-{pod.ordinal}, which does not run", pod)
    return None


def at_rest(nodes: Nodes, obstacle: str) -> Step:
    """What is said when there is nothing to do."""
    if obstacle:
        return waiting(obstacle)
    return Step("none", f"{nodes.replicas} pods are current and in step")


def scale(nodes: Nodes, replicas: int, hold_seconds: int = 0) -> Step:
    """Change the number of pods."""
    message = f"scaling from {nodes.replicas} to {replicas} pods"
    return Step("scale", message, hold_seconds=hold_seconds, replicas=replicas)


def _revive(nodes: Nodes, leader: Page) -> Step | None:
    """Bring back the pods of members that a direct change of ``spec.replicas`` has stopped."""
    members = {nodes.ordinal(member) for member in describe(leader).members}
    stopped = [ordinal for ordinal in range(nodes.replicas, nodes.wanted) if ordinal in members]
    return scale(nodes, stopped[-1] + 1) if stopped else None


def _shrink(nodes: Nodes, leader: Page) -> Step | None:
    surplus = range(nodes.wanted, SIZES.stop)
    leaving = tuple(m.node_id for m in describe(leader).members if nodes.ordinal(m) in surplus)
    if not leaving:
        return scale(nodes, nodes.wanted) if nodes.replicas > nodes.wanted else None
    if obstacle := _obstacle(nodes, leader, surplus):
        return waiting(obstacle)
    message = f"removing nodes {', '.join(map(str, leaving))}, to leave {nodes.wanted} pods"
    return Step("remove", message, members=leaving, hold_seconds=nodes.settle_seconds)


def _roll(nodes: Nodes, leader: Page) -> Step | None:
    leads = [nodes.ordinal(m) for m in describe(leader).members if m.node_id == leader["leader"]]
    return roll(nodes, leads, lambda ignored: _obstacle(nodes, leader, ignored))


def roll(
    nodes: Nodes, leads: Collection[int | None], obstacle: Callable[[Collection[int]], str]
) -> Step | None:
    """Replace the next outdated pod, if there is one.

    Args:
        nodes: as Kubernetes reports them.
        leads: the ordinal of the leader or coordinator. It goes last, so that its role moves once.
        obstacle: why the cluster is not whole, apart from the pods with the given ordinals.
    """
    outdated = [pod for pod in nodes.pods if not pod.is_current and not pod.is_terminating]
    if not outdated:
        return None
    # First the pod that is down anyway, which the new template may cure.
    pod = min(outdated, key=lambda pod: (pod.is_ready, pod.ordinal in leads, -pod.ordinal))
    if reason := obstacle(() if pod.is_ready else (pod.ordinal,)):
        return waiting(reason)
    message = f"replacing {nodes.name}-{pod.ordinal}, which is outdated"
    return Step("evict", message, pod, hold_seconds=nodes.settle_seconds)


def _rejoin(nodes: Nodes, leader: Page) -> Step | None:
    """A removed node joins again only in a new pod, as when a scale-down is taken back halfway."""
    view = describe(leader)
    members = {nodes.ordinal(member) for member in view.members}
    for pod in nodes.pods:
        is_idle = pod.is_running and not pod.is_ready and not pod.is_terminating
        if is_idle and pod.ordinal < nodes.wanted and pod.ordinal not in members:
            message = f"replacing {nodes.name}-{pod.ordinal}, which is not a member"
            return None if view.change else Step("delete", message, pod, (), _REJOIN_SECONDS)
    return None


def _obstacle(nodes: Nodes, leader: Page, ignored: Collection[int] = ()) -> str:
    """Why the cluster is not whole, apart from the pods with these ordinals; empty if it is."""
    view = describe(leader)
    ready = {pod.ordinal for pod in nodes.pods if pod.is_ready}
    members = {nodes.ordinal(member) for member in view.members}
    for ordinal in range(nodes.replicas):
        if ordinal not in ignored and ordinal not in ready & members:
            lack = "a member" if ordinal in ready else "ready"
            return f"{nodes.name}-{ordinal} is not {lack}"
    if reason := weakness_of(nodes, leader, ignored):
        return reason
    return view.verdict if not ignored and view.failures_tolerated == 0 else ""


def weakness_of(nodes: Nodes, leader: Page, ignored: Collection[int]) -> str:
    """What a leader finds wrong, apart from the pods with these ordinals; empty if nothing."""
    view = describe(leader)
    if view.change:
        return f"a change is in progress: {view.change}"
    ignored_ids = {member.node_id for member in view.members if nodes.ordinal(member) in ignored}
    for weakness in view.weaknesses:
        if ignored_ids.isdisjoint(weakness["nodes"]):
            return str(weakness["message"])
    for member in view.members:
        counts = member.node_id not in ignored_ids and member.role != "learner"
        if counts and member.state not in ("leads", "in step"):
            return f"node {member.node_id} at {member.address}: {member.description}"
    return ""
