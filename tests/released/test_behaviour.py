"""An unchanged class gives the same answers after an upgrade as under the release that hosted it.

A real node of each release answers the calls of ``compared_calls.py``. Then this release takes over
its directory and answers them too, for new objects and for objects that the old one has stored.
"""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from quorate.replication.log_state import LEVEL_MAX
from released.compared_calls import CALLS, OWN, SHIPPED
from support.harness import PATIENCE, Node, SteadyCluster, environment, run_quorate, wait_until
from support.releases import release_environ

pytestmark = pytest.mark.process
HERE = Path(__file__).parent
RELEASES = sorted(path.parent.name for path in HERE.glob("*/objects"))
OBJECTS = (
    f"{HERE / 'compared_classes.py'}:{','.join(OWN)},quorate.objects.shipped:{','.join(SHIPPED)}"
)


def ask(node: Node, *paths: str) -> list[dict[str, list[str]]]:
    """With the client of the node's release."""
    command = [sys.executable, str(HERE / "compared_calls.py"), node.server, *paths]
    output = subprocess.check_output(command, env=environment() | node.environ, timeout=PATIENCE)
    return [json.loads(line) for line in output.splitlines()]


def is_upgraded(node: Node) -> bool:
    page = node.status()
    return page["feature_level"] == LEVEL_MAX and not any(it["waiting"] for it in page["objects"])


@pytest.fixture(scope="module", params=RELEASES)
def release(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def answers(release: str, tmp_path_factory: pytest.TempPathFactory) -> Any:
    """Before the upgrade and after it: those of a new object, and of one that was used once."""
    with SteadyCluster(tmp_path_factory.mktemp(release), 1, ["--objects", OBJECTS]) as cluster:
        node = cluster.nodes[1]
        node.environ = release_environ(release)
        cluster.start()
        first, second, stored = ask(node, "/old", "/old", "/stored")
        for each in (first, second, stored) if release == "7f81bcd" else ():
            # It lost the module's context whenever the disk's thread had written the call.
            each["Rounded"] = [text.replace("0.12')", "0.13')") for text in each["Rounded"]]
        assert stored == first
        assert node.terminate() == 0
        node.environ = {}
        cluster.start()
        wait_until(lambda: is_upgraded(node), PATIENCE, "the level and the classes have followed")
        cluster.wait_quiet_log()
        kept = [it["name"] for it in node.status()["objects"] if it["behaviour"] == 1]
        assert kept == (list(OWN) if release == "7f81bcd" else [])
        assert ("Guarded" in run_quorate("status", "--servers", node.server).stdout) == bool(kept)
        return [first, second], ask(node, "/new", "/stored")


@pytest.mark.parametrize("name", CALLS)
def test_a_class_answers_as_it_did(answers: Any, name: str) -> None:
    """Results have the same values and types, and the same calls raise the same errors."""
    then, now = ([each[name] for each in rounds] for rounds in answers)
    assert " = " in then[0][0]  # the old release has really run the class
    assert now == then


_ROUND_AFTER_A_LARGE_WRITE = """
import sys, quorate, compared_classes
with quorate.connect_sync(sys.argv[1]) as client:
    print(client.object("/it", compared_classes.Rounded).cents("0.125" + " " * 500_000))
"""


def test_the_context_of_a_call_does_not_depend_on_the_thread_that_has_logged_it(
    tmp_path: Path,
) -> None:
    """Or a replay of a level 1 log could store another amount than the caller was told."""
    with SteadyCluster(tmp_path, 1, ["--objects", OBJECTS, "--feature-level-max", "1"]) as cluster:
        cluster.start()
        command = [sys.executable, "-c", _ROUND_AFTER_A_LARGE_WRITE, cluster.servers]
        for _ in range(3):
            output = subprocess.check_output(command, cwd=HERE, env=environment(), timeout=PATIENCE)
            assert output == b"0.13\n"
