"""``client.job`` with ``async`` work, among cancellations, outages, quotas and wrong clocks."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

import quorate
from quorate import State
from quorate.protocol import job_record
from quorate.protocol.job_record import JobRecord
from support.virtual_time import in_virtual_time, until

PATH = "/jobs/report"
NO_CREATE = [
    quorate.AclEntry(quorate.Permission.READ | quorate.Permission.DELETE, "world", "anyone")
]


@pytest.fixture
def runs():
    """Its ``put`` is a job's work."""
    return asyncio.Queue()


@in_virtual_time()
async def test_a_run_whose_task_is_cancelled_is_interrupted(client, runs, caplog):
    """``asyncio.run`` does that at its end; the work has not failed, and the job goes on."""

    async def work(run):
        await runs.put(asyncio.current_task())
        await asyncio.sleep(1)

    async with client.job(PATH, work, every_ms=5_000):
        (await runs.get()).cancel()
        await asyncio.sleep(1)
        record = job_record.decode((await client.get(f"{PATH}/__job__")).data)
        await runs.get()
    assert record.last.outcome == "interrupted"
    assert "failed" not in caplog.text


@in_virtual_time()
async def test_a_cancelled_block_waits_for_the_run(client):
    """However often it is cancelled, the run is not, and its end is recorded."""
    began, may_end, ended = asyncio.Event(), asyncio.Event(), []

    async def work(run):
        began.set()
        await may_end.wait()
        ended.append(run.hold.is_sure)

    async def serve():
        async with client.job(PATH, work, every_ms=20):
            await asyncio.Event().wait()

    task = asyncio.create_task(serve())
    await began.wait()
    for _ in range(3):
        task.cancel()
        await client.sync("/")
    assert not task.done()
    may_end.set()
    await asyncio.wait([task])
    assert (task.cancelled(), ended) == (True, [True])
    assert job_record.decode((await client.get(f"{PATH}/__job__")).data).last.outcome == "ok"


@in_virtual_time()
async def test_opening_does_not_wait_for_an_outage_to_end(cluster, client, runs):
    """The job begins when the node is back."""
    with cluster.stop():
        await until(lambda: client.state is State.SUSPENDED)
        async with asyncio.timeout(5):
            await (await client.job(PATH, runs.put, every_ms=20).open()).close()
            job = await client.job(PATH, runs.put, every_ms=20).open()
        assert runs.empty()
    await runs.get()
    await job.close()


@pytest.mark.parametrize("below", ["", "/__job__"])
@in_virtual_time()
async def test_a_missing_right_is_raised_at_the_start(client, below):
    """A process that may not write the path or the record learns that before it leads."""
    await client.ensure(f"{PATH}/__job__")
    async with client.lock(PATH):
        await client.set_acl(PATH + below, quorate.READ_ACL if below else NO_CREATE)
        with pytest.raises(quorate.NoAuth):
            await client.job(PATH, print, every_ms=20).open()


@in_virtual_time()
async def test_a_clock_that_is_a_year_ahead_is_overruled(cluster, client, runs, caplog):
    """The job goes by the cluster's date, and leaves a record that was dated by such a clock."""
    year_ms, now_ms = 365 * 86_400_000, client._engine.wall_ms()
    cluster.set_clock(client, ahead_ms=year_ms)
    record = job_record.encode(JobRecord("every 20ms", now_ms + year_ms))
    await client.create(f"{PATH}/__job__", record, make_parents=True)
    async with client.job(PATH, runs.put, every_ms=20):
        assert abs((await runs.get()).due.timestamp() - now_ms / 1000) < 1
    assert "going by the cluster's" in caplog.text
    assert "a clock was or is wrong" in caplog.text


@in_virtual_time()
async def test_a_full_quota_is_logged_and_outlasted(client, runs, caplog):
    """The job opens all the same, and runs once there is room."""
    await client.ensure(PATH)
    for name, data in (("limits", b"count=-1,bytes=-1;countHardLimit=1"), ("stats", b"")):
        await client.update(f"/zookeeper/quota{PATH}/zookeeper_{name}", lambda _, data=data: data)
    async with client.job(PATH, runs.put, every_ms=20):
        await until(lambda: "keeps trying" in caplog.text)
        assert runs.empty()
        await client.delete(f"/zookeeper/quota{PATH}", recursive=True)
        await runs.get()


@in_virtual_time()
async def test_the_runs_of_the_repeated_hour_differ(client, runs):
    """``run.due`` is meant as a key, and Python compares times of one zone without their offset."""
    first_ms = int(datetime(2019, 10, 27, 0, tzinfo=UTC).timestamp()) * 1000
    record = JobRecord("every 1h", first_ms - 1)
    await client.create(f"{PATH}/__job__", job_record.encode(record), make_parents=True)
    async with client.job(PATH, runs.put, every_ms=3_600_000, zone="Europe/Berlin", missed="all"):
        dues = [(await runs.get()).due for _ in range(2)]
    assert [due.hour for due in dues] == [2, 2]
    assert len(set(dues)) == 2
    assert dues[1] - dues[0] == timedelta(hours=1)


@in_virtual_time()
async def test_a_cron_line_runs_again_and_again(client, runs):
    """Here at each full second."""
    async with client.job(PATH, runs.put, cron="* * * * * *"):
        first, second = [(await runs.get()).due for _ in range(2)]
    assert (second - first, first.microsecond) == (timedelta(seconds=1), 0)


@in_virtual_time()
async def test_a_long_period_refuses_a_zone(client):
    """Its user expects local midnight."""
    with pytest.raises(quorate.UsageError, match="cron="):
        client.job(PATH, print, every_ms=86_400_000, zone="Europe/Berlin")


@in_virtual_time(groups=3)
async def test_a_job_runs_on_through_moves(client):
    """The run in progress is not interrupted, and no occurrence runs twice."""
    runs, moved = asyncio.Queue(), asyncio.Event()

    async def work(run):
        await runs.put(("began", run.due))
        await moved.wait()
        await runs.put(("ended", run.due))

    async with client.job("/jobs/one", work, every_ms=1_000):
        _, due = await runs.get()
        for group in (2, 3):
            await client.move("/jobs", group=group)
        moved.set()
        assert await runs.get() == ("ended", due)
        what, next_due = await runs.get()
        assert (what, next_due > due) == ("began", True)
