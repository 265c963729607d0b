"""A short rehearsal, and its checks."""

import subprocess
import sys

import pytest

from faults.production import books, hosts, manual, usage
from faults.production.books import Disturbance, Line, Loss
from faults.production.usage import Usage
from faults.rehearsal import FIRST_RELEASE, newest_wheel
from support import ROOT
from support.releases import release_environ


@pytest.mark.process
@pytest.mark.lasts(seconds=750)
@pytest.mark.timeout(1500)
def test_two_teams_get_through_every_incident_once(tmp_path):
    """The books are right, and the operator needs nothing beyond the manual."""
    pytest.importorskip("kazoo")
    release_environ(FIRST_RELEASE)
    if reason := hosts.why_impossible():
        pytest.skip(reason)
    if not newest_wheel():
        pytest.skip("dist has no compiled wheel for this Python: make wheel")
    options = ["--minutes", "1", "--rate", "0.7", "--dir", tmp_path]
    command = [sys.executable, ROOT / "tests" / "faults", "rehearsal", *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def raising(at, call, before, count, **more):
    facts = {"told": "done", "subject": "lock"} | more
    return Line(
        "raise", "shop", begin=at, end=at + 1, call=call, before=before, count=count, **facts
    )


def reading(at, before, count, subject="lock"):
    return raising(at, "reader", before, count, subject=subject)._replace(kind="read")


def holding(pid, fence, begin, end):
    return Line("sure", "shop", "lock", pid, begin, end, count=fence)


RIGHT = [
    raising(0, "a", "", 1),
    raising(2, "b", "a", 2, told="unknown", error="ConnectionLost: no answer"),
    raising(4, "c", "b", 3),
    raising(6, "d", "c", 4, told="failed", error="LockBusy: x"),
    reading(8, "c", 3),
    # A backup is saved at 10, and the cluster is restored from it at 14.
    raising(12, "e", "c", 4),
    raising(16, "f", "c", 4),
    raising(12, "g", "", 1, subject="cache"),
    reading(15, "g", 1, "cache"),
    reading(19, "", 0, "cache"),
    holding(1, 7, 0, 9),
    Line("killed", pid=1, begin=2),
    holding(2, 8, 3, 12),
    Line("run", "shop", "job", begin=45, call="noon"),
    *(Line("add", "shop", "merging", call="key") for _ in range(3)),
    *(Line("flush", "shop", "merging", 0, at, at, "key", "done") for at in (1, 12)),
    Line("settled", "shop", "merging", call="key", count=1),
]
LOSSES, DISTURBANCES = [Loss(10, 14, leased=18)], [Disturbance(2, 7)]


@pytest.mark.parametrize(
    ("planted", "expected"),
    [
        (raising(20, "x", "c", 4), "a write is lost"),
        (raising(12.5, "x", "c", 4), "a write is lost"),
        (reading(20, "b", 2), "found 2"),
        (reading(20, "c", 3), "but 4 was known"),
        (raising(60, "x", "y", 9), "explain no step to 9"),
        (Line("run", "shop", "job", begin=50, call="one"), "did not run from 45.0 to 50.0"),
        (raising(9, "x", "", None, told="failed", error="BadVersion: x"), "no fault excuses"),
        (reading(20, "f", 5), "f has happened twice"),
        (reading(20, "d", 5), "d has happened, though"),
        (reading(8, "", 0)._replace(end=8.5), "found 0"),
        (raising(20, "x", "", None, told="failed", error="Unreachable: x"), "no fault excuses"),
        (raising(2, "x", "", None, told="failed", error="NoAuth: x"), "no fault excuses"),
        (holding(3, 9, 11, 20), "two sure holders"),
        (holding(3, 8, 13, 20), "the fence did not rise"),
        (Line("run", "shop", "job", call="noon"), "ran 2 times"),
        (Line("settled", "shop", "merging", call="key", count=0), "key is 0"),
        (Line("settled", "shop", "merging", call="key", count=4), "key is 4"),
        (Line("wrong", "shop", "feed", error="9 came after 7"), "shop, feed: 9 came"),
    ],
)
def test_the_books_show_a_planted_fault(planted, expected):
    """A restore may lose what came after its backup, and nothing else."""
    assert books.check(RIGHT, LOSSES, DISTURBANCES) == []
    problems = books.check([*RIGHT, planted], LOSSES, DISTURBANCES)
    assert any(expected in problem for problem in problems), problems


def test_a_loss_excuses_only_its_own_subject():
    """An undone delete of one team's ledger explains no lost write of the other."""
    lines = [raising(12, "a", "", 1), raising(16, "b", "", 1)]
    assert books.check(lines, [Loss(10, 14, team="shop", subject="lock")], []) == []
    assert books.check(lines, [Loss(10, 14, team="mail", subject="lock")], [])


@pytest.mark.parametrize(
    ("sample", "expected"),
    [
        (lambda n: Usage(50 + n % 7, 20 + n % 3), []),
        (lambda n: Usage(50 + 10 * (n > 100), 20), []),
        (lambda n: Usage(50 + 30 * (n > 200), 20), ["MiB"]),
        (lambda n: Usage(50 + n / 100, 20), ["MiB"]),
        (lambda n: Usage(50, 20 + n // 40), ["descriptors"]),
    ],
)
def test_only_steady_growth_is_a_leak(sample, expected):
    """Noise and a small step are none."""
    problems = usage.check({"node": [sample(n) for n in range(300)]})
    assert [problem.split()[-1] for problem in problems] == expected


def test_a_connection_that_moves_within_a_group_is_no_leak():
    """One that stays open on the former node is."""

    def problems(closed_share):
        found = [
            {"a": Usage(50, 20 + n // 40), "b": Usage(50, 40 - n // 40 * closed_share)}
            for n in range(300)
        ]
        pooled = [usage.pooled(each, [{"a", "b"}]) for each in found]
        return usage.check({"a": [each["a"] for each in pooled]})

    assert not problems(closed_share=1)
    assert problems(closed_share=0)


def test_a_step_outside_the_manual_is_noticed():
    """A command, an option or a setting that the page does not show."""
    assert manual.missing("running", "cluster remove {}", ["peer_listen"]) == []
    assert manual.missing("running", "cluster mend {} --hard", ["the"]) == [
        "quorate cluster mend",
        "--hard",
        "the",
    ]
