"""``quorate jobs`` on a real node."""

import json
import threading

import pytest
from click.testing import CliRunner

import quorate
from quorate.cli.main import cli
from quorate.protocol.job_record import Failure, JobRecord, Occurrence, encode
from support.harness import PATIENCE, run_quorate, wait_until

pytestmark = pytest.mark.process

NEW = encode(JobRecord("every 1h"))


@pytest.fixture
def client(hosts):
    with quorate.connect_sync(hosts, session_timeout_ms=40_000) as opened:
        opened.ensure("/")
        yield opened


def jobs(hosts, *arguments):
    """The exit code, each job's state, and the whole answer."""
    result = CliRunner().invoke(cli, ["jobs", "--servers", hosts, "--json", *arguments])
    found = json.loads(result.stdout)
    return result.exit_code, {job["path"]: job["state"] for job in found["jobs"]}, found


@pytest.mark.short
def test_a_run_is_healthy_only_while_its_process_holds_the_job(hosts, client):
    """The same record, with another process waiting, is a death."""
    started, may_end = threading.Event(), threading.Event()

    def work(_run):
        started.set()
        may_end.wait(PATIENCE)

    assert jobs(hosts)[:2] == (1, {})
    with client.job("/jobs/mail", work, every_ms=50, note=b"web-1"):
        assert started.wait(PATIENCE)
        code, states, found = jobs(hosts, "/jobs/")
        running = client.get("/jobs/mail/__job__").data
        may_end.set()
    assert (code, states) == (0, {"/jobs/mail": "running"})
    (job,) = found["jobs"]
    assert (job["schedule"], job["last"]["by"], job["processes"]) == ("every 50ms", "web-1", 1)
    client.set("/jobs/mail/__job__", running)
    with client.lock("/jobs/mail"):
        assert jobs(hosts, "/jobs/mail")[:2] == (1, {"/jobs/mail": "died"})


def test_a_job_of_cron_is_healthy_between_its_runs(hosts):
    """Unless --strict asks for a process; a failed run is not."""
    for path, program in (("/good", "true"), ("/bad", "false")):
        run_quorate("lock", "--servers", hosts, "--once-per", "1h", path, "--", program)
    assert jobs(hosts, "/good")[:2] == (0, {"/good": "unattended"})
    assert jobs(hosts, "/good", "--strict")[0] == 4
    assert jobs(hosts)[:2] == (1, {"/bad": "failed", "/good": "unattended"})


def test_an_incomplete_search_is_not_a_success(hosts, client):
    """A large or private directory is reported, and hides nothing beside it."""
    only_ann = [quorate.AclEntry.digest("ann", "secret")]
    client.create("/z/deep/below/__job__", NEW, make_parents=True)
    for number in range(20):
        client.create(f"/big/{number}/__job__", NEW, make_parents=True)
    code, states, found = jobs(hosts, "--znodes-max", "22")
    assert (code, list(states), found["truncated"]) == (3, ["/z/deep/below"], True)
    assert jobs(hosts)[0] == 0
    client.set_acl("/big", only_ann)
    code, states, found = jobs(hosts)
    assert (code, list(states), found["denied"]) == (3, ["/z/deep/below"], ["/big"])
    client.set_acl("/z/deep/below/__job__", only_ann)
    assert jobs(hosts, "/z")[:2] == (3, {"/z/deep/below": "hidden"})
    code, states, _ = jobs(hosts, "--auth", "ann:secret")
    assert (code, len(states)) == (0, 21)


def test_the_table_has_local_times_and_no_control_characters(hosts, client):
    """Whatever the record contains."""
    text = "a\x1b[2J\nb"
    last = Occurrence(0, 1_000, text, 1, "ok", 2_000)
    record = JobRecord(text, 0, 60_000, last, Failure(0, text), missed=2)
    client.create("/old/__job__", encode(record), make_parents=True)
    done = run_quorate("jobs", QUORATE_SERVERS=hosts, TZ="EAST-2")
    shown = r"a\x1b[2J\nb"
    assert [" ".join(line.split()) for line in done.stdout.splitlines()] == [
        "job state schedule last run outcome by next run processes",
        f"/old overdue {shown} 1970-01-01 02:00:01 ok {shown} 1970-01-01 02:01:00 0",
        "",
        "/old: its next run is late: no process is there to run it",
        f"/old: last error, 1970-01-01 02:00:00: {shown}",
        "/old: occurrences missed so far: 2",
    ]
    assert (done.returncode, done.stderr) == (1, "")


def test_a_process_that_cannot_record_an_end_has_not_died(server, request, caplog):
    """It keeps the job while a quota or the cap on data refuses its record, and then goes on."""
    path, started, may_end = f"/{request.node.name}", threading.Semaphore(0), threading.Event()

    def work(_run):
        started.release()
        may_end.wait(PATIENCE)

    with quorate.connect_sync(server.hosts) as client, client.job(path, work, every_ms=50):
        assert started.acquire(timeout=PATIENCE)
        for name, data in (("limits", b"count=-1,bytes=-1;byteHardLimit=1"), ("stats", b"")):
            client.update(f"/zookeeper/quota{path}/zookeeper_{name}", lambda _, data=data: data)
        may_end.set()
        wait_until(lambda: "keeps trying" in caplog.text, PATIENCE, "the complaint")
        client.sync()
        _, states, found = jobs(server.hosts, path)
        client.delete(f"/zookeeper/quota{path}", recursive=True)
        assert (states, found["jobs"][0]["processes"]) == ({path: "running"}, 1)
        assert started.acquire(timeout=PATIENCE)


def test_a_job_is_run_paused_and_resumed_and_shows_its_history(hosts, client):
    """An error's text stays text."""

    def work(_run):
        raise ValueError("no \x1b[31mpaper")

    def ask(*words):
        return CliRunner().invoke(cli, ["jobs", "--servers", hosts, *words])

    with client.job("/mail", work, every_ms=2_000_000_000, note=b"web-1"):
        assert "is requested" in ask("run", "/mail").stdout
        wait_until(lambda: jobs(hosts)[1] == {"/mail": "failed"}, PATIENCE, "the run")
        heading, run, error, place = ask("history", "/mail").stdout.splitlines()
        assert heading.split()[:3] == ["started", "took", "outcome"]
        assert {"failed", "request", "web-1"} <= set(run.split())
        assert (error, place[-8:]) == ("    ValueError: no \\x1b[31mpaper", " in work")
        assert ask("pause", "/mail").stdout == "/mail is paused\n"
        assert jobs(hosts)[:2] == (0, {"/mail": "paused"})
        assert jobs(hosts, "--strict")[0] == 4
        refused = run_quorate("jobs", "run", "/mail", "--servers", hosts)
        assert (refused.returncode, "resume it first" in refused.stderr) == (1, True)
        found = json.loads(ask("resume", "/mail", "--json").stdout)
    assert (found["changed"], found["paused"], len(found["history"])) == (True, False, 1)
    assert [ask(*words).exit_code for words in (["run"], ["stop", "/mail"])] == [2, 2]
