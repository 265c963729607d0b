"""The programs of docs/guides/applications.md on several machines and three nodes, under faults.

``pytest -s tests/faults/test_guide.py`` prints the figures; ``GUIDE_SEED`` draws another order of
the faults. cron and systemd cannot be confined to a test, so the stage starts and signals the
commands of the crontab and the units as they would.
"""

import os
import signal
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest

import quorate
from faults.guide import machines
from faults.guide.checks import Run, check, only_counted, reported
from faults.guide.stage import Machine, Program, Stage
from quorate.protocol import job_record
from support.harness import PATIENCE, wait_until
from support.ports import free_ports
from support.signals import send_to_all

pytestmark = pytest.mark.process

SEED = int(os.environ.get("GUIDE_SEED", "1"))
BY_HAND = """
from datetime import UTC, datetime
from celery_app import send_invoices
for _ in range(2):
    send_invoices.delay(datetime.fromtimestamp(0, UTC))
"""


@pytest.fixture
def stage(tmp_path):
    with Stage(tmp_path) as stage:
        yield stage


def endure(stage, name, work="invoices"):
    """Inflict the faults, then see each machine do the work. Check all runs."""
    stage.play(SEED, work)
    if work == "invoices":
        now = time.monotonic()
        is_done = lambda: any(r.has_ended and r.started > now for r in stage.journal.runs(work))
        stage.wait(is_done, "a run is completed after the faults")
    while stage.machines:
        stage.remove(stage.worker(work)[0])
    assert verdict(stage, name, work) == []


def missed_in_record(stage):
    """0 if the programs have no job."""
    with quorate.connect_sync(stage.cluster.servers) as client, suppress(quorate.NoNode):
        client.sync("/")
        return job_record.decode(client.get("/jobs/invoices/__job__").data).missed
    return 0


def verdict(stage, name, work):
    runs = stage.journal.runs(work)
    excused = reported(stage.log) | only_counted(stage.log, runs, missed_in_record(stage))
    problems, figures = check(runs, stage.pauses, excused)
    print(f"\n{name}, seed {SEED}: {len(stage.faults)} faults; {work}: {figures}")
    return problems


@contextmanager
def requests_to(ports):
    """Keep asking each port for an export; counts the status codes."""
    answers, is_over = [], threading.Event()

    def ask(port):
        while not is_over.wait(0.2):
            answers.append(machines.post(port, "ann", seconds=5))

    with ThreadPoolExecutor() as threads:
        askers = [threads.submit(ask, port) for port in ports]
        try:
            yield answers
        finally:
            is_over.set()
    for asker in askers:
        asker.result()


@pytest.mark.parametrize("framework", ["fastapi", "flask"])
@pytest.mark.lasts(seconds=50)
def test_a_web_application_under_faults(stage, framework):
    """Its job keeps every promise, and its locked requests never overlap."""
    ports = free_ports(2)
    stage.machines += [machines.web(stage, framework, port) for port in ports]
    with requests_to(ports) as answers:
        stage.wait(lambda: 200 in answers, "an export succeeds")
        endure(stage, framework)
    assert verdict(stage, framework, "exports") == []
    print(f"status codes (0: no answer): {dict(Counter(answers))}")


@pytest.mark.lasts(seconds=50)
def test_celery_under_faults(stage):
    """Each occurrence is sent once, and runs or is reported; tasks sent by hand wait their turn."""
    url = machines.broker(stage)
    stage.machines += [machines.celery(stage, url, name) for name in ("one", "two")]
    stage.current_run("invoices")
    environ = stage.machines[0].services[0].environ
    stage.callback(stage.start(Program([sys.executable, "-c", BY_HAND], environ)).kill)
    by_hand = lambda: [run for run in stage.journal.runs("invoices") if not run.due]
    stage.wait(lambda: sum(run.has_ended for run in by_hand()) == 2, "both tasks have run")
    endure(stage, "celery")


@pytest.mark.lasts(seconds=50)
def test_apscheduler_under_faults(stage):
    """Three schedulers run each occurrence once, or log the gap."""
    stage.machines += [machines.apscheduler(stage) for _ in range(3)]
    endure(stage, "apscheduler")


@pytest.mark.lasts(seconds=50)
def test_cron_and_a_timer_under_faults(stage):
    """A machine with the crontab and one with the timer run each occurrence once."""
    lines = machines.crontab(stage), machines.unit(stage, "invoices.service")
    stage.machines += [Machine(each_second=line) for line in lines]
    endure(stage, "cron and timer")


@pytest.mark.lasts(seconds=50)
def test_a_systemd_service_under_faults(stage):
    """One of three machines runs the mailer, and it always comes back."""
    stage.machines += [Machine([machines.unit(stage, "mailer.service")]) for _ in range(3)]
    endure(stage, "systemd", "mailer")


def test_the_commands_without_quorate_are_found_out(stage):
    """Their journal shows overlaps, repeats and a killed run that nobody reports."""
    line = machines.unit(stage, "invoices.service")
    line = Program(line.command[line.command.index("--") + 1 :])
    stage.machines += [Machine(each_second=line), Machine(each_second=line)]

    def has_all_problems():
        if int(time.time()) % 3 == 0:
            send_to_all(
                [pid for machine in stage.machines for pid in machine.pids()], signal.SIGKILL
            )
        problems, _ = check(stage.journal.runs("invoices"), [], [])
        kinds = {problem.partition(":")[0] for problem in problems}
        return kinds == {"overlap", "twice", "skipped in silence"}

    stage.wait(has_all_problems, "the check finds all three kinds of problem")
    verdict(stage, "without quorate", "invoices")


def test_a_gap_without_a_log_line_needs_a_killed_claim_and_the_count():
    """Occurrence 2 lies before a claim whose process died, and 5 before none."""
    log = (
        "the run due at 1970-01-01T00:00:03+00:00 was interrupted: 'vm:1' died or lost its hold\n"
        "missed 1 occurrence, due at 1970-01-01T00:00:04+00:00"
    )
    runs = [Run("invoices", due, 1, 0.0, 0.0) for due in (1, 6)]
    assert [only_counted(log, runs, missed) for missed in (1, 2, 3)] == [set(), {2}, {2}]
    assert not only_counted(log, [*runs, Run("invoices", 3, 1, 0.0, 0.0)], 3)


@pytest.mark.parametrize("framework", ["fastapi", "flask"])
def test_busy_is_409_and_unreachable_is_503(tmp_path, framework):
    """A request learns which of the two it is, and succeeds again once the cause is gone."""
    (port,) = free_ports(1)
    with ThreadPoolExecutor() as threads, Stage(tmp_path, session_seconds=60) as stage:
        stage.machines.append(machines.web(stage, framework, port))
        stage.wait(lambda: machines.post(port, "ann") == 200, "an export succeeds")
        is_served = lambda: machines.post(port, "slow & ü") == 200
        slow = threads.submit(wait_until, is_served, PATIENCE, "the slow export succeeds")
        stage.current_run("exports")
        stage.wait(lambda: machines.post(port, "slow & ü") == 409, "the lock is busy")
        if framework == "fastapi":
            stage.wait(lambda: machines.post(port, "bob") == 200, "another customer is served")
        (stage.home / "finish").touch()
        slow.result()
        stage.cluster.kill_all()
        assert machines.post(port, "ann") == 503
        stage.cluster.start()
        stage.wait(lambda: machines.post(port, "ann") == 200, "an export succeeds again")


@pytest.mark.parametrize("framework", ["fastapi", "flask"])
def test_workers_start_during_an_outage(stage, framework):
    """They answer 503, and run the job when the nodes are back; a failed start ends the server."""
    (port,) = free_ports(1)
    machine = machines.web(stage, framework, port)
    (server,) = machine.services
    server.environ["QUORATE_SERVERS"] = f"quorate://{stage.cluster.servers}?request_timeout_ms=2000"
    stage.cluster.kill_all()
    stage.callback(stage.start(server).kill)
    stage.wait(
        lambda: machines.post(port, "ann") == 503 or server.process.poll() is not None, "503"
    )
    assert server.process.poll() is None, stage.log
    stage.cluster.start()
    stage.current_run("invoices")
