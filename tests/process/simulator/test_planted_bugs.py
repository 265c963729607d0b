"""Every planted bug is found and explained, and correct state machines pass.

``-s`` prints the reports; ``-k correct --quorate-seeds 1000`` is the long run.
"""

import re
from pathlib import Path

import pytest

from quorate.lab.user_classes.loading import load_machine_test
from support import ROOT, planted_classes, planted_state_machines

pytestmark = pytest.mark.process

BANK = ROOT / "examples" / "bank" / "test_bank.py"
PLANTED = planted_state_machines.PLANTED | planted_classes.PLANTED
PLANTED["ForgetfulBank"] = load_machine_test(f"{BANK}:FORGETFUL"), ("frozen was ['", "both leave")
CORRECT = planted_state_machines.CORRECT | planted_classes.CORRECT
CORRECT["Bank"] = load_machine_test(f"{BANK}:BANK")
KINDS = [planted_classes.Paid, planted_classes.Cancelled]


@pytest.fixture(autouse=True)
def elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("name", PLANTED)
def test_a_bug_is_explained(quorate_cluster, name):
    """Within 50 seeds and 30 lines, with its cause, by a short scenario that fails anew."""
    test, expected = PLANTED[name]
    given = planted_classes.GIVEN.get(name, {})
    if name in planted_classes.PLANTED:  # none needs a fault, and shrinking is quicker without
        given = {"duration": "2s", "faults": "none", **given}
    with pytest.raises(pytest.fail.Exception) as failed:
        quorate_cluster.check(test, shrink_time="200s", **given)
    report = str(failed.value)
    print(f"\n{name}: {len(report.splitlines())} lines\n{report}")
    assert [text for text in expected if text not in report] == []
    assert len(report.splitlines()) <= 30
    assert "new process" not in report
    page = Path(re.search(r"page +(\S+)", report)[1])
    assert "<html" in page.read_text()
    assert page.with_suffix(".scenario").read_text().count("\nclient ") <= 8


def test_a_class_inside_a_test_runs_in_other_processes(quorate_cluster):
    """With the variables around it, and with a table of dataclasses among its constants."""
    separator = ","

    class Joins:
        def __init__(self):
            self.kinds = len(KINDS)

        def join(self, name: str) -> str:
            return separator.join({*"defgh", name})  # quorate: allow

    with pytest.raises(pytest.fail.Exception, match="the order of a set"):
        quorate_cluster.check(Joins, duration="1s", faults="none", shrink_time="1ms")


def test_a_call_that_cannot_be_counted_is_interrupted(quorate_cluster):
    """The report has the line, and says why a node would not end the call."""
    commands = {"add": {"name": ["a" * 60 + "!"]}}
    expected = r"(?s)has not returned .*\(planted_classes.py:\d+\).*inside a regular expression"
    with pytest.raises(pytest.fail.Exception, match=expected):
        quorate_cluster.check(planted_classes.Backtracks, commands=commands, shrink_time="1ms")


@pytest.mark.parametrize("name", CORRECT)
def test_a_correct_state_machine_passes(quorate_cluster, name):
    """No false alarm, although other processes have applied every command."""
    given = planted_classes.GIVEN.get(name, {})
    for outcome in quorate_cluster.check(CORRECT[name], seeds=3, duration="2s", **given):
        assert outcome.figures["compared"] >= outcome.figures["acknowledged"]
