"""Periodic jobs."""

import asyncio
import contextvars
import logging
import queue
import threading
import time
from datetime import timedelta
from itertools import count, pairwise

import pytest

import quorate
from quorate import CREATOR_ACL, READ_ACL
from quorate.protocol import job_record
from support.behaviour import behaviour
from support.harness import PATIENCE

PATH = "/jobs/mail"


async def record_of(client, path):
    await client.sync(path)
    return job_record.decode((await client.get(f"{path}/__job__")).data)


class Gate:
    """Work in a thread that goes on until the test lets it end."""

    def __init__(self):
        self.runs, self.may_end = queue.Queue(), threading.Event()

    def __call__(self, run):
        self.runs.put(run)
        assert self.may_end.wait(PATIENCE)

    def next(self):
        return self.runs.get(timeout=PATIENCE)


@behaviour(short="secured-blocking")
async def test_processes_share_the_occurrences_across_takeovers(site, ann, bob):
    """With ``missed="all"`` each occurrence runs once, in order, whoever leads."""
    dues = []
    jobs = [
        await each.job(PATH, lambda run: dues.append(run.due), every_ms=20, missed="all").open()
        for each in (ann, bob)
    ]
    for turn in range(4):
        if turn == 2:
            await site.move()
        seen = len(dues)
        await site.until(lambda seen=seen: len(dues) > seen + 2)
        await jobs[turn % 2].close()
        await jobs[turn % 2].open()
    for job in jobs:
        await job.close()
    await site.queued(ann, PATH, 1)
    assert {b - a for a, b in pairwise(dues)} == {timedelta(milliseconds=20)}
    record = await record_of(ann, PATH)
    assert (record.last.outcome, record.missed, record.error) == ("ok", 0, None)


@behaviour()
async def test_a_run_writes_under_its_hold_and_sees_the_context(site, ann, caplog):
    """``run.hold`` guards a transaction during the run, and refuses one afterwards."""
    tenant = contextvars.ContextVar("tenant")
    runs = []

    async def work(run):
        if not runs:
            await site.move()
        async with ann.transaction(under=run.hold) as change:
            change.set(PATH, tenant.get())
        runs.append(run)

    tenant.set(b"ann")
    async with ann.job(PATH, work, every_ms=20):
        await site.until(lambda: len(runs) > 1)
        with pytest.raises(quorate.HoldLostBefore):
            await work(runs[0])
    assert (await ann.get(PATH)).data == b"ann"
    failures = [each.exc_info[1] for each in caplog.records if each.exc_info]
    assert not any(isinstance(each, AssertionError) for each in failures), "the move has failed"


@pytest.mark.parametrize("error", [KeyError(1), SystemExit(3), asyncio.CancelledError()], ids=repr)
@behaviour()
async def test_an_exception_is_logged_and_the_next_occurrence_runs(site, ann, caplog, error):
    """Whatever the work raises ends only that run."""
    calls, again = count(), []

    async def work(_run):
        if not next(calls):
            await site.move()
            raise error
        again.append(True)

    async with ann.job(PATH, work, every_ms=20):
        await site.until(lambda: again)
    (logged,) = [each for each in caplog.records if each.levelno == logging.ERROR]
    assert (logged.name, logged.exc_info[1]) == ("quorate.work", error)
    record = await record_of(ann, PATH)
    assert (record.last.outcome, type(error).__name__ in record.error.text) == ("ok", True)


@behaviour()
async def test_the_job_outlives_its_znodes(site, ann, caplog):
    """It goes on after its record and its contender were deleted, and says that the record was."""
    gate = Gate()
    async with ann.job(PATH, gate, every_ms=20):
        first = await site.in_thread(gate.next)
        await site.move()
        for name in await ann.children(PATH):
            await ann.delete(f"{PATH}/{name}", missing_ok=True)
        gate.may_end.set()
        assert (await site.in_thread(gate.next)).due > first.due
    assert "its record was deleted" in caplog.text


@behaviour()
async def test_the_record_is_as_protected_as_its_path(site, ann, bob):
    """Whoever could write it could repeat or skip runs."""
    await ann.authenticate("digest", "ann:secret")
    await ann.ensure("/jobs")
    await ann.create(PATH, acl=[*CREATOR_ACL, *READ_ACL])
    async with ann.job(PATH, print, every_ms=3_600_000):
        await site.until(lambda: bob.exists(f"{PATH}/__job__"))
    await site.move()
    assert (await record_of(bob, PATH)).schedule == "every 1h"
    with pytest.raises(quorate.NoAuth):
        await bob.set(f"{PATH}/__job__", b"")


@behaviour()
async def test_another_client_operates_a_job(site, ann, bob):
    """A pause and the history last through a move; a thread is stopped at its time limit."""
    attempts, job = [], bob.job(PATH)

    def work(run):
        attempts.append(run.attempt)
        while run.attempt == 1:
            time.sleep(0.01)

    async with ann.job(PATH, work, cron="0 0 29 2 *", retries=1, timeout_ms=200):
        await job.run_now()
        await site.until(lambda: attempts == [1, 2])
        assert await job.pause()
        await site.move()
        with pytest.raises(quorate.Refused, match="is paused"):
            await job.run_now()
        assert await job.resume()
    retry, first = await job.history()
    assert (retry.attempt, first.outcome, first.cause) == (2, "failed", "request")
    assert (first.error, "in work" in first.where) == ("the run exceeded timeout_ms=200", True)
