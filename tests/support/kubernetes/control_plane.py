"""etcd, the API server and the controllers on loopback, with RBAC and restricted pod security."""

import http.client
import json
import secrets
import ssl
import subprocess
import threading
from pathlib import Path
from typing import Any

from kubernetes_manifest import find_program

from quorate.cli.certs.dev_authority import DevAuthority
from support.harness import PATIENCE, wait_until
from support.kubernetes.isolation import check_is_isolated

HOST, PORT = "127.0.0.1", 6443
NAMESPACE = "shop"
_CONTROLLERS = (
    "statefulset,disruption,deployment,replicaset,job,serviceaccount,pvc-protection,endpoint"
)


class ControlPlane:
    """Starts the programs; they end with the test's PID namespace."""

    def __init__(self, directory: Path) -> None:
        check_is_isolated()
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        self.directory = directory
        directory.mkdir()
        authority = DevAuthority(directory / "certificates")
        pair = authority.node(1, HOST)
        self.ca = authority.own.cert
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.ca)
        # Shared by the test and the kubelet, since a TLS handshake costs more than a request.
        self._api = http.client.HTTPSConnection(HOST, PORT, context=context, timeout=30)
        self._turn = threading.Lock()
        self._token = secrets.token_hex(16)
        (directory / "tokens").write_text(f"{self._token},test,test,system:masters\n")
        self._environ = {"HOME": str(directory), "KUBECONFIG": str(self._write_kubeconfig())}
        self._environ["GOGC"] = "400"  # more memory, and fewer garbage collections
        self._processes: list[subprocess.Popen[bytes]] = []
        store, peer = f"http://{HOST}:2379", f"http://{HOST}:2380"
        self._start(
            "etcd",
            f"--data-dir={directory}/etcd",
            *(f"--listen-client-urls={store}", f"--advertise-client-urls={store}"),
            *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
            f"--initial-cluster=default={peer}",
        )
        self._start(
            "kube-apiserver",
            f"--etcd-servers={store}",
            *(f"--bind-address={HOST}", f"--advertise-address={HOST}", f"--secure-port={PORT}"),
            *("--endpoint-reconciler-type=none", "--service-cluster-ip-range=198.51.100.0/24"),
            *(f"--token-auth-file={directory}/tokens", "--authorization-mode=RBAC"),
            *(f"--tls-cert-file={pair.cert}", f"--tls-private-key-file={pair.key}"),
            *(f"--service-account-key-file={pair.cert}", "--service-account-issuer=test"),
            f"--service-account-signing-key-file={pair.key}",
        )
        wait_until(self._is_ready, 3 * PATIENCE, "an API server")
        self._start(
            "kube-controller-manager",
            f"--kubeconfig={self._environ['KUBECONFIG']}",
            *("--secure-port=0", f"--bind-address={HOST}", "--leader-elect=false"),
            f"--controllers={_CONTROLLERS}",
        )
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        wait_until(lambda: self.get("serviceaccounts/default"), PATIENCE, "controllers")

    def close(self) -> None:
        self._api.close()
        for process in reversed(self._processes):
            process.kill()
            process.wait()

    def call(self, method: str, path: str, content: Any = None) -> tuple[int, Any]:
        """One request; a relative path is in the core group of the test's namespace."""
        if not path.startswith("/"):
            path = f"/api/v1/namespaces/{NAMESPACE}/{path}"
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        with self._turn:
            try:
                self._api.request(method, path, content and json.dumps(content), headers)
                response = self._api.getresponse()
                body = response.read()
                return response.status, json.loads(body) if body.startswith(b"{") else {}
            except OSError:
                self._api.close()  # the next request connects again
                return 0, {}

    def get(self, path: str) -> Any:
        """An object, or None."""
        code, found = self.call("GET", path)
        return found if code == 200 else None

    def run(self, program: str, *arguments: object) -> str:
        """Run helm or kubectl against this API server; it must succeed."""
        done = subprocess.run(
            [str(find_program(program)), *map(str, arguments)],
            env=self._environ,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def _is_ready(self) -> bool:
        assert all(process.poll() is None for process in self._processes)
        return self.call("GET", "/readyz")[0] == 200

    def _write_kubeconfig(self) -> Path:
        server = {"server": f"https://{HOST}:{PORT}", "certificate-authority": str(self.ca)}
        context = {"cluster": "test", "user": "test", "namespace": NAMESPACE}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": context}],
        }
        path = self.directory / "kubeconfig"
        path.touch(0o600)
        path.write_text(json.dumps(config))
        return path

    def _start(self, program: str, *arguments: str) -> None:
        with (self.directory / f"{program}.log").open("wb") as log:
            command = [str(find_program(program)), *arguments]
            self._processes.append(
                subprocess.Popen(command, env=self._environ, stdout=log, stderr=log)
            )
