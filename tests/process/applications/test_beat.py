"""The commands of docs/guides/celery.md, with real beats, a worker and Redis."""

import re
import shutil
import signal
import sys
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

import quorate
from quorate.protocol import job_record
from support.harness import PATIENCE
from support.ports import HOST, free_ports
from support.programs import Programs
from support.signals import send_signal

pytestmark = pytest.mark.process

BEAT = "celery -A tasks beat -S quorate.beat.Scheduler --loglevel info"
JOBS = "/jobs/celery/shop"


@pytest.fixture
def programs(tmp_path, hosts):
    if not (redis := shutil.which("redis-server")):
        pytest.skip("no redis-server here: make applications")
    (port,) = free_ports(1)
    environ = {
        "QUORATE_SERVERS": f"quorate://{hosts}?session_timeout_ms=2000",
        "CELERY_BROKER_URL": f"redis://{HOST}:{port}",
    }
    with Programs("guides/celery.md", "beat", tmp_path, **environ) as made:
        made.start(redis, "--bind", HOST, "--port", str(port), "--save", "")
        made.wait(lambda: "Ready to accept connections" in made.log, "Redis listens")
        yield made


def test_each_occurrence_is_sent_once_across_a_pause_a_kill_and_a_deployment(programs, hosts):
    """The entries keep their arguments, options and time zone, and no beat writes a file."""
    tasks, beats = programs.home / "tasks.py", {}

    def deploy(old, new):
        tasks.write_text(tasks.read_text().replace(old, new))

    def start_beat():
        beat = programs.start(*programs.shown(BEAT))
        beats[beat.pid] = beat

    def sent():
        return re.findall(r"Sending due task stock .*, due at (\S+)", programs.log)

    def record(entry):
        if client.exists(path := f"{JOBS}/{entry}/{job_record.NAME}"):
            return job_record.decode(client.get(path).data)
        return None

    def sender(other_than=None):
        """The beat that has just completed a send."""
        count = len(sent())

        def found():
            last = len(sent()) > count and record("stock").last
            beat = last and last.outcome == "ok" and beats[int(last.by.rpartition(":")[2])]
            return beat is not other_than and beat

        return programs.wait(found, "a beat sends")

    def wait_for_candidates(count):
        contenders = client.lock(f"{JOBS}/stock").contenders
        programs.wait(lambda: len(contenders()) == count, f"{count} beats have the job")

    deploy("seconds=30", "seconds=0.5")
    deploy("{to}", "{to} by {send_report.request.delivery_info['routing_key']}")
    programs.start(*programs.shown("celery -A tasks worker -Q celery,mail"), "--pool=solo")
    start_beat()
    start_beat()
    with quorate.connect_sync(hosts) as client:
        wait_for_candidates(2)
        paused = sender()
        send_signal(paused.pid, signal.SIGSTOP)
        killed = sender(other_than=paused)
        paused.send_signal(signal.SIGCONT)
        wait_for_candidates(2)
        killed.kill()
        assert sender(other_than=killed) is paused

        deploy('["berlin"]', '["hamburg"]')
        start_beat()
        wait_for_candidates(2)
        due = datetime.fromtimestamp(record("report").next_due_ms / 1000, ZoneInfo("Europe/Berlin"))
        assert (due.hour, due.minute) == (7, 30) and due.weekday() < 5
        paused.terminate()
        assert paused.wait(PATIENCE) == 0
        last = sender(other_than=paused)
        programs.run(f"quorate jobs run {JOBS}/report")
        programs.wait(lambda: "report to sales by mail" in programs.log, "the report is sent")
        last.terminate()
        assert last.wait(PATIENCE) == 0

    # The kill may have come between a line of the log and its send.
    programs.wait(lambda: "stock in hamburg" in programs.log, "the new arguments arrive")
    programs.wait(lambda: programs.log.count("the stock in") >= len(sent()) - 1, "all tasks run")
    assert programs.log.count("the stock in") <= len(sent()) == len(set(sent()))
    assert "stock in berlin" in programs.log and not list(programs.home.glob("celerybeat*"))


def test_the_beat_of_a_killed_worker_stops(programs, hosts):
    """Celery leaves it running, and it would keep its entries from the next deployment."""
    command = "celery -A tasks worker --beat --scheduler quorate.beat.Scheduler --pool=solo"
    worker = programs.start(sys.executable, "-m", *command.split())
    with quorate.connect_sync(hosts) as client:
        contenders = client.lock(f"{JOBS}/stock").contenders
        programs.wait(contenders, "its beat has the job")
        worker.kill()
        programs.wait(lambda: not contenders(), "its beat has left")
    assert "its worker has died" in programs.log
