"""No operation does more work than the committed baseline says; see ``counted_work.py``."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from repository.cost import counted_work

GROWTH_MAX = 0.01
"""Small changes add up against the same baseline, so they are noticed too, only later."""
GAIN_MAX = 0.10
"""What is gained beyond this is to be kept, so the baseline must follow."""
ROUNDING = 0.02
POLICY_GROWTH_MAX = 0.05
OVER_THE_GOAL = {
    ("setData of another size, 16 clients with 16 outstanding", "quotas", "instructions"): 0.11
}
"""Finding and charging a quota takes 35 instructions, and a node has only 410 for this write."""

Counts = dict[str, dict[str, Any]]


def differences(baseline: Counts, found: Counts, python: str) -> list[str]:
    """What costs more than it did, or so much less that the baseline should say so."""
    lines = []
    for workload, counts in found.items():
        for name, now in counts.items():
            before = baseline.get(workload, {}).get(name)
            if name == "instructions":
                before = (before or {}).get(python)
                if before is None:
                    continue  # a version of Python that nobody has counted yet; calls are checked
            if before is None:
                lines.append(f"{workload}: {name} is {now:g} and has no baseline")
            elif now > before * (1 + GROWTH_MAX) + ROUNDING:
                lines.append(f"{workload}: {name} grew from {before:g} to {now:g} per operation")
            elif now < before * (1 - GAIN_MAX) - ROUNDING:
                lines.append(f"{workload}: {name} fell from {before:g} to {now:g}: well done")
    return lines


def explain(lines: list[str]) -> str:
    """What to do about differences."""
    return "\n".join(
        [
            "",
            *lines,
            "Each node pays for every write. If this is what the change is worth, accept it:",
            "    python tests/repository/cost/counted_work.py --accept",
            "and say in the commit what it buys.",
        ]
    )


@pytest.mark.long
def test_operations_cost_what_the_baseline_says() -> None:
    """Instructions, calls, messages, syncs and bytes per operation have not grown."""
    program = str(Path(counted_work.__file__))
    done = subprocess.run([sys.executable, program], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    baseline = json.loads(counted_work.BASELINE.read_text(encoding="utf-8"))
    lines = differences(baseline, json.loads(done.stdout), counted_work.PYTHON)
    assert not lines, explain(lines)


@pytest.mark.long
def test_an_access_policy_costs_little() -> None:
    """Each count is compared with that of the same clients and paths without a policy."""
    command = [sys.executable, counted_work.__file__, "--teams"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    for workload, by_policy in json.loads(done.stdout).items():
        for policy, counts in by_policy.items():
            for name, now in counts.items():
                key = (workload, policy, name)
                growth_max = OVER_THE_GOAL.get(key, POLICY_GROWTH_MAX)
                assert now <= by_policy["none"][name] * (1 + growth_max), key


@pytest.mark.parametrize(
    ("now", "expected"),
    [
        ({"calls": 100.9, "instructions": 1009}, []),
        ({"calls": 102, "instructions": 1000}, ["w: calls grew from 100 to 102 per operation"]),
        ({"calls": 100, "instructions": 1100}, ["w: instructions grew from 1000 to 1100 per op"]),
        ({"calls": 80, "instructions": 950}, ["w: calls fell from 100 to 80: well done"]),
        ({"syncs": 1}, ["w: syncs is 1 and has no baseline"]),
    ],
)
def test_growth_and_great_gains_are_reported(now: dict[str, float], expected: list[str]) -> None:
    """The comparison can fail, in both directions, and names what changed."""
    baseline = {"w": {"calls": 100, "instructions": {"3.11": 1000}}}
    lines = differences(baseline, {"w": now}, "3.11")
    assert len(lines) == len(expected)
    assert all(line.startswith(start) for line, start in zip(lines, expected, strict=True))


def test_another_python_is_checked_by_its_own_instructions() -> None:
    """Instructions are compared within one version of Python; everything else always."""
    baseline = {"w": {"calls": 100, "instructions": {"3.11": 1000}}}
    assert differences(baseline, {"w": {"instructions": 5000}}, "3.99") == []
    assert differences(baseline, {"w": {"calls": 200, "instructions": 5}}, "3.99") != []


def test_accepting_forgets_what_other_pythons_counted_of_other_code() -> None:
    """Else ``make test`` would fail with them, on a baseline that nobody could know to be old."""
    old = {"calls": 100, "instructions": {"3.11": 1000, "3.12": 900}}
    accepted = counted_work.accepted
    unchanged = {"calls": 100, "instructions": 1000}
    assert accepted(old, unchanged, "3.11") == old
    assert accepted(old, {"calls": 100, "instructions": 800}, "3.13")["instructions"] == {
        "3.11": 1000,
        "3.12": 900,
        "3.13": 800,
    }
    for changed in ({"calls": 100, "instructions": 1100}, {"calls": 90, "instructions": 1000}):
        only = {"3.11": changed["instructions"]}
        assert accepted(old, changed, "3.11") == changed | {"instructions": only}


def test_a_failed_request_is_not_counted() -> None:
    """A request that is refused would be cheap and look like a gain."""
    reply = (16).to_bytes(4) + bytes(12) + (-101).to_bytes(4, signed=True)
    with pytest.raises(AssertionError):
        counted_work.check_answers(reply)
