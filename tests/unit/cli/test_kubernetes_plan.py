"""The controller's rule: which pod is replaced, and when members leave."""

import itertools
from dataclasses import replace
from typing import Any

import pytest
from click.testing import CliRunner

from quorate.cli.kubernetes import machines
from quorate.cli.kubernetes.api import ApiError, admin_port, describe_nodes, uses_tls
from quorate.cli.kubernetes.plan import REPLICAS_ANNOTATION, Nodes, Pod, next_step
from quorate.cli.main import cli
from quorate.errors import UsageError

STATES: dict[str, dict[str, bool]] = {
    "ready": {},
    "unready": {"is_ready": False},
    "crashed": {"is_ready": False, "is_running": False},
    "terminating": {"is_ready": False, "is_terminating": True},
}


def nodes(states: str, wanted: int | None = None) -> Nodes:
    """Pods from words such as ``old-ready``, ``crashed`` or ``missing``."""
    pods = [
        Pod(n, f"uid{n}", not word.startswith("old-"), **STATES[word.removeprefix("old-")])
        for n, word in enumerate(states.split())
        if word != "missing"
    ]
    count = len(states.split())
    return Nodes("q", "q-peers", count, count if wanted is None else wanted, 5, pods)


def page(count: int, *, silent: tuple[int, ...] = (), **more: Any) -> dict[str, Any]:
    """The page of leader 11. Ids are not ordinals: pod N is node 11 + N."""
    ids = list(range(11, 11 + count))
    members = [
        {"node_id": n, "match_index": 9, "active": n not in silent, "state": "replicate"}
        for n in ids[1:]
    ]
    return {
        "leader": 11,
        "epoch": 1,
        "commit_index": 9,
        "last_index": 9,
        "voters": ids,
        "members": members,
        "cluster": {str(n): f"q-{n - 11}.q-peers:2281" for n in ids},
        "priorities": {},
        "report_age_ms": 0,
        "tolerates": (count - 1) // 2 - len(silent),
        "failures_tolerated_when_whole": (count - 1) // 2,
        **dict.fromkeys(("learners", "outgoing", "next_voters", "witnesses", "catching_up"), ()),
        **dict.fromkeys(("weaknesses", "unhealthy"), ()),
        **dict.fromkeys(("change_under_way", "change_failed"), ""),
        **more,
    }


def weakness(*node_ids: int) -> list[dict[str, Any]]:
    return [{"kind": "link", "nodes": node_ids, "message": "no link"}]


@pytest.mark.parametrize("wanted", [3, 5])
def test_no_running_pod_is_stopped_while_another_is_down(wanted: int) -> None:
    """In every state of three pods, even if the leader has noticed nothing yet."""
    names = ["missing", *STATES, *(f"old-{state}" for state in STATES)]
    for states in itertools.product(names, repeat=3):
        found = nodes(" ".join(states), wanted)
        step = next_step(found, page(3))
        if step.pod is not None and step.pod.is_running:
            assert sum(pod.is_ready for pod in found.pods if pod != step.pod) == 2, states
            assert (step.action, step.hold_seconds, step.pod.is_current) == ("evict", 5, False)


@pytest.mark.parametrize(
    ("states", "ordinal"),
    [
        ("old-ready old-ready old-ready", 2),
        ("old-ready old-ready ready", 1),
        ("old-ready ready ready", 0),
        ("old-ready old-unready old-ready", 1),
    ],
)
def test_the_order_of_a_rollout(states: str, ordinal: int) -> None:
    """The pod that is down goes first, the leader last."""
    found = nodes(states)
    assert next_step(found, page(3)).pod == found.pods[ordinal]


@pytest.mark.parametrize(
    ("leader", "reason"),
    [
        (page(5, silent=(12,)), "node 12"),
        (page(5, weaknesses=weakness(12, 13)), "no link"),
        (page(5, change_under_way="adding 16"), "adding 16"),
        (page(5, tolerates=0), "node 11"),
        (page(4), "q-4 is not a member"),
        ("no leader", "no leader"),
    ],
)
def test_a_rollout_waits_for_what_only_the_leader_sees(leader: Any, reason: str) -> None:
    """Ready pods are not enough, also with five, which would tolerate another failure."""
    step = next_step(nodes("old-ready " * 5), leader)
    assert step.action == "none"
    assert reason in step.message


def test_a_sick_pod_is_replaced_only_if_the_sickness_is_its_own() -> None:
    """Its weaknesses do not keep it from the new template; those of the others do."""
    found = nodes("old-ready old-ready old-unready")
    assert next_step(found, page(3, silent=(13,), weaknesses=weakness(13))).action == "evict"
    assert next_step(found, page(3, weaknesses=weakness(11, 12))).action == "none"


def test_pods_that_do_not_run_are_replaced_without_a_quorum() -> None:
    """Else no upgrade could cure a wrong setting of the first installation."""
    assert next_step(nodes("old-crashed " * 3), "no pod is ready").action == "delete"
    assert next_step(nodes("crashed " * 3), "no pod is ready").action == "none"


def test_members_leave_before_their_pods() -> None:
    """And only while all that stay are in step; those that leave may be dead."""
    assert next_step(nodes("ready " * 5, 3), page(5)).members == (14, 15)
    assert next_step(nodes("ready " * 3), page(5, silent=(14, 15))).members == (14, 15)
    assert next_step(nodes("ready ready ready unready unready", 3), page(3)).action == "scale"
    assert next_step(nodes("ready crashed ready ready ready", 3), page(5)).action == "none"
    assert next_step(nodes("ready " * 5, 3), page(5, silent=(12,))).action == "none"
    assert next_step(nodes("ready " * 5, 3), "no leader").action == "none"


@pytest.mark.parametrize("address", ["10.0.0.4:2281", "q-3.q-peers-2:2281", "xq-3.q-peers:2281"])
def test_members_elsewhere_are_left_alone(address: str) -> None:
    """An operator added them."""
    leader = page(4)
    leader["cluster"]["14"] = address
    assert next_step(nodes("ready " * 3), leader).action == "none"


def test_a_cluster_grows_after_its_rollout() -> None:
    """A new pod that waits to be admitted would block the rollout."""
    assert next_step(nodes("old-ready ready ready", 5), page(3)).action == "evict"
    assert next_step(nodes("ready " * 3, 5), page(3)).action == "scale"
    assert next_step(nodes("unready " * 3, 5), "no pod is ready").action == "scale"


@pytest.mark.parametrize("state", ["ready ", "old-ready "])
@pytest.mark.parametrize(("wanted", "replicas"), [(4, 4), (5, 5), (7, 5)])
def test_members_get_their_pods_back_first(state: str, wanted: int, replicas: int) -> None:
    """A manifest with three replicas was applied over five members. New pods come later."""
    leader = page(5, silent=(14, 15), weaknesses=weakness(14, 15))
    step = next_step(nodes(state * 3, wanted), leader)
    assert (step.action, step.replicas, step.hold_seconds) == ("scale", replicas, 0)


def test_outdated_pods_without_a_quorum_get_the_missing_ones() -> None:
    """The rollout needs that quorum. A mere election does not let the cluster grow before it."""
    step = next_step(nodes("old-unready " * 3, 7), "no pod is ready")
    assert (step.action, step.replicas, step.hold_seconds) == ("scale", 7, 5)


def test_a_removed_pod_that_is_wanted_again_is_replaced_late() -> None:
    """Its node would wait for ever; a node that is about to join gets a minute."""
    found = nodes("ready ready ready unready")
    step = next_step(found, page(3))
    assert (step.action, step.pod, step.hold_seconds) == ("delete", found.pods[3], 60)
    assert next_step(found, page(3, change_under_way="adding 14")).action == "none"


@pytest.mark.parametrize("wanted", [0, 2, 10])
def test_sizes_outside_the_chart_are_refused(wanted: int) -> None:
    """The message names the limits."""
    assert "choose 3 to 9" in next_step(nodes("ready " * 3, wanted), page(3)).message


def test_a_stopped_statefulset_stays_stopped() -> None:
    """An operator scales to 0 to work on the volumes."""
    assert next_step(replace(nodes(""), wanted=3), "no pod is ready").action == "none"


@pytest.mark.parametrize(("generation", "wanted"), [(2, "3"), (1, "three"), (1, "9" * 5000)])
def test_a_statefulset_that_cannot_be_trusted_is_not_acted_on(generation: int, wanted: str) -> None:
    """Its revision is of an earlier template, or its annotation is no size."""
    metadata = {"name": "q", "generation": generation, "annotations": {REPLICAS_ANNOTATION: wanted}}
    stateful = {"metadata": metadata, "spec": {"replicas": 3}, "status": {"observedGeneration": 1}}
    with pytest.raises(ApiError):
        describe_nodes(stateful, {})


def test_the_command_refuses_outside_a_pod() -> None:
    """It never guesses an API server."""
    done = CliRunner(env={"KUBERNETES_SERVICE_HOST": None}).invoke(cli, ["cluster", "control", "q"])
    assert isinstance(done.exception, UsageError)


@pytest.mark.parametrize("is_tls", [True, False])
def test_a_mesh_does_not_hide_how_a_node_is_asked(is_tls: bool) -> None:
    """Its proxy stands first, has an admin port too, and may take over the node's probes."""

    def container(name: str, scheme: str, port: int) -> dict[str, Any]:
        ports = [{"name": "admin", "containerPort": port}]
        return {"name": name, "ports": ports, "readinessProbe": {"httpGet": {"scheme": scheme}}}

    node = container("quorate", "HTTP", 2480)
    node["env"] = [{"name": "QUORATE_ADMIN_TLS", "value": "on"}] * is_tls
    pod = {"spec": {"containers": [container("proxy", "HTTP" if is_tls else "HTTPS", 4191), node]}}
    assert (uses_tls(pod), admin_port(pod)) == (is_tls, 2480)


def status(states: str = "leads up up", **more: Any) -> dict[str, Any]:
    """A machine's page: group 1 is whole, and group 2 has these replicas, from pod 0 on."""

    def group(number: int, words: str) -> dict[str, Any]:
        replicas = [{"machine": f"q-{n}", "state": word} for n, word in enumerate(words.split())]
        return {
            "group": number,
            "wanted": 3,
            "has_majority": "leads" in words,
            "replicas": replicas,
        }

    groups = [group(1, "leads up up"), group(2, states)]
    return {"coordinator": "q-2", "machines": [], "groups": groups, **more}


def test_no_running_machine_is_stopped_while_another_is_down() -> None:
    """In every state of three pods, even if no machine has noticed anything yet."""
    names = ["missing", *STATES, *(f"old-{state}" for state in STATES)]
    for states in itertools.product(names, repeat=3):
        found = nodes(" ".join(states))
        step = machines.next_step(found, status(), {1: page(3), 2: page(3)})
        if step.pod is not None and step.pod.is_running:
            assert sum(pod.is_ready for pod in found.pods if pod != step.pod) == 2, states
            assert (step.action, step.hold_seconds, step.pod.is_current) == ("evict", 5, False)


@pytest.mark.parametrize(
    ("seen", "leader", "said"),
    [
        (status(), page(3), "replacing q-1"),
        (status("up up up"), page(3), "group 2 has no leader"),
        (status("leads up up down"), page(3), "group 2 on q-3 is down"),
        (status("leads up joining"), page(3), "group 2 on q-2 is joining"),
        (status(), page(3, weaknesses=weakness(11, 13)), "group 2: no link"),
        (status(), page(2), "group 2: node 11"),
        (status(), "no answer", "group 2: no answer"),
        ("no status", page(3), "no status"),
    ],
)
def test_a_rollout_of_machines_needs_every_group_whole(seen: Any, leader: Any, said: str) -> None:
    """Ready pods are not enough. The coordinator goes last."""
    step = machines.next_step(nodes("old-ready " * 3), seen, {1: page(3), 2: leader})
    assert said in step.message


def test_a_sick_machine_is_replaced_only_if_no_group_needs_it() -> None:
    """A pod that is unready for one group may hold up the majority of another."""
    found, seen = nodes("old-ready old-ready old-unready"), status("leads up down")
    leaders = {1: page(3), 2: page(3, silent=(13,))}
    assert machines.next_step(found, seen, leaders).pod == found.pods[2]
    assert machines.next_step(found, seen, leaders | {1: page(3, silent=(12,))}).action == "none"


@pytest.mark.parametrize(
    ("state", "groups", "action"),
    [
        ("up", [2], "none"),
        ("up", [], "none"),
        ("draining", [2], "none"),
        ("gone", [2], "none"),
        ("gone", [], "scale"),
        ("drained", [], "scale"),
    ],
)
def test_replicas_leave_before_their_pods(state: str, groups: list[int], action: str) -> None:
    """An empty machine that is not drained may get a replica at any moment."""
    seen = status(machines=[{"name": "q-3", "state": state, "groups": groups}])
    assert machines.next_step(nodes("ready " * 5, 3), seen, {}).action == action


def test_machines_grow_whatever_their_state() -> None:
    """The new pod may be the place that a rebuild waits for."""
    found = nodes("old-ready old-ready unready", 4)
    assert machines.next_step(found, status("leads up down"), {}).replicas == 4
