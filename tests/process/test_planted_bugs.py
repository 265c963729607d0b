"""Every planted bug is found and explained, and correct machines pass.

``-s`` prints the reports; ``-k correct --quorate-seeds 1000`` is the long run.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from quorate.simulation.workloads.machines import load_machine_test
from support import ROOT, planted_classes, planted_machines

pytestmark = pytest.mark.process

BANK = ROOT / "examples" / "bank" / "test_bank.py"
PLANTED = planted_machines.PLANTED | planted_classes.PLANTED
PLANTED["ForgetfulBank"] = load_machine_test(f"{BANK}:FORGETFUL"), ("frozen was ['", "both leave")
CORRECT = planted_machines.CORRECT | planted_classes.CORRECT
CORRECT["Bank"] = load_machine_test(f"{BANK}:BANK")


@pytest.fixture(scope="module", autouse=True)
def elsewhere(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(tmp_path_factory.mktemp("planted"))
        yield


@pytest.mark.parametrize("name", PLANTED)
def test_a_bug_is_explained(quorate_cluster, name):
    """Within 50 seeds and 30 lines, with its cause, by a short scenario that fails anew."""
    test, words = PLANTED[name]
    with pytest.raises(pytest.fail.Exception) as failed:
        quorate_cluster.check(test, shrink_time="200s")
    report = str(failed.value)
    print(f"\n{name}: {len(report.splitlines())} lines\n{report}")
    assert [word for word in words if word not in report] == []
    assert len(report.splitlines()) <= 30
    assert "new process" not in report
    page = Path(re.search(r"page +(\S+)", report)[1])
    assert "<html" in page.read_text()
    assert page.with_suffix(".scenario").read_text().count("\nclient ") <= 8


@pytest.mark.parametrize("name", CORRECT)
def test_a_correct_machine_passes(quorate_cluster, name):
    """No false alarm, although other processes have applied every command."""
    for outcome in quorate_cluster.check(CORRECT[name], seeds=3, duration="2s"):
        assert outcome.figures["compared"] >= outcome.figures["acknowledged"]
