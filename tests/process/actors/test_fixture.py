"""The ``quorate_actors`` fixture."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import pytest
from anyio.from_thread import start_blocking_portal

import quorate
from quorate.errors import UsageError

pytestmark = pytest.mark.process

DAY_MS = 86_400_000
RUNS = Counter()
"""The outside world: how often each piece of I/O has happened."""


@pytest.fixture(autouse=True)
def _new_world():
    RUNS.clear()


@pytest.fixture
def anyio_backend():
    return "asyncio"


@dataclass
class Diary:
    lines: list[str] = field(default_factory=list)
    _calls: int = 0

    @quorate.command
    async def note(self, line: str) -> int:
        RUNS[line] += 1
        self.lines.append(line)
        self._calls += 1
        return self._calls

    @quorate.command
    async def begin(self, every_ms: int) -> None:
        quorate.remind(self.tick, every_ms=every_ms)

    @quorate.command
    async def tick(self) -> None:
        RUNS["tick"] += 1
        if RUNS["outage"]:
            raise OSError("the mail server is down")
        quorate.send(quorate.actor("all", Diary).note, quorate.this_call().key)

    @quorate.command
    async def relay(self, hops: int) -> None:
        await asyncio.sleep(0.001)
        following = quorate.actor(str(hops % 50), Diary)
        quorate.send(following.relay, hops - 1) if hops else quorate.send(following.note, "end")

    @quorate.command
    async def share(self, line: str) -> None:
        self.lines.append(line)
        await quorate.actor("other", Diary).note(line)

    @quorate.command
    async def flaky(self, failures: int) -> None:
        RUNS["flaky"] += 1
        if RUNS["flaky"] <= failures:
            raise OSError("the printer is on fire")
        self.lines.append("printed")

    @quorate.command
    async def slow(self) -> None:
        RUNS["slow"] += 1
        if RUNS["slow"] == 1:
            await asyncio.Event().wait()
        self.lines.append("slow")

    @quorate.query
    async def read(self) -> list[str]:
        return self.lines


@pytest.mark.short
def test_a_month_passes_with_each_reminder_in_its_order(quorate_actors):
    """In plain ``asyncio.run``, on two workers, with the messages that the reminders send."""

    async def story():
        async with quorate_actors([Diary], workers=2) as actors:
            assert [len(each.core.partitions) for each in actors.workers] == [32, 32]
            await actors.client.actor("day", Diary).begin(DAY_MS)
            await actors.client.actor("week", Diary).begin(7 * DAY_MS + 60_000)
            await actors.advance(DAY_MS - 60_000)
            assert not RUNS
            await actors.advance(29 * DAY_MS + 60_000)
            return await actors.client.actor("all", Diary).read()

    assert asyncio.run(story()) == (["day"] * 7 + ["week"]) * 4 + ["day"] * 2


@pytest.mark.anyio
async def test_the_date_stands_still_while_reminders_run(quorate_actors):
    """A period shorter than a save skips no occurrence."""
    async with quorate_actors([Diary]) as actors:
        await actors.client.actor("a", Diary).begin(1)
        await actors.advance(50)
        assert RUNS["a"] >= 50


@pytest.mark.anyio
@pytest.mark.parametrize(
    "groups", [pytest.param(n, marks=pytest.mark.quorate_server(groups=n)) for n in (1, 2)]
)
async def test_settle_follows_messages_from_worker_to_worker(quorate_actors, groups):
    """It does not return while one is on its way, also right after a crash."""
    async with quorate_actors([Diary], workers=3) as actors:
        for done in range(1, 4):
            await actors.client.send(actors.client.actor("a", Diary).relay, 20)
            await actors.settle()
            assert RUNS["end"] == done
            await actors.crash()


@pytest.mark.anyio
@pytest.mark.quorate_server(groups=2)
async def test_settle_waits_for_each_group_with_an_inbox(quorate_actors, monkeypatch):
    """The root group's reply to a ``sync`` can overtake another group's event."""
    groups, sync = set(), quorate.Client.sync

    async def noting(client, path="/", **options):
        groups.add(await client.group_of(path))
        await sync(client, path, **options)

    async with quorate_actors([Diary]) as actors:
        monkeypatch.setattr(quorate.Client, "sync", noting)
        await actors.settle()
        paths = [f"/actors/Diary/{number}/inbox" for number in range(64)]
        assert groups == {await actors.client.group_of(path) for path in paths} != {1}


@pytest.mark.anyio
async def test_a_job_that_keeps_raising_fails_the_test_with_its_reason(quorate_actors):
    """A few failures pass; after a lasting one the test can go on."""
    async with quorate_actors([Diary]) as actors:
        diary = actors.client.actor("a", Diary)
        await actors.client.send(diary.flaky, 4)
        await actors.settle()
        await actors.client.send(diary.flaky, 10)
        with pytest.raises(AssertionError, match=r"Diary\('a'\).flaky.*on fire") as raised:
            await actors.settle()
        assert isinstance(raised.value.__cause__, OSError)
        await actors.settle()
        assert await diary.read() == ["printed"] * 2

        await diary.begin(DAY_MS)
        RUNS["outage"] = 1
        with pytest.raises(AssertionError, match="mail server is down"):
            await actors.advance(30 * DAY_MS)
        assert RUNS["tick"] == 5


@pytest.mark.anyio
async def test_work_without_an_end_does_not_hang_the_test(quorate_actors):
    """The failure names the actor. Wrong arguments are refused."""
    async with quorate_actors([Diary]) as actors:
        await actors.client.send(actors.client.actor("a", Diary).slow)
        with pytest.raises(AssertionError, match=r"busy: Diary\('a'\)"):
            await actors.settle(timeout_ms=1_500)
        for wrong in (-1, "1h", float("nan")):
            with pytest.raises(UsageError, match="milliseconds"):
                await actors.advance(wrong)


@pytest.mark.anyio
async def test_a_crash_keeps_only_what_was_saved(quorate_actors):
    """A call under way runs again; the date and the reminders outlive workers and blocks."""
    async with quorate_actors([Diary]) as actors:
        diary = actors.client.actor("a", Diary)
        assert [await diary.note("x"), await diary.note("y")] == [1, 2]
        await actors.advance(100 * DAY_MS)
        await diary.begin(DAY_MS)
        call = asyncio.ensure_future(diary.slow())
        while not RUNS["slow"]:
            await actors.client.sync()
        await actors.crash()
        await call
        assert (await diary.note("z"), await diary.read()) == (1, ["x", "y", "slow", "z"])
    async with quorate_actors([Diary]) as actors:
        await actors.advance(DAY_MS)
        assert RUNS["tick"] == 1


@pytest.mark.anyio
async def test_runs_twice_repeats_the_io_and_saves_once(quorate_actors):
    """For calls, joined commands, reminders and messages."""
    async with quorate_actors([Diary], workers=2, runs_twice=True) as actors:
        diary = actors.client.actor("a", Diary)
        await diary.note("call")
        await diary.share("joined")
        await diary.begin(DAY_MS)
        await actors.advance(2 * DAY_MS)
        assert dict(RUNS) == {"call": 2, "joined": 2, "tick": 4, "a": 4}
        saved = [await actors.client.actor(key, Diary).read() for key in ("a", "other", "all")]
        assert saved == [["call", "joined"], ["joined"], ["a", "a"]]


def test_jobs_follow_the_date(quorate_actors, caplog):
    """Of any client, opened before or after an advance, with retries; and without any actor."""
    dues, attempts = [], []

    def flaky(run):
        attempts.append(run.attempt)
        raise OSError

    async def scenario(early):
        with early.job("/daily", lambda run: dues.append(run.due), cron="0 3 * * *"):
            async with quorate_actors() as actors:
                await actors.advance(10 * DAY_MS)
                assert len(set(dues)) == len(dues) == 10
                async with actors.client.job("/flaky", flaky, cron="0 0 29 2 *", retries=9) as job:
                    await job.run_now()
                    await actors.settle()
                    assert attempts == [1]
                    await actors.advance(DAY_MS)
                    assert (attempts, len(dues)) == ([*range(1, 11)], 11)
                    assert (await job.history())[0].started > dues[9]

    with quorate.connect_sync(quorate_actors._hosts) as client:
        asyncio.run(scenario(client))
    assert "clock" not in caplog.text


@pytest.mark.anyio
@pytest.mark.parametrize("classes", [[], [Diary]])
async def test_the_applications_worker_in_another_thread_follows_the_date(quorate_actors, classes):
    """As under a ``TestClient``, alone or beside the fixture's; its keys end, its failures show."""
    client = quorate.connect(quorate_actors._hosts)

    @asynccontextmanager
    async def lifespan():
        async with client, quorate.worker(client, [Diary]):
            yield

    async with quorate_actors(classes) as actors:
        with start_blocking_portal() as portal, portal.wrap_async_context_manager(lifespan()):
            keyed = actors.client.actor("a", Diary, idempotency_key="k")
            await keyed.note("keyed")
            for key in "abcdef":
                await actors.client.actor(key, Diary).begin(DAY_MS)
                late = actors.client.actor(key, Diary, delay_ms=2 * DAY_MS)
                await actors.client.send(late.note, "late")
            await actors.advance(3 * DAY_MS)
            await keyed.note("keyed")
            assert dict(RUNS) == {"tick": 18, "late": 6, "keyed": 2} | dict.fromkeys("abcdef", 3)
            RUNS["outage"] = 1
            with pytest.raises(AssertionError, match="mail server is down"):
                await actors.advance(2 * DAY_MS)


@pytest.mark.anyio
async def test_every_client_on_the_node_counts_delays_from_the_date(quorate_actors):
    """Whether it has used actors before the block or not; it gets the real date back at the end."""

    def send(client, delay_ms):
        client.actor("a", Diary, delay_ms=delay_ms).send(Diary.note, "sent")

    hosts = quorate_actors._hosts
    with quorate.connect_sync(hosts) as early, quorate.connect_sync(hosts) as late:
        send(early, 0)
        async with quorate_actors([Diary]) as actors:
            await actors.advance(10 * DAY_MS)
            send(early, 2 * DAY_MS)
            send(late, 2 * DAY_MS)
            for count in (1, 3):
                await actors.advance(DAY_MS)
                assert RUNS["sent"] == count
        quorate_actors._calendar.close()
        assert early._engine._opening.driver.actors.ahead_ms == 0
