"""Operating a job: run now, pause, history, retries, time limits, and the spread over processes."""

import asyncio
import threading
from collections import Counter
from contextlib import AsyncExitStack, contextmanager, suppress
from datetime import timedelta
from functools import partial
from itertools import pairwise

import pytest

import quorate
from quorate.client.core import requests
from quorate.client.core.jobs.agenda import Agenda, Orders
from quorate.client.core.jobs.job import JobCore
from quorate.client.core.jobs.share import JobShare
from quorate.client.jobs.schedule import Every
from quorate.client.recipes.job import Job
from quorate.lab.mutants.mutant import Patches
from quorate.protocol import job_record
from simulation.client.test_restores import WAIT_SECONDS, back_up, now, restore, restored
from support.mutants import catches
from support.virtual_time import in_virtual_time, until

PATH = "/jobs/report"
DAY = timedelta(days=1)


class Work:
    """Notes its runs. The first ``failures`` raise, and each takes ``seconds``."""

    def __init__(self, failures=0, seconds=0):
        self.runs, self.times, self.failures, self.seconds = [], [], failures, seconds

    async def perform(self, run):
        self.runs.append(run)
        self.times.append(now())
        await asyncio.sleep(self.seconds)
        if len(self.runs) <= self.failures:
            raise KeyError(len(self.runs))


async def outcomes(client):
    return [(it.cause, it.attempt, it.outcome) for it in await client.job(PATH).history()]


@in_virtual_time()
async def test_a_request_runs_at_once_and_once(ann, bob):
    """Also right after the job was opened. Requests during a run share the next one."""
    work = Work(seconds=1)
    async with ann.job(PATH, work.perform, every_ms=DAY):
        began = now()
        await bob.job(PATH).run_now()
        await until(lambda: work.runs)
        for _ in range(2):
            await bob.job(PATH).run_now()
        await asyncio.sleep(4)
        await bob.job(PATH).run_now()
        await asyncio.sleep(7)
    assert [round(each - began) for each in work.times] == [0, 1, 4]
    assert len({run.due for run in work.runs}) == 3
    assert await outcomes(bob) == [("request", 1, "ok")] * 3


@pytest.mark.parametrize(("missed", "made_up"), [("once", 1), ("all", 3), ("skip", 0)])
@in_virtual_time()
async def test_a_pause_outlasts_the_leader_and_misses_occurrences(ann, bob, missed, made_up):
    """A paused job refuses a request, and ``missed`` says what follows the pause."""
    work, job = Work(), bob.job(PATH)
    async with ann.job(PATH, work.perform, every_ms=2_000, missed=missed):
        await until(lambda: work.runs)
        assert (await job.pause(), await job.pause()) == (True, False)
        await asyncio.sleep(3)
    async with bob.job(PATH, work.perform, every_ms=2_000, missed=missed):
        with pytest.raises(quorate.Refused, match="resume it first"):
            await job.run_now()
        await asyncio.sleep(3.5)
        assert len(work.runs) == 1
        assert (await job.resume(), await job.resume()) == (True, False)
        await asyncio.sleep(1.2)
        assert len(work.runs) == 1 + made_up


@in_virtual_time()
async def test_an_order_that_nobody_would_follow_is_refused(client):
    """A plain lock at the job's path takes no orders."""
    job = client.job(PATH)
    for call in (job.run_now, job.pause, job.resume, job.history):
        with pytest.raises(quorate.NoNode, match="there is no job at"):
            await call()
    with pytest.raises(quorate.UsageError, match="give its work and schedule"):
        await job.open()
    async with client.job(PATH, Work().perform, every_ms=DAY):
        assert await job.history() == []
    with pytest.raises(quorate.Refused, match="open in no process"):
        await job.run_now()
    async with client.lock(PATH):
        for call in (job.run_now, job.pause):
            with pytest.raises(quorate.Refused, match="would ignore this"):
                await call()
    assert await client.children(f"{PATH}/__job__") == []


@in_virtual_time()
async def test_retries_wait_longer_each_time_and_end(client):
    """They have the first attempt's ``due``, and the history says why and where each failed."""
    work = Work(failures=9)
    async with client.job(PATH, work.perform, every_ms=DAY, retries=3) as job:
        await job.run_now()
        await asyncio.sleep(20)
    assert [round(b - a) for a, b in pairwise(work.times)] == [1, 2, 4]
    assert [(run.due, run.attempt) for run in work.runs] == [
        (work.runs[0].due, attempt) for attempt in (1, 2, 3, 4)
    ]
    newest = (await job.history())[0]
    assert (newest.cause, newest.outcome, newest.error) == ("retry", "failed", "KeyError: 4")
    assert newest.where.startswith("test_job_operations.py:")
    assert newest.where.endswith(" in perform")


@in_virtual_time()
async def test_a_request_ends_the_wait_for_a_retry(client):
    """The retry is the requested run, and a success ends the retries."""
    work = Work(failures=3)
    async with client.job(PATH, work.perform, every_ms=DAY, retries=9) as job:
        await job.run_now()
        await asyncio.sleep(4)
        await job.run_now()
        await asyncio.sleep(10)
    assert round(work.times[-1] - work.times[0]) == 4
    assert (await outcomes(client))[:2] == [("request", 4, "ok"), ("retry", 3, "failed")]


@in_virtual_time()
async def test_another_process_tries_an_interrupted_run_again(cluster, ann, bob):
    """The first one is cut off, and cannot record anything."""
    first, second = Work(seconds=60), Work()
    async with ann.job(PATH, first.perform, every_ms=DAY, retries=1) as job:
        async with bob.job(PATH, second.perform, every_ms=DAY, retries=1):
            await job.run_now()
            await until(lambda: first.runs)
            with cluster.cut(ann):
                await until(lambda: second.runs)
        assert second.runs[0].due == first.runs[0].due
    assert await outcomes(bob) == [("retry", 2, "ok"), ("request", 1, "interrupted")]


@in_virtual_time()
async def test_a_run_is_cancelled_at_its_time_limit(client):
    """It has failed, so it is tried again; the process keeps the job."""
    work = Work(seconds=60)
    limit = timedelta(seconds=2)
    async with client.job(PATH, work.perform, every_ms=DAY, timeout_ms=limit, retries=1) as job:
        await job.run_now()
        await asyncio.sleep(6)
    assert "quorate-job-limit" not in {each.name for each in threading.enumerate()}
    assert work.runs[0].hold.lost == "the run exceeded timeout_ms=2000"
    assert work.runs[0].hold.fence == work.runs[1].hold.fence
    for run in await job.history():
        assert (run.outcome, run.error) == ("failed", "the run exceeded timeout_ms=2000")
        assert (round((run.ended - run.started) / limit), "in perform" in run.where) == (1, True)


@catches("goes-on-beside-an-overrun")
@in_virtual_time()
async def test_a_run_that_ignores_its_limit_shows_as_failed_and_is_waited_for(client):
    """No retry and no request runs beside it."""
    starts, may_end = [], asyncio.Event()

    async def work(run):
        starts.append(run.attempt)
        try:
            await may_end.wait()
        except asyncio.CancelledError:
            await may_end.wait()

    async with client.job(PATH, work, every_ms=DAY, timeout_ms=500, retries=1) as job:
        await job.run_now()
        await asyncio.sleep(3)
        await job.run_now()
        await asyncio.sleep(3)
        newest, seen = (await job.history())[0], list(starts)
        may_end.set()
        assert seen == [1]
        assert (newest.outcome, newest.ended, "not stopped" in newest.error) == (
            "failed",
            None,
            True,
        )
        await until(lambda: starts == [1, 2])


async def restore_with_a_request(cluster, client, work, **options):
    """Restore a backup with a run in progress and a request; the old cluster has finished both."""
    async with client.job(PATH, work.perform, every_ms=DAY, **options) as job:
        await job.run_now()
        await until(lambda: work.runs)
        await job.run_now()
        await back_up(cluster)
        await until(lambda: len(work.runs) == 2)
    await restore(cluster)


def serves_a_restored_request(patches):
    original = JobCore._drop_old_request
    patches.put(JobCore, "_drop_old_request", lambda *given: original(*given[:-1], 0))


def retries_a_restored_run(patches):
    patches.put(Agenda, "_retries_of", lambda self, _run: self._retries)


@pytest.mark.long
@catches(serves_a_restored_request, retries_a_restored_run)
@restored()
async def test_a_restore_repeats_no_request_and_no_run(cluster, ann):
    """The job still serves a new request."""
    work = Work(seconds=2)
    await restore_with_a_request(cluster, ann, work, retries=2)
    async with cluster.connect() as bob, bob.job(PATH, work.perform, every_ms=DAY, retries=2):
        await asyncio.sleep(14)
        assert len(work.runs) == 2
        await bob.job(PATH).run_now()
        await until(lambda: len(work.runs) == 3)


async def set_quota(client, limits):
    for name, data in (("limits", limits), ("stats", b"")):
        await client.update(f"/zookeeper/quota{PATH}/zookeeper_{name}", lambda _, data=data: data)


@in_virtual_time()
async def test_a_full_quota_shortens_the_history_and_stops_no_run(client):
    """The quota is ZooKeeper's, which has no reserve."""
    work = Work()
    await client.ensure(PATH)
    await set_quota(client, b"count=-1,bytes=-1;byteHardLimit=900")
    async with client.job(PATH, work.perform, every_ms=100) as job:
        await asyncio.sleep(2.05)
    assert len(work.runs) == 20
    assert 1 < len(await job.history()) < job_record.RECENT_RUNS


@in_virtual_time()
async def test_steady_requests_take_turns_with_the_schedule(client):
    """Each run asks for the next."""

    async def work(_run):
        await job.run_now()
        await asyncio.sleep(0.3)

    async with (job := client.job(PATH, work, every_ms=500)):
        await asyncio.sleep(2.5)
    causes = [cause for cause, *_ in await outcomes(client)]
    assert causes.count("schedule") >= 3 and causes.count("request") >= 3


@in_virtual_time()
async def test_an_acl_without_delete_refuses_orders_and_stops_no_occurrence(client, caplog):
    """An administrator may have left a request, which runs once the ACL is mended."""
    work, rights = Work(), quorate.Permission.ALL & ~quorate.Permission.DELETE
    await client.ensure(PATH)
    acl = [quorate.AclEntry(rights, "world", "anyone")]
    async with client.job(PATH, work.perform, every_ms=2_000, acl=acl) as job:
        with pytest.raises(quorate.NoAuth):
            await job.pause()
        await client.create(f"{PATH}/__job__/requested")
        await asyncio.sleep(6)
        assert (len(work.runs), caplog.text.count("lacks DELETE")) == (3, 1)
        await client.set_acl(f"{PATH}/__job__", quorate.OPEN_ACL)
        await asyncio.sleep(2.5)
    assert ("request", 1, "ok") in await outcomes(client)


@pytest.mark.long
@in_virtual_time()
async def test_the_next_leader_waits_for_a_run_that_has_not_stopped_at_its_limit(cluster, ann, bob):
    """It waits twice the usual time, although the record shows a failure."""
    spans = []

    async def work(_run):
        spans.append(span := [now(), now() + (40 if spans else 25)])
        while now() < span[1]:
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(span[1] - now())

    options = {"every_ms": DAY, "timeout_ms": 26_000, "retries": 1}
    async with ann.job(PATH, work, **options) as job, bob.job(PATH, Work().perform, **options):
        for runs in (1, 2):
            await job.run_now()
            await until(lambda runs=runs: len(spans) == runs)
        await asyncio.sleep(28)
        with cluster.cut(ann):
            await asyncio.sleep(spans[1][1] - now())
            assert (await outcomes(bob))[0] == ("request", 1, "failed")


@restored(copies_wait_ms=0)
async def test_a_request_after_a_restore_outlasts_the_one_in_the_backup(cluster, ann):
    """The backup still shows the old process, so the request comes before any leader."""
    work = Work(seconds=1)
    await restore_with_a_request(cluster, ann, work)
    async with cluster.connect() as bob, bob.job(PATH, work.perform, every_ms=DAY) as job:
        await job.run_now()
        await until(lambda: len(work.runs) == 3)


@contextmanager
def cut_before_taking(cluster, client):
    """Cut a leader off as it deletes a request; the list that this yields then gets the fault."""
    cuts, taking = [], JobCore._taking

    def cut_and_take(self):
        cuts[:] = cuts or [cluster.cut(client)]
        return taking(self)

    with Patches() as patches:
        patches.put(JobCore, "_taking", cut_and_take)
        yield cuts


@pytest.mark.sampled
@pytest.mark.parametrize(("order", "runs"), [("run_now", 3), ("pause", 2)])
def test_an_order_may_come_while_the_leader_drops_a_restored_request(order, runs):
    """A new request outlasts even that leader, and a pause does not revive the old one."""

    @restored()
    async def scenario(cluster, ann):
        work = Work(seconds=1)
        await restore_with_a_request(cluster, ann, work)
        async with cluster.connect() as bob, cluster.connect() as operator:
            with cut_before_taking(cluster, bob) as cuts:
                async with bob.job(PATH, work.perform, every_ms=DAY):
                    await until(lambda: cuts)
                    await getattr(operator.job(PATH), order)()
                    with cluster.deafen(bob):
                        cuts[0].end()
                        await asyncio.sleep(0.2)
                        if order == "run_now":  # the leader never learns the outcome
                            await asyncio.sleep(25)
                    await asyncio.sleep(1)
                    await operator.job(PATH).resume()
                    await asyncio.sleep(3)
            assert len(work.runs) == runs
            assert await operator.children(f"{PATH}/__job__") == []

    scenario()


@in_virtual_time()
async def test_a_request_that_a_full_quota_cannot_take_back_stops_no_occurrence(cluster, ann, bob):
    """A pause has come before its claim. The history shows what became of the request."""
    work, job = Work(), bob.job(PATH)
    async with ann.job(PATH, work.perform, every_ms=2_000):
        with cut_before_taking(cluster, ann) as cuts:
            await job.run_now()
            await until(lambda: cuts)
        await job.pause()
        with cluster.deafen(ann):
            cuts[0].end()
            await asyncio.sleep(0.1)
            await set_quota(bob, b"count=-1,bytes=-1;countHardLimit=1")
        await asyncio.sleep(0.1)
        await job.resume()
        await asyncio.sleep(5)
    *later, first = await job.history()
    assert (first.outcome, "cannot be kept" in first.error) == ("interrupted", True)
    assert len(later) == len(work.runs) >= 2


def dates_a_request_by_its_ctime(patches):
    def read_orders(self, _record):
        (stat,) = yield from self._read([requests.exists(*self._at(job_record.REQUESTED))])
        return Orders(False, stat.ctime, stat.mzxid) if stat else Orders()

    patches.put(JobCore, "_read_orders", read_orders)


@catches(dates_a_request_by_its_ctime)
@restored(copies_wait_ms=0)
async def test_a_request_in_the_millisecond_of_a_restore_is_served(cluster, ann):
    """It is not taken for one from the backup. The node's clock stands still until it has come."""
    work = Work()
    async with ann.job(PATH, work.perform, every_ms=DAY) as job:
        await job.history()
        await back_up(cluster)
    date_ms = cluster.leader().clock.wall_ms()
    with Patches() as patches:
        patches.put(type(cluster.leader().clock), "wall_ms", lambda _: date_ms)
        await restore(cluster)
        async with cluster.connect() as bob:
            await bob.job(PATH).run_now()
    async with cluster.connect() as bob, bob.job(PATH, work.perform, every_ms=DAY):
        await asyncio.sleep(WAIT_SECONDS + 4)
    assert len(work.runs) == 1


def begins_whatever_was_admitted(patches):
    patches.put(JobCore, "running", property(lambda self: self._running))


@catches(begins_whatever_was_admitted)
@in_virtual_time()
async def test_a_hold_that_is_lost_in_the_turn_of_its_claim_starts_no_run(ann):
    """The claim is given back, so the request is served under the next hold."""
    fences, start = [], JobCore._start

    def start_and_lose(self, term, *given):
        yield from start(self, term, *given)
        if not fences:
            fences.append(term.fence)
            term.lose("its znode was deleted")

    work = Work()
    with Patches() as patches:
        patches.put(JobCore, "_start", start_and_lose)
        async with ann.job(PATH, work.perform, every_ms=DAY) as job:
            await job.run_now()
            await asyncio.sleep(2)
    assert [run.hold.fence > fences[0] for run in work.runs] == [True]


@in_virtual_time()
async def test_the_history_names_the_error_in_a_group_and_its_cause(client):
    """A group's own message says only how many there are."""

    async def send():
        raise ValueError("no address") from KeyError("ann")

    async def work(_run):
        async with asyncio.TaskGroup() as group:
            group.create_task(send())

    async with client.job(PATH, work, every_ms=DAY) as job:
        await job.run_now()
        await asyncio.sleep(1)
    (run,) = await job.history()
    assert run.error == "ValueError: no address, caused by KeyError: 'ann'"
    assert run.where.endswith(" in send")


# ---- the spread over processes -------------------------------------------------------------------


async def offer(stack, cluster, name, numbers):
    """Start a process with these jobs, and return its client."""
    client = await stack.enter_async_context(cluster.connect(session_timeout_ms=2_000))
    for number in numbers:
        job = client.job(f"/jobs/{number}", Work().perform, every_ms=DAY, note=name)
        await stack.enter_async_context(job)
    return client


async def leaders(client, count, seconds=7):
    """After the jobs have had time to move: the first contender of each."""
    await asyncio.sleep(seconds)
    return [(await client.lock(f"/jobs/{number}").contenders())[0] for number in range(count)]


def shares(found):
    return sorted(Counter(each.note for each in found).values())


@pytest.mark.parametrize("groups", [1, pytest.param(3, marks=pytest.mark.long)])
def test_twelve_jobs_spread_evenly_as_processes_come_and_go(groups):
    """Also if each group has only a few of them."""

    @in_virtual_time(groups=groups)
    async def scenario(cluster, ann):
        await ann.ensure("/jobs")
        if groups > 1:
            await ann.spread("/jobs")
        async with AsyncExitStack() as stack:
            await offer(stack, cluster, "ann", range(12))
            await offer(stack, cluster, "bob", range(12))
            assert shares(await leaders(ann, 12)) == [6, 6]
            async with AsyncExitStack() as own:
                await offer(own, cluster, "carl", range(12))
                assert shares(await leaders(ann, 12)) == [4, 4, 4]
            assert shares(await leaders(ann, 12)) == [6, 6]

    scenario()


async def offer_in_turns(stack, client, work, paths, every_ms=10_000):
    """Open jobs as the scheduler for Celery beat does."""
    options = {
        "client": client,
        "missed": "once",
        "root": "",
        "note": None,
        "acl": quorate.OPEN_ACL,
    }
    for path in paths:
        job = Job(
            client._engine, path, partial(work, path), Every(every_ms), takes_turns=True, **options
        )
        await stack.enter_async_context(job)


def claims_out_of_turn(patches):
    patches.put(JobShare, "has_turn", lambda *_: True)


@catches(claims_out_of_turn)
@in_virtual_time()
async def test_a_process_that_is_lost_costs_one_run_of_the_jobs_that_take_turns(cluster, ann, bob):
    """It is cut off at the third of twelve that are due together."""
    paths, sent, sender, cuts = [f"/jobs/{n}" for n in range(12)], [], asyncio.Lock(), []

    async def send_until_cut(path, _run):
        async with sender:
            if len(sent) == 2:
                cuts.append(cluster.cut(ann))
                await asyncio.Event().wait()
            sent.append(path)

    async def send(path, _run):
        sent.append(path)

    async with AsyncExitStack() as stack:
        await offer_in_turns(stack, ann, send_until_cut, paths)
        await until(lambda: cuts)
        await offer_in_turns(stack, bob, send, paths)
        await cluster.expire(ann)
        await asyncio.sleep(1)
        found = list(sent)
        for each in cuts:
            each.end()
    assert len(found) == len(set(found)) == 11


@in_virtual_time()
async def test_a_frequent_job_overtakes_those_that_wait_for_their_turn(client):
    """Twelve others take 3.6 s together, and it misses no occurrence meanwhile."""
    sent = []

    async def send(path, run):
        sent.append((path, run.due.timestamp()))
        await asyncio.sleep(0.3 * (path != "/often"))

    async with AsyncExitStack() as stack:
        await offer_in_turns(stack, client, send, ["/often"], every_ms=1_000)
        await offer_in_turns(stack, client, send, [f"/jobs/{n}" for n in range(12)])
        await until(lambda: len({path for path, _ in sent}) == 13)
        await asyncio.sleep(1)
    assert {b - a for a, b in pairwise(due for path, due in sent if path == "/often")} == {1}


@in_virtual_time()
async def test_after_a_long_wait_for_its_turn_a_job_runs_only_the_latest_occurrence(client):
    """The first run of all takes several periods."""
    lateness = []

    async def send(_path, run):
        lateness.append(client._engine.wall_ms() / 1000 - run.due.timestamp())
        await asyncio.sleep(3.5 * (len(lateness) == 1))

    async with AsyncExitStack() as stack:
        await offer_in_turns(stack, client, send, ["/a", "/b"], every_ms=1_000)
        await until(lambda: len(lateness) >= 5)
    assert max(lateness) < 1


@in_virtual_time(groups=2)
async def test_a_group_that_is_down_holds_up_no_turn_in_another(cluster, ann):
    """The first of its jobs never gets an answer to its claim; all run again when it is back."""
    paths, sent, faults = ["/near/a", "/near/b", "/far/a", "/far/b"], [], []
    await ann.ensure("/far")
    await ann.place("/far", group=2)

    async def send(path, _run):
        if path.startswith("/far") and not faults:
            faults.append(cluster.pause(cluster.leader(2)))
        sent.append(path)

    async with AsyncExitStack() as stack:
        await offer_in_turns(stack, ann, send, paths)
        await until(lambda: faults)
        await asyncio.sleep(10.5)
        assert (sent.count("/near/a"), sent.count("/near/b"), len(sent)) == (2, 2, 5)
        faults[0].end()
        sent.clear()
        await until(lambda: set(sent) == set(paths))


def forgets_to_whom_it_has_handed_over(patches):
    original = JobShare.hands_over

    def hands_over(self, job, others):
        self.note_open(job, is_open=True)
        return original(self, job, others)

    patches.put(JobShare, "hands_over", hands_over)


@catches(forgets_to_whom_it_has_handed_over)
@in_virtual_time()
async def test_jobs_come_to_rest_among_processes_with_different_jobs(cluster, ann):
    """Each leads more than half of its jobs, whoever has the one that they share."""
    async with AsyncExitStack() as stack:
        await offer(stack, cluster, "ann", [0, 1, 2])
        await offer(stack, cluster, "bob", [0, 3, 4])
        before = await leaders(ann, 1)
        assert await leaders(ann, 1, seconds=3) == before


@in_virtual_time()
async def test_no_job_is_handed_to_a_process_that_has_died(cluster, ann):
    """Its replacement starts while its session still lives."""
    async with AsyncExitStack() as stack:
        await offer(stack, cluster, "ann", range(6))
        bob = await offer(stack, cluster, "bob", range(6))
        assert shares(await leaders(ann, 6, seconds=3)) == [3, 3]
        with cluster.cut(bob):
            await offer(stack, cluster, "carl", range(6))
            assert shares(await leaders(ann, 6, seconds=1.2)) == [3, 3]
