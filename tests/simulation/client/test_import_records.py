"""An import tells quorate's records from data, and no job repeats a run for a lost record."""

import asyncio
from dataclasses import dataclass, field

import pytest

import quorate
from quorate.cli.importing import roles
from quorate.objects.classes import register
from simulation.client.test_import_backup import backup, bring, contents
from support.mutants import catches, rewritten
from support.virtual_time import in_virtual_time

RECORD = "/app/bill/__job__"
LOOKALIKES = {
    "/app/__job__": b"painter",
    "/app/__job__/paused": b"no",
    "/app/__caches__/images": b"",
    "/app/actors/.secret": b"who plays the butler",
    "/app/actors/Tom": b"19620703",
    "/app/actors/Tom/1/state": b"Ohio",
    "/app/actors/Tom/1/inbox/kate-1": b"hello",
    "/app/actors/Tom/1/alarms/7-kate": b"",
    "/app/actors/Tom/1/trials/kate": b"won",
    "/app/actors/Tom/1/receipts/" + "0" * 32: b"paid",
    "/app/door-lock-0000000001.delay5": b"",
}


@dataclass
class Printer:
    jobs: list[str] = field(default_factory=list)
    last_id: int = 0
    data_bytes: int = 0

    @quorate.command
    def put(self) -> int:
        self.jobs.append("page")
        return len(self.jobs)


@catches(
    rewritten(roles.roles_of, "parent in led or job_record.decode(data)", "True"),
    rewritten(roles.roles_of, " and inner[path][1] in kinds", ""),
)
@in_virtual_time(objects=(register(Printer),))
async def test_what_only_looks_like_a_record_is_data(cluster, client):
    """It comes back after a delete or an overwrite, as does a class with a queue's fields."""
    for path, data in LOOKALIKES.items():
        await client.create(path, data, make_parents=True)
    await client.object("/app/printer", Printer).put()
    saved, before = backup(cluster), contents(cluster)
    await client.delete("/app", recursive=True)
    assert not (await bring(cluster, saved)).rest
    assert contents(cluster) == before
    for path in LOOKALIKES:
        await client.set(path, b"20000101")
    assert not (await bring(cluster, saved, overwrites=True)).rest
    assert contents(cluster) == before


def opened(client, runs):
    async def work(run):
        runs.append(run.due)

    return client.job("/app/bill", work, every_ms=1_000, missed="all")


@in_virtual_time()
async def test_the_record_of_a_paused_job_is_skipped_with_its_pause(cluster, client):
    """Even an operator who names the record overwrites none."""
    async with opened(client, runs := []) as job:
        await asyncio.sleep(2)
        await job.pause()
        saved = backup(cluster)
        await job.resume()
        await asyncio.sleep(4)
        assert list((await bring(cluster, saved, overwrites=True)).rest) == [
            RECORD,
            f"{RECORD}/paused",
        ]
        report = await bring(cluster, saved, RECORD, overwrites=True)
        assert "never overwritten" in report.rest[RECORD]
        assert not await job.resume()
        await asyncio.sleep(4)
    assert len(runs) == len(set(runs)) > 8


@pytest.mark.parametrize("how", ["import", "set", "set under a leader"])
@catches("trusts-a-copied-record")
@in_virtual_time()
async def test_an_old_copy_of_its_record_makes_a_job_repeat_nothing(cluster, client, how):
    """The job goes on from the date of the copy."""
    async with opened(client, runs := []):
        await asyncio.sleep(2.5)
        saved, old = backup(cluster), await client.get(RECORD)
        await asyncio.sleep(4)
        if how == "set under a leader":
            await client.set(RECORD, old.data)
            await asyncio.sleep(2)
    if how == "import":
        await client.delete("/app", recursive=True)
        assert not (await bring(cluster, saved, RECORD)).rest
    elif how == "set":
        await client.set(RECORD, old.data)
    async with opened(client, runs):
        await asyncio.sleep(3)
    assert len(runs) == len(set(runs)) > 7


@catches("claims-by-its-own-clock")
@in_virtual_time()
async def test_a_job_whose_record_is_deleted_repeats_nothing_although_clocks_differ(
    cluster, client
):
    """The first leader's clock is ahead, and that of the second is behind."""
    runs, wall_ms = [], client._engine.wall_ms
    for ahead_ms in (5_000, -5_000):
        other = cluster.connect()
        other._engine.wall_ms = lambda ahead_ms=ahead_ms: wall_ms() + ahead_ms
        async with other, opened(other, runs):
            await asyncio.sleep(12)
        await client.delete("/app", recursive=True)
    assert len(runs) == len(set(runs)) > 15
