"""``quorate lock --once-per`` on a real node; the unit tests have the calendar."""

import signal
from contextlib import suppress

import pytest

import quorate
from quorate.protocol import job_record
from support.harness import PATIENCE, wait_until
from support.lock_commands import HOLD, finish, line, sessions

pytestmark = pytest.mark.process

ONCE = "lock --once-per 1h /a"
RECORD = f"/a/{job_record.NAME}"
HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def no_record(client):
    with suppress(quorate.NoNode):
        client.delete(RECORD)


def record(client):
    return job_record.decode(client.get(RECORD).data)


def move_last_run(client, by_ms):
    old = record(client)
    last = old.last._replace(due_ms=old.last.due_ms + by_ms, started_ms=old.last.started_ms + by_ms)
    client.set(RECORD, job_record.encode(old._replace(last=last)))


def test_one_of_several_runs_the_command(start, client):
    """The others exit with 0 and without output, during its run and afterwards."""
    processes = [start(f"{ONCE} --note web-{number}", HOLD) for number in range(3)]
    wait_until(lambda: [each.poll() for each in processes].count(0) == 2, PATIENCE, "two skip")
    (runner,) = [each for each in processes if each.poll() is None]
    assert line(runner) == "held"
    assert record(client).last.outcome == job_record.RUNNING
    assert finish(runner, b"\n") == (0, "", "")
    assert [finish(each) for each in processes if each is not runner] == [(0, "", "")] * 2
    last = record(client).last
    assert (last.outcome, last.by) == (job_record.OK, f"web-{processes.index(runner)}")
    code, out, err = finish(start(f"{ONCE} -v", "echo ran"))
    assert (code, out, f"{last.by} has run the command" in err) == (0, "", True)


def test_a_run_that_fails_or_dies_uses_up_its_period(start, client):
    """The record says so, and the next period runs."""
    assert finish(start(ONCE, "exit 3"))[0] == 3
    assert (record(client).last.outcome, record(client).error.text) == ("failed", "exit code 3")
    assert finish(start(ONCE, "echo ran")) == (0, "", "")
    move_last_run(client, -HOUR_MS)
    process = start(f"{ONCE} --note web-1", HOLD)
    assert line(process) == "held"
    process.kill()
    wait_until(lambda: not sessions(client), PATIENCE, "its session ends")
    assert finish(start(ONCE, "echo ran")) == (0, "", "")
    move_last_run(client, -HOUR_MS)
    process = start(ONCE, HOLD)
    assert line(process) == "held"
    assert "web-1 died" in record(client).error.text
    process.terminate()
    assert process.wait(PATIENCE) == -signal.SIGTERM
    assert record(client).last.outcome == job_record.INTERRUPTED


def test_a_run_that_lasts_into_the_next_period(start, client):
    """A start says that it skips, and leaves the period to a later one, or to one that waits."""
    first = start(ONCE, HOLD)
    assert line(first) == "held"
    move_last_run(client, -HOUR_MS)
    code, out, err = finish(start(ONCE, "echo ran"))
    assert (code, out, "earlier period" in err) == (0, "", True)
    waiter = start(f"{ONCE} --wait 5m", "echo ran")
    wait_until(lambda: len(sessions(client)) == 2, PATIENCE, "it waits")
    assert finish(first, b"\n")[0] == 0  # its outcome comes too late for the changed record
    assert finish(waiter) == (0, "ran\n", "")


@pytest.mark.short
def test_a_holder_that_does_not_run_the_command_is_no_reason_to_skip(start, client):
    """It may be another start that dies before it claims the period."""
    with client.lock("/a"):
        process = start(ONCE, "echo ran")
        wait_until(lambda: len(sessions(client)) == 2, PATIENCE, "it waits")
    assert finish(process) == (0, "ran\n", "")


def test_foreign_data_is_not_overwritten(start, client):
    """Nothing runs, and the exit code is not 0."""
    client.ensure(RECORD)
    client.set(RECORD, b"mine")
    code, out, err = finish(start(ONCE, "echo ran"))
    assert (code, out, RECORD in err, client.get(RECORD).data) == (125, "", True, b"mine")


def test_the_record_is_as_protected_as_its_path(start, client):
    """Whoever could write it could run the command twice in a period."""
    ann = quorate.AclEntry.digest("ann", "secret")
    client.create("/protected", acl=[ann, *quorate.READ_ACL])
    process = start("lock --once-per 1h --auth ann:secret /protected", "echo ran")
    assert finish(process) == (0, "ran\n", "")
    with pytest.raises(quorate.NoAuth):
        client.set(f"/protected/{job_record.NAME}", b"")


def test_a_paused_job_does_not_run_its_command(start, client):
    """Its history has both runs, and only cron can start it."""
    assert finish(start(ONCE, "exit 3"))[0] == 3
    move_last_run(client, -HOUR_MS)
    job = client.job("/a")
    with pytest.raises(quorate.Refused, match="run its command yourself"):
        job.run_now()
    job.pause()
    assert finish(start(ONCE, "echo ran")) == (0, "", "")
    job.resume()
    assert finish(start(ONCE, "echo ran")) == (0, "ran\n", "")
    assert [run.error for run in job.history()] == ["", "exit code 3"]


def test_a_full_quota_shortens_the_history_and_the_command_runs(start, client):
    """It may be the command that frees the space."""
    assert finish(start(ONCE, "true"))[0] == 0
    move_last_run(client, -HOUR_MS)
    limit = b"count=-1,bytes=-1;byteHardLimit=%d" % (len(client.get(RECORD).data) + 100)
    for name, data in (("limits", limit), ("stats", b"")):
        client.create(f"/zookeeper/quota/a/zookeeper_{name}", data, make_parents=True)
    try:
        assert finish(start(ONCE, "echo ran")) == (0, "ran\n", "")
    finally:
        client.delete("/zookeeper/quota/a", recursive=True)
    assert [run.outcome for run in client.job("/a").history()] == ["ok"]
