"""A stop signal ends a node with code 0 at every moment of its start, also as PID 1."""

import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from support.harness import PATIENCE, SOURCE, Cluster

pytestmark = [pytest.mark.process, pytest.mark.execs]

UNSHARE = ["unshare", "--pid", "--fork", "--kill-child"]
SIGNAL_AT = """
import os, sys
event, name, number = os.environ["SIGNAL_AT"].split()

def hook(happened, arguments):
    if happened == event and name in str(arguments[0]):
        os.kill(os.getpid(), int(number))

sys.addaudithook(hook)
"""


def can_be_pid_1() -> bool:
    return bool(shutil.which("unshare")) and not subprocess.call([*UNSHARE, "true"])


@pytest.mark.parametrize("is_pid_1", [False, True], ids=["", "pid-1"])
@pytest.mark.parametrize(
    ("moment", "number"),
    [
        ("import quorate.compiling.sources", signal.SIGTERM),
        ("import click", signal.SIGINT),
        ("open wal-", signal.SIGTERM),  # after a step that waited for peers
        ("import quorate.node.node", signal.SIGINT),  # the loop runs
    ],
)
def test_a_starting_node_stops(
    tmp_path: Path, moment: str, number: signal.Signals, is_pid_1: bool
) -> None:
    """The node signals itself at that moment; it does not go on to serve."""
    if is_pid_1 and not can_be_pid_1():
        pytest.skip("no PID namespace can be made here")
    (tmp_path / "sitecustomize.py").write_text(SIGNAL_AT)
    with Cluster(tmp_path, size=1, options=("--segment-size", "1MiB")) as cluster:
        (node,) = cluster.nodes.values()
        node.program = [*(UNSHARE if is_pid_1 else ()), *node.program]
        node.environ = {
            "SIGNAL_AT": f"{moment} {number.value}",
            "PYTHONPATH": f"{tmp_path}:{SOURCE}",
        }
        node.start()
        assert node.wait(PATIENCE) == 0
        assert "serves" not in node.log
        assert "Traceback" not in node.log


@pytest.mark.parametrize("is_pid_1", [False, True], ids=["", "pid-1"])
def test_a_signal_outlasts_a_restart_of_the_process(tmp_path: Path, is_pid_1: bool) -> None:
    """It comes after the old program's last instruction, and before the new one's first."""
    if is_pid_1 and not can_be_pid_1():
        pytest.skip("no PID namespace can be made here")
    restart = (
        "import os, sys; from quorate.stop_signals import hold_stop; hold_stop(); "
        "os.kill(os.getpid(), 15); os.execv(sys.argv[1], sys.argv[1:])"
    )
    with Cluster(tmp_path, size=1) as cluster:
        (node,) = cluster.nodes.values()
        node.program = [
            *(UNSHARE if is_pid_1 else ()),
            sys.executable,
            "-c",
            restart,
            *node.program,
        ]
        node.start()
        assert node.wait(PATIENCE) == 0
        assert not node.data.exists()
