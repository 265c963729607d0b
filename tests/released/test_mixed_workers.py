"""Real workers and callers of the last release and of this one share the actors of one class."""

import importlib
import json
import shutil
import subprocess
import sys
from contextlib import ExitStack
from itertools import product
from operator import attrgetter
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

import quorate
from released.test_upgrade import start_old
from support import ROOT
from support.groups import Groups
from support.harness import PATIENCE, SteadyCluster, environment, quorate_command, wait_until
from support.ports import HOST, free_ports
from support.releases import LAST, release_environ

pytestmark = pytest.mark.process

RELEASES = ("old", "new")
CONFLICTS_MIN = 15


@pytest.fixture(params=["an old node", "two new groups"])
def servers(request, tmp_path):
    if request.param == "an old node":
        with SteadyCluster(tmp_path, 1) as cluster:
            start_old([cluster])
            yield cluster.servers
    else:
        with Groups(tmp_path, 2) as groups:
            groups.start()
            yield groups.servers + "/bank"


@pytest.fixture
def bank(tmp_path, monkeypatch):
    (folder := tmp_path / "program").mkdir()
    shutil.copy(ROOT / "tests/process/actors/mixed_bank.py", folder)
    monkeypatch.syspath_prepend(folder)
    yield importlib.import_module("mixed_bank")
    del sys.modules["mixed_bank"]


class Deployment:
    """A caller of each release that keeps working, and the workers that the test starts."""

    def __init__(self, bank, servers, stack):
        self._bank, self._servers, self._stack = bank, servers, stack
        self._client = stack.enter_context(quorate.connect_sync(servers))
        text = f"import asyncio, mixed_bank; asyncio.run(mixed_bank.work({servers!r}))"
        self._callers = {it: self._start(it, [sys.executable, "-c", text]) for it in RELEASES}

    def _start(self, release, command):
        environ = environment() | (release_environ(LAST) if release == "old" else {})
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        folder = Path(self._bank.__file__).parent
        process = self._stack.enter_context(
            subprocess.Popen(command, env=environ, cwd=folder, **pipes)
        )
        self._stack.callback(process.kill)
        return process

    def worker(self, release):
        pages = f"{HOST}:{free_ports(1)[0]}"
        options = ["--servers", self._servers, "--metrics-listen", pages]
        process = self._start(release, quorate_command("worker", "mixed_bank:Account", *options))
        assert process.stdout.readline().startswith(b"ready")
        process.pages = pages
        return process

    def advance(self, *activities):
        for release, caller in self._callers.items():
            caller.stdin.write(" ".join(activities or self._bank.ACTIVITIES).encode() + b"\n")
            assert caller.stdout.readline().decode() == f"{release}\n", "see its stderr"

    def work_until(self, is_reached, what):
        wait_until(lambda: self.advance() or is_reached(), 2 * PATIENCE, what)

    def statement(self, key):
        return self._client.actor(key, self._bank.Account).statement()

    def has_routes(self, *kinds):
        """Whether each has gone from each release to each."""
        found = {route for key in self._bank.KEYS for route in self.statement(key)[2]}
        return found.issuperset(map(" ".join, product(kinds, RELEASES, RELEASES)))

    def stop_callers(self):
        outputs = [it.communicate(timeout=PATIENCE)[0] for it in self._callers.values()]
        assert [it.returncode for it in self._callers.values()] == [0, 0]
        return [booking for output in outputs for booking in json.loads(output)]

    def assert_account(self, key, bookings):
        wait_until(lambda: len(self.statement(key)[1]) >= len(bookings), PATIENCE, "all messages")
        balance, entries, _ = self.statement(key)
        expected = [self._bank.entry_of(*it) for it in sorted(bookings)]
        self._bank.assert_same(sorted(entries, key=attrgetter("id")), expected)
        assert balance == sum(cents for _, cents in bookings)


def metric(worker, name):
    with build_opener(ProxyHandler({})).open(f"http://{worker.pages}/metrics") as page:
        lines = [line.split() for line in page.read().decode().splitlines()]
    return sum(float(it[1]) for it in lines if it[0].partition("{")[0] == f"quorate_worker_{name}")


def test_the_books_are_exact_through_an_upgrade_and_its_rollback(bank, servers):
    """Values, errors, messages, reminders and deadlocking transactions cross in both directions."""
    with ExitStack() as stack:
        it = Deployment(bank, servers, stack)
        old = it.worker("old")
        it.advance()

        new = it.worker("new")
        it.work_until(lambda: metric(new, "partitions") == 32, "the workers share the class")
        goals = {each: metric(each, "conflicts_total") + CONFLICTS_MIN for each in (old, new)}
        it.work_until(lambda: it.has_routes("call", "message", "command", "query"), "all routes")
        it.work_until(
            lambda: all(metric(each, "conflicts_total") >= goal for each, goal in goals.items()),
            "both workers break deadlocks",
        )
        assert [metric(each, "retries_total") for each in (old, new)] == [0, 0]

        old.kill()
        it.work_until(lambda: metric(new, "partitions") == 64, "the new worker has all")
        it.advance()
        new.terminate()
        assert new.wait(PATIENCE) == 0
        it.advance("send")

        old = it.worker("old")
        it.work_until(lambda: it.has_routes("reminder"), "each runs the other's reminders")
        booked = it.stop_callers()
        for key in bank.KEYS:
            it.assert_account(key, [each[1:] for each in booked if each[0] == key])
        assert metric(old, "retries_total") == 0
