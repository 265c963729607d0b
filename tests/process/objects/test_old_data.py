"""The tools that replay a node's data also work on objects of feature level 1.

Real processes load the classes from their files.
"""

from pathlib import Path

import pytest

from process.operation.test_recording import logged_digest, spans_of
from released.killed import call, killed_node, serve
from support.harness import run_quorate

pytestmark = pytest.mark.process


def test_a_recording_that_begins_at_level_1_is_replayed(tmp_path: Path) -> None:
    """Its first checkpoint has objects in that form, and the replay converts them too."""
    with killed_node("level_1", tmp_path) as (node, _):
        node.options += ["--record", str(ring := tmp_path / "ring")]
        serve(node)
        assert call(node, "/plain add 1") == 81
        assert node.terminate() == 0
    assert spans_of(ring, "--data", str(node.data))[0]["digest"] == logged_digest(node)


def test_a_search_gives_its_advice_once_before_it_runs_old_calls(tmp_path: Path) -> None:
    """The step for a call that never returns is the same as for a node."""
    with killed_node("level_1", tmp_path) as (node, _):
        done = run_quorate("log", "find", str(node.data), "/plain")
    assert (done.returncode, done.stderr.count("--skip-calls")) == (0, 1), done.stderr
