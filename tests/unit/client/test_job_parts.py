"""The pure parts of a periodic job: its agenda, and the checks of its arguments."""

import asyncio
import logging
import sys
import threading
from contextlib import suppress
from functools import partial

import pytest

import quorate
from quorate.client.core.jobs.agenda import Agenda
from quorate.client.hooks import frame_traps, job_threads
from quorate.client.jobs import work as job_work
from quorate.client.jobs.schedule import Every, schedule_of
from quorate.protocol.job_record import JobRecord, Occurrence
from support.no_cycles import leaving_no_cycles

MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000


# ---- the agenda ----------------------------------------------------------------------------------

SERVED = JobRecord("every 1h", 10 * HOUR, 11 * HOUR)


def agenda(date_ms, missed="once", record=SERVED, period_ms=HOUR, awaited_ms=None):
    return Agenda(record, Every(period_ms), missed, date_ms, awaited_ms)


@pytest.mark.parametrize(
    ("missed", "date_ms", "due_ms", "count"),
    [
        ("once", 11 * HOUR - 1, None, 0),
        ("once", 11 * HOUR, 11 * HOUR, 0),
        ("once", 14 * HOUR - 1, 13 * HOUR, 2),
        ("all", 14 * HOUR - 1, 11 * HOUR, 0),
        ("skip", 11 * HOUR + MINUTE, 11 * HOUR, 0),
        ("skip", 11 * HOUR + MINUTE + 1, None, 1),
        ("skip", 13 * HOUR + 1, 13 * HOUR, 2),
        ("skip", 14 * HOUR - 1, None, 3),
    ],
)
def test_missed_occurrences_follow_the_argument(missed, date_ms, due_ms, count):
    """Whatever does not run is counted and remarked on."""
    found = agenda(date_ms, missed)
    assert (found.due_ms, found.record.missed, len(found.remarks)) == (due_ms, count, count > 0)
    assert found.record.next_due_ms == (11 + count) * HOUR


def test_skip_runs_what_the_leader_was_waiting_for():
    """A late timer is no reason to skip."""
    assert agenda(12 * HOUR - 1, "skip", awaited_ms=11 * HOUR).due_ms == 11 * HOUR


def test_a_new_schedule_starts_where_the_old_one_was_not_served():
    """It invents no backlog, and drops none in silence."""
    assert agenda(11 * HOUR - 1, "all", period_ms=MINUTE).due_ms is None
    assert agenda(12 * HOUR, "all", period_ms=MINUTE).due_ms == 11 * HOUR
    daily = agenda(11 * HOUR, period_ms=DAY).record
    assert (daily.schedule, daily.missed, daily.next_due_ms) == ("every 1d", 1, DAY)


def test_a_date_that_goes_back_repeats_nothing_unless_it_would_silence_the_job():
    """The job waits for an hour, or for one occurrence."""
    assert agenda(9 * HOUR).record == SERVED
    assert agenda(8 * HOUR).record.next_due_ms == 9 * HOUR
    daily = JobRecord("every 1d", 10 * DAY, 11 * DAY)
    assert agenda(9 * DAY + HOUR, record=daily, period_ms=DAY).record == daily


def test_another_processs_note_stays_text():
    """It cannot forge a line of the log."""
    record = SERVED._replace(last=Occurrence(10 * HOUR, 10 * HOUR, "a\n\x1b[2J"))
    (remark,) = agenda(10 * HOUR, record=record).remarks
    assert remark.isprintable()


# ---- arguments -----------------------------------------------------------------------------------


def generator(run):
    yield run


class AsyncGenerator:
    async def __call__(self, run):
        yield run


@pytest.mark.parametrize("connect", [quorate.connect, quorate.connect_sync])
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"every_ms": None}, "either every_ms"),
        ({"cron": "@daily"}, "either every_ms"),
        ({"every_ms": 0}, "every_ms is a number"),
        ({"every_ms": None, "cron": "61 * * * *"}, "bad minute"),
        ({"every_ms": None, "cron": 5}, "cron is a short text"),
        ({"zone": "Mars/Base"}, "unknown time zone"),
        ({"zone": "../etc"}, "unknown time zone"),
        ({"zone": None}, "unknown time zone"),
        ({"missed": "never"}, "missed is"),
        ({"path": "jobs"}, "must begin with a slash"),
        ({"work": None}, "work is a function"),
        ({"work": lambda: None}, "one argument"),
        ({"work": lambda run, other: (run, other)}, "one argument"),
        ({"work": partial(generator)}, "must not `yield`"),
        ({"work": AsyncGenerator()}, "must not `yield`"),
    ],
)
def test_bad_arguments_are_refused_at_the_call(connect, arguments, message):
    """No connection is needed for that."""
    with pytest.raises(quorate.UsageError, match=message):
        connect("127.0.0.1:1").job(**{"path": "/j", "work": print, "every_ms": 1} | arguments)


def test_cron_without_its_extra_says_what_to_install(monkeypatch):
    """A period needs no extra."""
    monkeypatch.setitem(sys.modules, "cronsim", None)
    schedule_of(1, None, "UTC")
    with pytest.raises(quorate.UsageError, match=r"quorate-raft\[cron\]"):
        schedule_of(None, "@daily", "UTC")


def test_a_time_limit_is_not_raised_within_logging(monkeypatch):
    """It could leave the handler's lock held, and with that stop every thread that logs."""
    monkeypatch.setattr(job_threads, "GRACE_SECONDS", 0)
    handler, log = logging.NullHandler(), logging.getLogger("limited job")
    handler.handle, handler.emit = partial(logging.Handler.handle, handler), bool
    handler.lock = threading.RLock()
    for name, value in {"handlers": [handler], "propagate": False}.items():
        monkeypatch.setattr(log, name, value)

    def work():
        while True:
            log.error("row")

    for _ in range(5):
        call = job_threads.Cancellable()
        call.cancel()  # even before the call has begun
        with pytest.raises(asyncio.CancelledError) as caught:
            call.call(work)
        frames = [it for it in caught.traceback if it.name != "_on_instruction"]
        assert "logging" not in str(frames[-1].path)


@pytest.mark.parametrize("returns", [False, True])
def test_a_time_limit_does_not_skip_the_release_of_a_semaphore(monkeypatch, returns):
    """The thread stands after the last call of the block, where it has lost the GIL."""
    monkeypatch.setattr(job_threads, "GRACE_SECONDS", 0)
    semaphore = threading.Semaphore()

    def step():
        with semaphore:
            if returns:
                return sum(range(100_000))
            sum(range(100_000))
        return None

    def work():
        while True:
            step()

    for _ in range(5):
        call = job_threads.Cancellable()
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            call.call(work)
        assert semaphore.acquire(blocking=False)
        semaphore.release()


def test_a_time_limit_does_not_end_the_wait_for_a_living_thread(monkeypatch):
    """Otherwise the work's last ``join`` returns, and the next run begins beside its thread."""
    monkeypatch.setattr(job_threads, "GRACE_SECONDS", 0)
    call, may_end = job_threads.Cancellable(), threading.Event()
    helper = threading.Thread(target=may_end.wait, args=(10,))
    helper.start()
    call.cancel()
    with suppress(asyncio.CancelledError):
        call.call(partial(helper.join, 0.2))
    is_alive = helper.is_alive()
    may_end.set()
    assert is_alive


def test_a_call_that_has_ended_is_freed_without_the_collector():
    """A job with a time limit makes one for each run."""
    with leaving_no_cycles():
        assert job_threads.Cancellable().call(lambda: 7) == 7


def test_an_error_that_python_cannot_describe_is_recorded_by_its_class():
    """``traceback`` fails when it looks for a name that resembles one with a lone surrogate."""
    with pytest.raises(AttributeError) as caught:
        getattr(Agenda, "\ud800")
    assert job_work._text_of(caught.value).startswith("AttributeError")


def test_a_time_limit_is_not_raised_within_a_trap(monkeypatch):
    """From there it would arrive at any instruction, such as the one before a lock's release."""
    call, found = job_threads.Cancellable(), []

    class Trap:
        def is_in_block(self, _):
            monkeypatch.setattr(sys, "_current_frames", {1: sys._getframe(1)}.copy)
            found.append(call._safe_frame(1))

    frame_traps._TRAPS[sys._getframe()] = Trap()
    frame_traps._on_instruction(None, 0)
    assert found == [None]
