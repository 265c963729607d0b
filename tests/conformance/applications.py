"""Finds, builds and runs what ``install_applications`` installs, and reads works-with.md."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from support import ROOT
from support.harness import Cluster, wait_until
from support.ports import HOST
from support.services import QUICK_JVM, SECONDS_MAX

INSTALLED = Path(sys.prefix, "applications")
PYTHON = INSTALLED / "python" / "bin" / "python"
"""The interpreter that has tooz, APScheduler and aiozk."""
PROGRAMS = Path(__file__).with_name("programs")

_GO_PATH = "/usr/share/gocode"
_JARS = [
    f"/usr/share/java/{name}.jar"
    for name in (
        *("curator-client", "curator-framework", "curator-recipes", "guava"),
        *("zookeeper", "zookeeper-jute", "slf4j-api", "slf4j-nop"),
    )
]


def require(*needed: str | Path) -> None:
    """Skip the test unless these commands and absolute paths exist."""
    for each in needed:
        if not (Path(each).exists() if Path(each).is_absolute() else shutil.which(each)):
            pytest.skip(f"no {Path(each).name} here: make applications")


def example(language: str, cluster: Cluster, section: str = "") -> str:
    """The only block in this language on the page or in a section, with the cluster's ports."""
    page = (ROOT / "docs" / "reference/works-with.md").read_text(encoding="utf-8")
    if section:
        page = page.partition(f"\n## {section}\n")[2].partition("\n## ")[0]
    (code,) = re.findall(rf"^```{language}\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    return re.sub(r"\b218(\d)\b", lambda port: str(cluster.nodes[int(port[1])].client_port), code)


def output_of(*command: str | Path) -> str:
    """Run a command that must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS_MAX, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def build(source: Path, directory: Path) -> list[str | Path]:
    """Compile a client program into ``directory``; return the command that runs it."""
    binary = directory / source.stem
    if source.suffix == ".java":
        require("javac", *_JARS)
        classes = ":".join([str(directory), *_JARS])
        quick = [f"-J{option}" for option in QUICK_JVM]
        output_of("javac", *quick, "-proc:none", "-cp", classes, "-d", directory, source)
        return ["java", *QUICK_JVM, "-cp", classes, source.stem]
    if source.suffix == ".js":
        require("node", INSTALLED / "node_modules" / "node-zookeeper-client")
        return ["env", f"NODE_PATH={INSTALLED / 'node_modules'}", "node", source]
    if source.suffix == ".c":
        require("cc", "/usr/include/zookeeper/zookeeper.h")
        output_of("cc", "-DTHREADED", source, "-o", binary, "-lzookeeper_mt")
    else:
        require("go", f"{_GO_PATH}/src/github.com/samuel/go-zookeeper")
        variables = ("GO111MODULE=off", f"GOPATH={_GO_PATH}", f"GOCACHE={directory.parent / 'go'}")
        output_of("env", *variables, "go", "build", "-o", binary, source)
    return [binary]


@contextlib.contextmanager
def running(
    command: Sequence[str | Path], log: Path, **options: Any
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a program in the directory of its log; kill it and its process group at the end."""
    with log.open("ab") as file:
        options = {"stdin": subprocess.PIPE, "stdout": file, "stderr": file} | options
        options.setdefault("cwd", log.parent)
        process = subprocess.Popen(command, start_new_session=True, **options)
    with process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
            print(f"---- {log}\n{log.read_text(errors='replace')[-4000:]}")


def link_logs(shared: Path, own: Path) -> None:
    """Let a test's directory show the logs of servers that several tests share."""
    for log in shared.glob("*/log"):
        (own / f"{log.parent.name}.log").symlink_to(log)


def eventually(condition: Callable[[], Any], what: str) -> Any:
    """``wait_until`` for conditions that are too expensive to check every few milliseconds."""
    return wait_until(lambda: condition() or time.sleep(0.2), SECONDS_MAX, what)


def http(port: int, path: str, body: str | None = None) -> str | None:
    """GET, or POST with a body; None unless the request succeeds."""
    request = urllib.request.Request(
        f"http://{HOST}:{port}{path}", body and body.encode(), {"Content-Type": "application/json"}
    )
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with without_proxy.open(request, timeout=SECONDS_MAX) as answer:
            return answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            print(f"{path}: {error.code} {error.read(300)!r}")
    except OSError:
        pass  # not listening yet
    return None
