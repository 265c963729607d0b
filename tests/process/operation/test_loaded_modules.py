"""What a production process loads. Import contracts cannot see modules that are loaded by name."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from support.harness import PATIENCE, SteadyCluster, environment

pytestmark = [pytest.mark.process, pytest.mark.short, pytest.mark.execs]

LABORATORY = re.compile(r"quorate\.(?:lab|simulation|learn|testing|checking|merging\.calm)\b")
LIST_MODULES = {"PYTHONVERBOSE": "1"}
CLIENT = """
import sys
import quorate

for name in quorate.__all__:
    getattr(quorate, name)
with quorate.connect_sync(sys.argv[1]) as client, client.lock("/lock"):
    client.create("/a", b"1")
"""


def test_a_node_and_a_client_load_nothing_of_the_laboratory(tmp_path: Path) -> None:
    """Neither process imports it, from its start through a lock and a write to its end."""
    cluster = SteadyCluster(tmp_path, 1)
    node = cluster.nodes[1]
    node.environ = LIST_MODULES
    with cluster:
        cluster.start()
        client = subprocess.run(
            [sys.executable, "-c", CLIENT, node.server],
            env=environment() | LIST_MODULES,
            capture_output=True,
            text=True,
            timeout=PATIENCE,
            check=True,
        )
        node.terminate()
    assert "import 'quorate.cli.serve.command'" in node.log
    assert "import 'quorate.client'" in client.stderr
    assert not LABORATORY.findall(node.log + client.stderr)
