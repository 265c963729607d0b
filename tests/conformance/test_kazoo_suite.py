"""The unmodified ZooKeeper client kazoo passes its own test-suite against quorate (ZK-12)."""

import fnmatch
import os
import sys
from pathlib import Path

import pytest

from conformance import kazoo_suite
from conformance.applications import output_of
from conformance.kazoo_suite import Outcome, SuiteRun, complaint, part_of, read_expected, run_suite


def needs_kazoo_tests() -> None:
    missing = kazoo_suite.missing_modules()
    if missing:
        pytest.skip(f"kazoo's test extras are missing ({', '.join(missing)}): "
                    "pip install -e '.[test,conformance]'")  # fmt: skip


@pytest.mark.conformance
@pytest.mark.lasts(seconds=60)
@pytest.mark.timeout(kazoo_suite.SECONDS_MAX + 60)
@pytest.mark.parametrize("part", kazoo_suite.PARTS)
def test_zk_12_kazoo_own_suite_passes(part: str, tmp_path: Path) -> None:
    """Every kazoo test on the list runs and passes against a three-node cluster."""
    needs_kazoo_tests()
    expected = [name for name in read_expected() if part_of(name) == part]
    if os.environ.get("QUORATE_ENGINE", "raft") != "raft":  # the others have fixed membership
        expected = [name for name in expected if "TestReconfig" not in name]
    if text := complaint(expected, run_suite(tmp_path, expected)):
        pytest.fail(text, pytrace=False)
    print(f"kazoo: {len(expected)} passed")


@pytest.mark.conformance
def test_a_server_that_does_not_start_fails_the_suite_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a broken launcher, the complaint names kazoo's test and the servers' logs remain."""
    needs_kazoo_tests()
    name = "test_client.py::TestClient::test_create"
    monkeypatch.setenv("ZKC_LAUNCH", "sh -c 'echo no such server; exit 7'")
    text = complaint([name], run_suite(tmp_path, [name]))
    assert text.startswith(f"{name}: failed")
    assert "no such server" in text
    assert any("no such server" in log.read_text() for log in tmp_path.glob("node-*.log"))


@pytest.mark.parametrize("outcome", ["failed", "skipped", "did not end", "did not run"])
def test_only_passed_is_a_pass(outcome: str) -> None:
    """The first line of the complaint names a test that failed, was skipped, hung or is absent."""
    outcomes = {"a": Outcome("passed", 0.1, "")}
    assert complaint(["a"], SuiteRun(outcomes, 0, "")) == ""
    if outcome != "did not run":
        outcomes["b"] = Outcome(outcome, 0.1, "")
    assert complaint(["a", "b"], SuiteRun(outcomes, 0, "")).startswith(f"b: {outcome}")


@pytest.mark.conformance
def test_every_treatment_names_an_expected_test() -> None:
    """A misspelt name, or a test that kazoo has renamed, cannot leave a race open unnoticed."""
    needs_kazoo_tests()
    # In another process: gevent and eventlet stay out of this one.
    script = "from conformance.kazoo_races import *; print(*TREATMENTS, *WAIT_IN_VAIN)"
    tests = kazoo_suite.HERE.parent
    patterns = output_of("env", f"PYTHONPATH={tests}", sys.executable, "-c", script).split()
    expected = read_expected()
    assert patterns
    assert [each for each in patterns if not fnmatch.filter(expected, each)] == []
