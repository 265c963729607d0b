"""Runs a test again in namespaces of its own. Its processes and its network end with it."""

import functools
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from kubernetes_manifest import find_program

from support import ROOT

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "helm", "kubectl")
_UNSHARE = ("unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child")
_INSIDE = "KUBERNETES_TEST_DIRECTORY"
_TIMEOUT_SECONDS = 1200


def isolated(test: Callable[[Path], None]) -> Callable[..., None]:
    """Decorate a test whose only argument is ``tmp_path``."""

    @functools.wraps(test)
    def outside(tmp_path: Path) -> None:
        if _INSIDE in os.environ:
            test(Path(os.environ[_INSIDE]))
            return
        _skip_unless_possible()
        name = f"{test.__code__.co_filename}::{test.__name__}"
        options = ["-q", "-p", "no:cacheprovider", "--tb=short", f"--basetemp={tmp_path}/inner"]
        done = subprocess.run(
            [*_UNSHARE, sys.executable, "-m", "pytest", *options, name],
            env=os.environ | {_INSIDE: str(tmp_path)},
            cwd=ROOT,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        if done.returncode:
            pytest.fail(f"{done.stdout}\nthe logs are in {tmp_path}", pytrace=False)

    return pytest.mark.timeout(_TIMEOUT_SECONDS)(pytest.mark.process(outside))


def check_is_isolated() -> None:
    """Pods listen on every address of their network, so they must never start outside."""
    assert _INSIDE in os.environ
    assert os.getpid() == 1


def _skip_unless_possible() -> None:
    if missing := [name for name in PROGRAMS if find_program(name) is None]:
        pytest.skip(f"no {', '.join(missing)} here: make kubernetes")
    if not all(map(shutil.which, ("unshare", "nsenter", "ip", "chroot"))):
        pytest.skip("no unshare, nsenter, ip or chroot here: apt install util-linux iproute2")
    trial = [*_UNSHARE, "ip", "link", "add", "type", "veth"]
    done = subprocess.run(trial, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"no network namespaces here: {done.stderr.strip()}")
