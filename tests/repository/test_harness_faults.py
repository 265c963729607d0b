"""A fault of the harness has its effect when it returns, so no test needs a wait of its own.

These tests need real processes, because those are what the harness controls.
"""

import signal
import subprocess

import pytest

from support.harness import Node, SteadyCluster, is_alive
from support.signals import send_signal, states_of

pytestmark = pytest.mark.process


@pytest.mark.parametrize("end", [Node.kill, Node.terminate])
def test_the_others_have_noticed_the_end_of_a_node(tmp_path, end):
    """The leader has no link to the first follower, and has stepped down after the second."""
    with SteadyCluster(tmp_path, election_seconds=2) as cluster:
        cluster.start()
        leader, (first, second) = cluster.leader(), cluster.followers()
        end(first)
        assert leader.status()["linked"] == [second.node_id]
        end(second)
        assert not leader.status()["leader"]


def test_every_process_of_a_group_has_obeyed_a_signal():
    """The shell's child counts too."""
    command = ["sh", "-c", "sleep 600 & echo $!; wait"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as shell:
        child = int(shell.stdout.readline())
        try:
            send_signal(-shell.pid, signal.SIGSTOP)
            assert states_of(shell.pid) | states_of(child) <= {"T", "D"}
        finally:
            send_signal(-shell.pid, signal.SIGKILL)
        assert not is_alive(child)
