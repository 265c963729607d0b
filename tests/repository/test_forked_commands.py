"""A forked command is like one that ``exec`` has started (``support/forking.py``).

These tests need real processes, because they look at what the kernel knows of them.
"""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from support import ROOT
from support.harness import (
    PATIENCE,
    Cluster,
    environment,
    is_alive,
    quorate_command,
    run_quorate,
    wait_until,
)

pytestmark = [pytest.mark.process, pytest.mark.short]

KILLED_RUN = """
import os, pathlib, signal
from support.harness import Cluster
def test_it(tmp_path):
    cluster = Cluster(tmp_path, 1)
    cluster.start()
    cluster.nodes[1].send(signal.SIGSTOP)
    children = pathlib.Path(f"/proc/self/task/{os.getpid()}/children").read_text()
    pathlib.Path("children").write_text(children)
    os.kill(os.getpid(), 9)
"""


def is_forked(process: subprocess.Popen) -> bool:
    read = Path(f"/proc/{process.pid}/cmdline").read_bytes
    return b"warm_process.py" in wait_until(read, PATIENCE, "exec has set the command line")


def test_a_forked_node_is_a_child_with_its_own_session_and_start_time(tmp_path):
    """It also obeys signals, and its exit code arrives."""
    with Cluster(tmp_path, 1) as cluster:
        node = cluster.nodes[1]
        for _ in range(4):  # the last one comes from a warm process that is older than it
            before = time.time()
            node.start()
            assert is_forked(node.process)
            assert os.getsid(node.process.pid) == node.process.pid
            node.kill()
            assert node.wait() == -signal.SIGKILL
        node.start()
        cluster.wait_serving()
        lines = node.page("/metrics")[1].splitlines()
        (started,) = (line for line in lines if line.startswith("process_start_time_seconds"))
        assert float(started.split()[-1]) >= before
        assert node.terminate() == 0


def test_a_forked_command_has_its_own_variables_directory_and_streams(tmp_path):
    """Nothing stays behind for the next one."""
    (tmp_path / "node.toml").write_text('tick = "1234ms"\n')
    command = quorate_command("serve", "--check", "--json", "--id", "1", "--data", "data")
    environ = environment() | {"QUORATE_CONFIG": "node.toml"}
    done = subprocess.run(command, env=environ, cwd=tmp_path, capture_output=True, check=False)
    assert "1234" in json.dumps(json.loads(done.stdout))
    for _ in range(3):
        refused = run_quorate("serve", "--check")
        assert refused.returncode == 2
        assert "node.toml" not in refused.stdout + refused.stderr


def test_three_nodes_have_three_seeds_of_hash(tmp_path):
    """Otherwise replicas would agree on the order of every set."""
    text = "import os, quorate\nos.write(1, b'hash %d\\n' % hash('a'))\nraise SystemExit\n"
    (tmp_path / "classes.py").write_text(text)
    with Cluster(tmp_path, 3, ["--objects", f"{tmp_path}/classes.py:Missing"]) as cluster:
        for node in cluster.nodes.values():
            node.start()
        for node in cluster.nodes.values():
            node.wait_logged("hash ")
        logs = [node.log for node in cluster.nodes.values()]
    assert len({log.partition("hash ")[2].split()[0] for log in logs}) == 3


@pytest.mark.parametrize(
    "environ",
    [{"PYTHONPATH": f"{ROOT / 'src'}:/other"}, pytest.param({}, marks=pytest.mark.execs)],
    ids=["other modules", "marked"],
)
def test_exec_starts_what_a_fork_would_change(tmp_path, environ):
    """The warm process has imported with the variables of the run."""
    with Cluster(tmp_path, 1) as cluster:
        node = cluster.nodes[1]
        node.environ = environ
        node.start()
        assert not is_forked(node.process)


@pytest.mark.long
def test_forks_and_warm_processes_end_with_a_killed_run(tmp_path):
    """Even a paused node, which cannot see that its standard input has ended."""
    (tmp_path / "test_it.py").write_text(KILLED_RUN)
    command = [sys.executable, "-m", "pytest", "-p", "support.forking", f"--basetemp={tmp_path}/t"]
    environ = os.environ | {"PYTHONPATH": str(ROOT / "src")}
    options = ["-o", f"pythonpath={ROOT / 'tests'}"]
    subprocess.run([*command, *options], cwd=tmp_path, env=environ, check=False)
    children = [*map(int, (tmp_path / "children").read_text().split())]
    assert len(children) == 2
    wait_until(lambda: not any(map(is_alive, children)), PATIENCE, "both have ended")
