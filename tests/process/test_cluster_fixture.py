"""The processes behind ``quorate_cluster``: forks, other interpreters and time limits."""

from __future__ import annotations

import os
import socket
import threading
import time
from functools import partial

import pytest

from quorate.fuzzing.pool import in_fork, in_forks
from quorate.pytest_plugin import QuorateCluster
from quorate.testing.machines import isolated_runs
from support.planted_machines import Jobs, command

pytestmark = pytest.mark.process
SHORT = {"commands": command, "seeds": 1, "duration": "2s", "faults": "none", "nodes": 1}
IS_BROKEN = False


class Stamped(Jobs):
    def __init__(self, stamp):
        super().__init__()
        self.stamp = lambda name, _: stamp(name)


@pytest.fixture
def report(tmp_path):
    def report(machine, out=tmp_path, shrink_time="0s", **test):
        with pytest.raises(pytest.fail.Exception) as failed:
            QuorateCluster("test", None, None, out).check(
                machine, shrink_time=shrink_time, **SHORT | test
            )
        return str(failed.value)

    return report


def test_forks_run_side_by_side_and_answer_in_order():
    """The first function can only end after the third has run."""
    one, other = socket.socketpair()
    one.settimeout(60)
    with one, other:
        functions = [lambda: one.recv(1).decode(), lambda: 2, lambda: other.send(b"x")]
        assert list(in_forks(zip("abc", functions, strict=True), 2)) == ["x", 2, 1]


def test_a_fork_ends_with_its_time():
    """The fork's end of a socket closes, although its function never returns."""
    one, other = socket.socketpair()
    with one:
        with other, pytest.raises(TimeoutError):
            in_fork(threading.Event().wait, 0.05)
        one.settimeout(60)
        assert one.recv(1) == b""


@pytest.mark.short
def test_outcomes_do_not_depend_on_the_number_of_jobs(tmp_path):
    """Two forks at a time give what this process gives."""
    clusters = [QuorateCluster("test", 3, None, tmp_path, jobs=jobs) for jobs in (0, 2)]
    here, forked = (cluster.check(partial(Stamped, len), **SHORT) for cluster in clusters)
    assert here == forked
    assert [outcome.seed for outcome in forked] == [0, 1, 2]


@pytest.mark.short
def test_other_processes_find_lambdas_and_local_classes(report):
    """Closures come along, and two lambdas on one line are told apart."""
    shards = 1000

    class Local(Jobs):
        def stamp(self, name, context):
            return super().stamp(name, context) + hash(name) % shards

    wrong, _ = (lambda: Stamped(lambda name: hash(name) % shards)), (lambda: Stamped(len))
    for machine in (Local, wrong, partial(Stamped, hash)):
        assert "processes agree" in report(machine)


def test_a_machine_that_cannot_leave_the_process_passes_with_a_note(tmp_path):
    """The user learns which check was left out, and why."""
    lock, notes = threading.Lock(), []
    cluster = QuorateCluster("test", None, None, tmp_path, note=notes.append)
    cluster.check(lambda: Stamped(lambda _: lock.locked()), **SHORT)
    (note,) = notes
    assert "other hash seeds and clocks were not tested" in note
    assert "it uses a lock" in note


def test_a_failure_that_needs_this_process_says_so(report, monkeypatch):
    """A new process does not have what a fixture has patched."""
    monkeypatch.setitem(globals(), "IS_BROKEN", True)
    text = report(partial(Stamped, len), invariant=lambda _: not IS_BROKEN)
    assert "It passes in a new process" in text


def test_shrinking_stops_in_the_middle_of_a_run(report):
    """Only the shrinker tries one node, and that run never ends."""

    class Slow(Jobs):
        def apply(self, payload, context):
            if context.node == 1:
                time.sleep(3600)
            raise KeyError

    assert "not fully shrunk" in report(Slow, shrink_time="300ms", nodes=3, clients=1)


def test_an_endless_command_is_named(report, monkeypatch):
    """The report has its place in the source."""
    monkeypatch.setattr(isolated_runs, "STUCK_CPU_S", 0.2)

    def spin(_):
        while True:
            len("")

    text = report(partial(Stamped, spin))
    assert "apply has not returned" in text
    assert "test_cluster_fixture.py:" in text


def test_a_dead_fork_names_its_seed(report):
    """pytest survives a machine that ends its process."""
    assert "seed 0: the process ended" in report(lambda: Stamped(lambda _: os._exit(3)))


def test_a_report_survives_long_text_and_an_unusable_directory(report, tmp_path):
    """It keeps its 30 lines, escapes control characters, and says that no file was written."""
    (tmp_path / "file").touch()
    text = report(partial(Stamped, len), tmp_path / "file", invariant=lambda _: "\x1b[2J\n" * 99)
    assert len(text.splitlines()) <= 30
    assert "\x1b" not in text
    assert "not written" in text
