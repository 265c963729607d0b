"""The disk thread and the snapshot thread."""

import asyncio
import logging
import threading
from collections.abc import Callable, Iterator
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from quorate.consensus.engine import ReadSnapshot, SnapshotRead
from quorate.consensus.entry import Entry, Persist, SnapshotMeta
from quorate.errors import CorruptData, DiskFailed, DiskFull, OutOfResources
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.node.admin.measures import Measures
from quorate.node.disk import snapshot_thread
from quorate.node.disk.latency_watch import DiskWatch
from quorate.node.disk.log_thread import DiskThread
from quorate.node.disk.read_ahead import CHUNKS_AHEAD, read_ahead
from quorate.node.disk.scrub_thread import ScrubThread
from quorate.node.disk.snapshot_thread import SnapshotThread
from quorate.node.exit_codes import EXIT_DISK, exit_code
from quorate.storage.settings import StorageSettings
from quorate.storage.store import Store

from .fakes import PATIENCE_SECONDS, FakeServer, eventually, run

META = SnapshotMeta(7, 1, b"")


def disk_watch() -> DiskWatch:
    return DiskWatch(Measures(), slow_ms=250)


class SlowDisk:
    """Persists only when allowed to, and remembers the batches."""

    def __init__(self) -> None:
        self.allowed = threading.Semaphore(0)
        self.started = threading.Event()
        self.batches: list[list[int]] = []

    def persist(self, steps: list[Persist]) -> None:
        self.started.set()
        assert self.allowed.acquire(timeout=PATIENCE_SECONDS)
        self.batches.append([step.sequence for step in steps])


def test_one_write_in_flight_while_the_next_gathers() -> None:
    """Steps queued behind a running write share the next one; durable comes in order."""

    async def story() -> None:
        disk, durable, failed = SlowDisk(), [], []
        post = asyncio.get_running_loop().call_soon_threadsafe
        thread = DiskThread(disk.persist, post, durable.append, failed.append, watch=disk_watch())
        thread.start()
        thread.submit(Persist(1))
        assert await asyncio.to_thread(disk.started.wait, PATIENCE_SECONDS)
        for sequence in (2, 3, 4):
            thread.submit(Persist(sequence))
        disk.allowed.release()
        await eventually(lambda: durable == [1])
        disk.allowed.release()
        await eventually(lambda: durable == [1, 4])
        assert disk.batches == [[1], [2, 3, 4]]
        assert thread.stop(PATIENCE_SECONDS)
        assert failed == []

    run(story)


def test_stop_writes_what_is_queued() -> None:
    """Nothing that was submitted before a clean stop is lost."""

    async def story() -> None:
        disk = SlowDisk()
        disk.allowed.release(10)
        post = asyncio.get_running_loop().call_soon_threadsafe
        thread = DiskThread(disk.persist, post, lambda _: None, lambda _: None, watch=disk_watch())
        for sequence in (1, 2):
            thread.submit(Persist(sequence))
        thread.start()
        assert thread.stop(PATIENCE_SECONDS)
        assert disk.batches == [[1, 2]]

    run(story)


def test_after_a_failed_write_nothing_is_written() -> None:
    """A failure is told once, and later steps never reach the disk."""

    async def story() -> None:
        calls: list[int] = []
        durable: list[int] = []
        failed: list[BaseException] = []

        def persist(steps: list[Persist]) -> None:
            calls.append(len(steps))
            raise DiskFailed("fsync: Input/output error")

        post = asyncio.get_running_loop().call_soon_threadsafe
        thread = DiskThread(persist, post, durable.append, failed.append, watch=disk_watch())
        thread.start()
        thread.submit(Persist(1))
        await eventually(lambda: failed)
        thread.submit(Persist(2))
        assert thread.stop(PATIENCE_SECONDS)
        assert (calls, durable) == ([1], [])
        assert isinstance(failed[0], DiskFailed)

    run(story)


class FakeStore:
    """Snapshots in memory; remembers in which thread each call ran."""

    def __init__(self) -> None:
        self.written: list[bytes] = []
        self.abandoned = 0
        self.threads: set[str] = set()

    def begin_snapshot(self, meta: SnapshotMeta) -> Any:
        assert meta == META
        self.written.clear()
        return SimpleNamespace(write=self._write, finish=self._finish, abandon=self._abandon)

    def _write(self, chunk: bytes) -> None:
        self.threads.add(threading.current_thread().name)
        self.written.append(chunk)

    def _finish(self) -> int:
        return sum(map(len, self.written))

    def _abandon(self) -> None:
        self.abandoned += 1

    def read_snapshot(
        self, meta: SnapshotMeta, offset: int, size_bytes: int
    ) -> tuple[bytes | None, bool, bytes]:
        return b"payload"[offset : offset + size_bytes], offset + size_bytes >= 7, b"id"


def snapshots_of(
    store: FakeStore,
    server: FakeServer,
    *,
    failed: Callable[[BaseException], None] = lambda _: None,
    corrupted: Callable[[CorruptData], None] = lambda _: None,
    later: Any = None,
) -> SnapshotThread:
    """A thread for this store on the running loop, not started."""
    loop = asyncio.get_running_loop()
    return SnapshotThread(
        store=store,  # type: ignore[arg-type]
        post=loop.call_soon_threadsafe,
        server=server,  # type: ignore[arg-type]
        wake=lambda: None,
        failed=failed,
        corrupted=corrupted,
        later=later or loop.call_later,
    )


def test_a_snapshot_is_walked_on_the_loop_and_written_in_the_thread() -> None:
    """The state is touched by the loop only, the file by the thread only."""

    async def story() -> None:
        walked: set[str] = set()

        def chunks() -> Iterator[bytes]:
            for chunk in (b"one", b"two", b"three"):
                walked.add(threading.current_thread().name)
                yield chunk

        store, server = FakeStore(), FakeServer()
        thread = snapshots_of(store, server)
        thread.start()
        thread.save(SimpleNamespace(meta=META, chunks=chunks()))  # type: ignore[arg-type]
        await eventually(lambda: server.named("SnapshotSaved"))
        assert server.named("SnapshotSaved") == [("SnapshotSaved", META, 11, 0)]
        assert store.written == [b"onetwothree"]
        assert walked == {"MainThread"}
        assert store.threads == {"quorate-snapshots"}
        assert not thread.is_saving
        assert thread.stop(PATIENCE_SECONDS)

    run(story)


def test_the_walk_waits_for_a_thread_that_is_slow() -> None:
    """Two chunks are in memory at most: one being written, one gathered."""

    async def story() -> None:
        store, server = FakeStore(), FakeServer()
        may_write = threading.Event()
        walked: list[int] = []

        def write(chunk: bytes) -> None:
            assert may_write.wait(PATIENCE_SECONDS)
            store.written.append(chunk)

        def chunks() -> Iterator[bytes]:
            for number in range(40):
                walked.append(number)
                yield b"x" * 65_536

        store._write = write  # type: ignore[method-assign]
        thread = snapshots_of(store, server)
        thread.start()
        thread.save(SimpleNamespace(meta=META, chunks=chunks()))  # type: ignore[arg-type]
        await eventually(lambda: len(walked) == 16)
        await asyncio.sleep(0)
        assert (len(walked), thread._gathered_bytes) == (16, snapshot_thread.CHUNK_BYTES)
        may_write.set()
        await eventually(lambda: server.named("SnapshotSaved"))
        assert b"".join(store.written) == b"x" * 40 * 65_536
        assert thread.stop(PATIENCE_SECONDS)

    run(story)


def test_the_loop_rests_from_a_snapshot_three_times_as_long_as_it_worked_on_it(
    monkeypatch: Any,
) -> None:
    """A long chunk is followed by a long rest, with a bound; nothing is walked meanwhile."""

    async def story() -> None:
        now = [100.0]
        monkeypatch.setattr(snapshot_thread, "monotonic", lambda: now[0])
        walked: list[float] = []

        def chunks() -> Iterator[bytes]:
            for seconds in (0.01, 10.0, 0.02, 0.0):
                if seconds == 0.02:  # a write to the log: commits get more of the time
                    thread._measures.disk_write.observe(0.001)
                walked.append(now[0])
                now[0] += seconds
                yield b"chunk"

        rests: list[float] = []

        def later(delay: float, callback: Any, *args: Any) -> None:
            rests.append(round(delay, 3))
            now[0] += delay
            asyncio.get_running_loop().call_soon(callback, *args)

        server = FakeServer()
        thread = snapshots_of(FakeStore(), server, later=later)
        thread.start()
        thread.save(SimpleNamespace(meta=META, chunks=chunks()))  # type: ignore[arg-type]
        await eventually(lambda: server.named("SnapshotSaved"))
        assert rests == [0.0, 0.03, 0.25, 0.14, 0.0]
        assert [round(at, 3) for at in walked] == [100.0, 100.04, 110.29, 110.45]
        assert thread.stop(PATIENCE_SECONDS)

    run(story)


def test_a_cancelled_snapshot_is_abandoned_and_never_advanced() -> None:
    """After cancel the state's iterator is closed, the file forgotten, the server not told."""

    async def story() -> None:
        closed: list[bool] = []

        def chunks() -> Iterator[bytes]:
            try:
                while True:
                    yield b"more" * 16_384
            finally:
                closed.append(True)

        store, server = FakeStore(), FakeServer()
        thread = snapshots_of(store, server)
        thread.start()
        thread.save(SimpleNamespace(meta=META, chunks=chunks()))  # type: ignore[arg-type]
        await eventually(lambda: len(store.written) > 2)
        assert set(map(len, store.written)) == {snapshot_thread.CHUNK_BYTES}
        thread.cancel()
        await eventually(lambda: store.abandoned)
        assert closed == [True]
        assert server.named("SnapshotSaved") == []
        assert thread.stop(PATIENCE_SECONDS)

    run(story)


def test_chunks_are_read_for_other_nodes() -> None:
    """A request for a chunk is answered with data and whether it was the last."""

    async def story() -> None:
        server = FakeServer()
        thread = snapshots_of(FakeStore(), server)
        thread.start()
        thread.read(ReadSnapshot(2, META, 4, 100))
        await eventually(lambda: server.events)
        answer = SnapshotRead(2, META, 4, b"oad", last=True, identity=b"id")
        assert server.events == [("SnapshotRead", *answer)]
        assert thread.stop(PATIENCE_SECONDS)

    run(story)


def test_damage_met_while_reading_for_others_is_reported_and_the_thread_goes_on() -> None:
    """A node can be repaired; one that stops because its disk failed stays down."""

    async def story() -> None:
        store, server = FakeStore(), FakeServer()
        damage = CorruptData("snapshot", 7, "wrong CRC")
        read, corrupted, failed = store.read_snapshot, [], []

        def read_once(*_: object) -> Any:
            store.read_snapshot = read  # type: ignore[method-assign]
            raise damage

        store.read_snapshot = read_once  # type: ignore[method-assign, assignment]
        thread = snapshots_of(store, server, failed=failed.append, corrupted=corrupted.append)
        thread.start()
        thread.read(ReadSnapshot(2, META, 0, 100))
        thread.read(ReadSnapshot(2, META, 0, 100))
        await eventually(lambda: server.named("SnapshotRead"))
        assert (corrupted, failed) == ([damage], [])
        assert thread.stop(PATIENCE_SECONDS)

    run(story)


def test_short_cut_only_for_little_on_an_idle_disk_that_was_quick(monkeypatch: Any) -> None:
    """Writing on the loop's thread is declined behind a write, for much, after a stall.

    And where the log's file would have to grow first.
    """
    now = [0.0]
    monkeypatch.setattr("quorate.node.disk.log_thread.monotonic", lambda: now[0])

    async def story() -> None:
        persisted: list[int] = []
        stall = [0.0]

        def persist(steps: list[Persist]) -> None:
            now[0] += stall[0]
            persisted.extend(step.sequence for step in steps)

        post = asyncio.get_running_loop().call_soon_threadsafe
        durable: list[int] = []
        has_space = [False]
        thread = DiskThread(
            persist,
            post,
            durable.append,
            lambda _: None,
            is_prepared=lambda _: has_space[0],
            watch=disk_watch(),
        )
        assert not thread.try_persist_now([Persist(1)])
        has_space[0] = True
        assert thread.try_persist_now([Persist(1)])
        thread.submit(Persist(2))
        assert not thread.try_persist_now([Persist(3)]), "a write is in flight"
        thread.start()
        await eventually(lambda: durable == [2])
        large = Persist(3, entries=[Entry(1, 1, 1, b"x" * 5_000)])
        assert not thread.try_persist_now([large])
        stall[0] = 1.0
        assert thread.try_persist_now([Persist(3)])
        stall[0] = 0.0
        assert not thread.try_persist_now([Persist(4)]), "the disk was slow a moment ago"
        now[0] += 60
        assert thread.try_persist_now([Persist(4)])
        assert persisted == [1, 2, 3, 4]
        assert thread.stop(PATIENCE_SECONDS)

    run(story)


def test_failed_short_cut_writes_nothing_more() -> None:
    """After a failure on the loop's thread neither it nor the disk thread writes again."""

    async def story() -> None:
        calls: list[int] = []

        def persist(steps: list[Persist]) -> None:
            calls.append(steps[0].sequence)
            raise DiskFailed("no")

        failed: list[BaseException] = []
        post = asyncio.get_running_loop().call_soon_threadsafe
        thread = DiskThread(persist, post, lambda _: None, failed.append, watch=disk_watch())
        thread.start()
        assert not thread.try_persist_now([Persist(1)])
        thread.submit(Persist(1))
        await eventually(lambda: failed)
        assert thread.stop(PATIENCE_SECONDS)
        assert calls == [1]

    run(story)


def test_turns_before_the_loop_hears_of_a_failed_write_change_nothing() -> None:
    """Steps that come in the same round are neither written nor confirmed, and no other error.

    Whatever failed: the write, or the question whether there is room for it.
    """

    async def story(*, is_asking: bool) -> None:
        written: list[int] = []
        asked: list[int] = []

        def is_prepared(steps: list[Persist]) -> bool:
            asked.append(steps[0].sequence)
            if is_asking and len(asked) == 1:
                raise DiskFailed("statvfs: Input/output error")
            return True

        def persist(steps: list[Persist]) -> None:
            written.append(steps[0].sequence)
            if not is_asking:
                raise DiskFailed("fdatasync: Input/output error")

        failed: list[BaseException] = []
        durable: list[int] = []
        post = asyncio.get_running_loop().call_soon_threadsafe
        thread = DiskThread(
            persist,
            post,
            durable.append,
            failed.append,
            is_prepared=is_prepared,
            watch=disk_watch(),
        )
        thread.start()
        for sequence in (1, 2, 3):  # as the driver does it, turn after turn
            step = Persist(sequence)
            assert not thread.try_persist_now([step])
            thread.submit(step)
        assert failed == []
        await eventually(lambda: failed)
        assert thread.stop(PATIENCE_SECONDS)
        assert (asked, written, durable) == ([1], [] if is_asking else [1], [])
        assert [exit_code(error) for error in failed] == [EXIT_DISK]

    for is_asking in (False, True):
        run(partial(story, is_asking=is_asking))


def test_reading_ahead_gives_the_same_chunks_and_the_same_error() -> None:
    """In order, however many; an error comes behind what was read before it."""
    chunks = [b"%d" % number for number in range(100)]
    assert list(read_ahead(chunks)) == chunks
    assert list(read_ahead([])) == []

    def damaged() -> Iterator[bytes]:
        yield b"good"
        raise DiskFailed("bad")

    reading = read_ahead(damaged())
    assert next(reading) == b"good"
    with pytest.raises(DiskFailed):
        next(reading)


def test_reading_ahead_is_bounded_and_ends_with_whoever_takes() -> None:
    """No more than a few chunks are read that nobody has taken."""
    read: list[int] = []

    def endless() -> Iterator[bytes]:
        while True:
            read.append(1)
            yield b"x"

    reading = read_ahead(endless())
    for _ in range(5):
        next(reading)
    assert len(read) <= 5 + CHUNKS_AHEAD + 1
    reading.close()  # type: ignore[attr-defined]
    assert all(thread.name != "quorate-read-ahead" for thread in threading.enumerate())


def test_steps_without_room_wait_and_are_written_once_there_is(monkeypatch: Any) -> None:
    """Nothing of them is written before; what comes behind them waits with them."""
    monkeypatch.setattr("quorate.node.disk.log_thread.SPACE_RETRY_SECONDS", 0.001)

    async def story() -> None:
        written: list[int] = []
        durable: list[int] = []
        asked = 0
        has_capacity = False

        def room(_steps: list[Persist]) -> bool:
            nonlocal asked
            asked += 1
            return has_capacity

        post = asyncio.get_running_loop().call_soon_threadsafe
        thread = DiskThread(
            lambda steps: written.extend(step.sequence for step in steps),
            post,
            durable.append,
            lambda _: None,
            room,
            watch=disk_watch(),
        )
        thread.start()
        assert not thread.try_persist_now([Persist(1)])
        thread.submit(Persist(1))
        await eventually(lambda: asked > 5)
        thread.submit(Persist(2))
        assert written == []
        has_capacity = True
        await eventually(lambda: durable[-1:] == [2])
        assert written == [1, 2]
        assert thread.stop(PATIENCE_SECONDS)

    run(story)


def test_a_vote_does_not_wait_behind_entries_without_room() -> None:
    """On a disk that fills while a batch is on its way, the reserve is there for votes."""

    async def story() -> None:
        disk = VirtualDisk()
        store, _ = Store.open(
            disk,
            node_id=1,
            cluster_id=b"c" * 16,
            new_directory_id=b"d" * 16,
            settings=StorageSettings(),
        )
        disk.fill(4 << 20)
        written: list[Persist] = []
        durable: list[int] = []
        ahead: list[int] = []

        def persist(steps: list[Persist]) -> None:
            store.persist(steps)
            written.extend(steps)

        post = asyncio.get_running_loop().call_soon_threadsafe
        thread = DiskThread(
            persist,
            post,
            durable.append,
            lambda _: None,
            store.has_capacity,
            hard_state_durable=ahead.append,
            watch=disk_watch(),
        )
        thread.start()
        entries = [Entry(1, 1, 1, bytes(1 << 20))]
        thread.submit(Persist(1, entries=entries))
        thread.submit(Persist(2, hard_state=b"vote"))
        await eventually(lambda: written)
        assert written == [Persist(2, hard_state=b"vote")]
        await eventually(lambda: ahead)
        assert (ahead, durable) == ([2], [])
        disk.free()
        await eventually(lambda: durable)
        assert written[1:] == [Persist(1, entries=entries), Persist(2)]
        assert (ahead, durable) == ([2], [2])
        assert thread.stop(PATIENCE_SECONDS)

    run(story)


def test_a_thread_that_waits_for_room_ends_when_it_is_logged_to() -> None:
    """What it could not write was promised to nobody."""

    async def story() -> None:
        written: list[Any] = []
        post = asyncio.get_running_loop().call_soon_threadsafe
        failed: list[BaseException] = []
        thread = DiskThread(
            written.append,
            post,
            lambda _: None,
            failed.append,
            lambda steps: not steps,
            watch=disk_watch(),
        )
        thread.start()
        thread.submit(Persist(1))
        assert thread.stop(PATIENCE_SECONDS)
        assert (written, failed) == ([], [])

    run(story)


@pytest.mark.parametrize("moment", ["begin", "write", "finish"])
def test_a_snapshot_without_space_is_given_up_and_nobody_stops(
    moment: str, caplog: pytest.LogCaptureFixture
) -> None:
    """The server hears that it failed; the next one is written as if nothing had been."""

    async def story() -> None:
        store, server = FakeStore(), FakeServer()
        failed: list[BaseException] = []
        is_full = True

        def full(original: Any) -> Any:
            def call(*arguments: Any) -> Any:
                if is_full:
                    raise DiskFull("cannot write snapshot.tmp: No space left on device (ENOSPC)")
                return original(*arguments)

            return call

        name = {"begin": "begin_snapshot", "write": "_write", "finish": "_finish"}[moment]
        setattr(store, name, full(getattr(store, name)))
        thread = snapshots_of(store, server, failed=failed.append)
        thread.start()
        thread.save(SimpleNamespace(meta=META, chunks=iter([b"one"])))  # type: ignore[arg-type]
        await eventually(lambda: server.named("SnapshotFailed"))
        assert not thread.is_saving
        is_full = False
        thread.save(SimpleNamespace(meta=META, chunks=iter([b"one"])))  # type: ignore[arg-type]
        await eventually(lambda: server.named("SnapshotSaved"))
        assert failed == []
        assert store.abandoned == (moment != "begin")
        assert thread.stop(PATIENCE_SECONDS)

    with caplog.at_level(logging.WARNING):
        run(story)
    assert "failed, will be retried" in caplog.text


@pytest.mark.parametrize("lack", [OutOfResources("cannot open wal-1.q"), MemoryError()])
def test_who_cannot_read_for_lack_of_something_tries_again(
    lack: Exception, caplog: pytest.LogCaptureFixture
) -> None:
    """It is no damage, and the next pass comes all the same."""

    async def story() -> None:
        lacks, found = [lack], []

        def scrub() -> Iterator[CorruptData | None]:
            if lacks:
                raise lacks.pop()
            yield CorruptData("wal-1.q", 0, "wrong CRC")

        post = asyncio.get_running_loop().call_soon_threadsafe
        thread = ScrubThread(scrub, post, found.append, 0.001)
        thread.start()
        await eventually(lambda: found)
        thread.stop()

    with caplog.at_level(logging.WARNING):
        run(story)
    assert f"scrub failed ({str(lack) or 'no memory is left'}" in caplog.text
