"""Requests to the Kubernetes API, with the service account of the pod that this runs in."""

import http.client
import json
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from quorate.cli.common.ask import read_page
from quorate.cli.kubernetes.plan import REPLICAS_ANNOTATION, SIZES, Nodes, Pod
from quorate.errors import QuorateError, UsageError

ADMIN_PORT = 2381
"""A node's by default; in a machine, that of group 1."""
_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_TIMEOUT_SECONDS = 10
_ANSWER_BYTES_MAX = 8 << 20

Object = dict[str, Any]


class ApiError(QuorateError):
    """A request failed; the next look shows whether it took effect."""


class Kubernetes:
    """The API server, for the namespace of this pod.

    Raises:
        UsageError: this is not a pod with a service account.
    """

    def __init__(self, environ: Mapping[str, str]) -> None:
        host = environ.get("KUBERNETES_SERVICE_HOST")
        if not host:
            raise UsageError(
                "KUBERNETES_SERVICE_HOST is not set: this command runs in a pod of the Helm chart"
            )
        self._namespace = (_ACCOUNT / "namespace").read_text(encoding="ascii").strip()
        self._connection = http.client.HTTPSConnection(
            host,
            int(environ.get("KUBERNETES_SERVICE_PORT", "443")),
            timeout=_TIMEOUT_SECONDS,
            context=_context(),
        )

    def get(self, path: str) -> Object:
        """An object such as ``pods/quorate-0``; empty if there is none."""
        return self.call("GET", path)

    def call(self, method: str, path: str, content: Object | None = None) -> Object:
        """Send one request.

        Raises:
            ApiError: it was refused, or not answered.
        """
        group = "apis/apps/v1" if path.startswith("statefulsets/") else "api/v1"
        target = f"/{group}/namespaces/{self._namespace}/{path}"
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        body = None if content is None else json.dumps(content)
        try:
            token = (_ACCOUNT / "token").read_text(encoding="ascii").strip()  # it is rotated
            headers = {"Authorization": f"Bearer {token}", "Content-Type": kind}
            self._connection.request(method, target, body, headers)
            response = self._connection.getresponse()
            answer = read_page(response.read(_ANSWER_BYTES_MAX))
        except (OSError, http.client.HTTPException) as error:
            self._connection.close()
            raise ApiError(f"the Kubernetes API does not answer: {error}") from None
        if response.status == 404 and method == "GET":
            return {}
        if response.status >= 300 or not answer:
            reason = answer.get("message", f"HTTP code {response.status}")
            raise ApiError(f"Kubernetes refuses {method} {path}: {reason}")
        return answer


def _context() -> ssl.SSLContext:
    """Not the default context, which refuses the CAs of older clusters."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(_ACCOUNT / "ca.crt")
    return context


def read_pods(api: Kubernetes, stateful: Object) -> dict[int, Object]:
    """The pods of a StatefulSet by ordinal. Asking by name needs no right to see other pods."""
    name, count = stateful["metadata"]["name"], min(stateful["spec"]["replicas"], SIZES[-1])
    return {n: pod for n in range(count) if (pod := api.get(f"pods/{name}-{n}"))}


def describe_nodes(stateful: Object, pods: Mapping[int, Object]) -> Nodes:
    """What the plan needs to know of these objects.

    Raises:
        ApiError: they cannot be used yet.
    """
    metadata, spec, status = stateful["metadata"], stateful["spec"], stateful["status"]
    if status.get("observedGeneration") != metadata["generation"]:
        raise ApiError("Kubernetes has not seen the latest StatefulSet yet")
    wanted = metadata.get("annotations", {}).get(REPLICAS_ANNOTATION, str(spec["replicas"]))
    if not wanted.isdecimal() or len(wanted) > 9:
        raise ApiError(f"the annotation {REPLICAS_ANNOTATION} is {wanted[:20]!r}; give a number")
    return Nodes(
        name=metadata["name"],
        service=spec["serviceName"],
        replicas=spec["replicas"],
        wanted=int(wanted),
        settle_seconds=max(1, spec.get("minReadySeconds", 0)),
        pods=[_pod(ordinal, pod, status["updateRevision"]) for ordinal, pod in pods.items()],
    )


def uses_tls(pod: Object) -> bool:
    """Whether a pod's admin port speaks TLS. Pods differ while a rollout turns it on."""
    container = _container(pod)
    # The setting counts too, since a mesh such as Istio points probes at its proxy, over HTTP.
    environ = {each["name"]: each.get("value") for each in container.get("env", ())}
    probe = container.get("readinessProbe", {}).get("httpGet", {})
    return environ.get("QUORATE_ADMIN_TLS") in ("on", "mutual") or probe.get("scheme") == "HTTPS"


def admin_port(pod: Object) -> int:
    """The admin port of a pod's node or machine."""
    ports = {each.get("name"): each["containerPort"] for each in _container(pod).get("ports", ())}
    return int(ports.get("admin", ADMIN_PORT))


def _container(pod: Object) -> Object:
    """That of the node; sidecars may stand before it."""
    containers: list[Object] = pod["spec"]["containers"]
    return next((each for each in containers if each["name"] == "quorate"), containers[0])


def _pod(ordinal: int, pod: Object, revision: str) -> Pod:
    metadata, status = pod["metadata"], pod["status"]
    is_terminating = "deletionTimestamp" in metadata
    conditions = {each["type"]: each["status"] for each in status.get("conditions", ())}
    states = {each["name"]: each["state"] for each in status.get("containerStatuses", ())}
    state = states.get(_container(pod)["name"], {})
    return Pod(
        ordinal=ordinal,
        uid=metadata["uid"],
        is_current=metadata.get("labels", {}).get("controller-revision-hash") == revision,
        is_running=conditions.get("Ready") == "True" or "running" in state,
        is_ready=conditions.get("Ready") == "True" and not is_terminating,
        is_terminating=is_terminating,
    )
