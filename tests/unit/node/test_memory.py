"""Garbage collection: what lives long is looked at once, and what dies leaves no cycles."""

import asyncio
import gc
import json
import math
import platform
import socket
import subprocess
import sys
import weakref
from collections.abc import Iterator

import pytest

from quorate.node import memory
from quorate.node.admin.process_usage import resident_bytes
from quorate.node.admin.request import indented_json
from quorate.node.listeners.clients import ClientBounds, ClientListener
from quorate.node.memory import LOT, LOTS, begin_loading, begin_serving, loading
from quorate.transports.reading import untie
from support.no_cycles import leaving_no_cycles, without_the_collector

from .fakes import FakeServer, dialled, eventually, listening, settle

BOUNDS = ClientBounds(connections_max=100, connections_per_address_max=0, buffer_bytes_max=1 << 20)


class Thing:
    """Tracked by the collector, as every object with slots of a class is."""

    __slots__ = ("other",)


@pytest.fixture(autouse=True)
def _as_before() -> Iterator[None]:
    thresholds = gc.get_threshold()
    yield
    gc.enable()
    gc.set_threshold(*thresholds)
    while memory._freeze_survivors in gc.callbacks:
        gc.callbacks.remove(memory._freeze_survivors)
    gc.unfreeze()


def test_a_collection_never_looks_at_more_than_a_few_lots() -> None:
    """However many objects there are: those that live long were let alone before."""
    begin_loading()
    assert not gc.isenabled()
    loaded = [Thing() for _ in range(100_000)]
    begin_serving()
    sizes = []

    def look(phase: str, info: dict[str, int]) -> None:
        if phase == "start":
            counts = [len(gc.get_objects(generation)) for generation in range(3)]
            sizes.append(sum(counts[: info["generation"] + 1]))

    gc.callbacks.insert(0, look)
    try:
        loaded += [Thing() for _ in range(20 * LOT)]
    finally:
        gc.callbacks.remove(look)
    assert len(sizes) > 10
    assert max(sizes) <= LOT * (LOTS + 3)


def test_young_cycles_are_still_collected() -> None:
    """An exception with its frames, for instance."""
    begin_serving()
    freed = []

    class Noticed(Thing):
        def __del__(self) -> None:
            freed.append(1)

    for _ in range(4 * LOT):
        one = Noticed()
        one.other = one
    assert len(freed) > 2 * LOT


def test_a_cycle_that_ends_with_its_callback_is_not_frozen() -> None:
    """Though it survives a collection, as those of ``json`` do; other survivors are frozen."""

    async def story() -> None:
        begin_serving()
        one, kept = asyncio.Event(), Thing()
        one.itself, seen = one, weakref.ref(one)
        gc.collect(1)
        del one
        await asyncio.sleep(0)
        assert seen() is None
        assert not any(each is kept for each in gc.get_objects())

    asyncio.run(story())


def test_loading_freezes_no_earlier_garbage() -> None:
    """Each installed snapshot would otherwise keep up to a lot of dead objects for ever."""
    begin_serving()
    one = asyncio.Event()
    one.itself, seen = one, weakref.ref(one)
    del one
    with loading():
        pass
    gc.collect()
    assert seen() is None


@pytest.mark.parametrize("sort_keys", [False, True])
def test_an_admin_page_leaves_no_garbage_and_has_the_usual_layout(sort_keys: bool) -> None:
    """Monitoring asks for pages all the time, and an idle node collects rarely."""
    content = {"z": [], "b": {}, "c": [1, (True, {2: b"x"}), None], 'é"\udc80': [1e-7, math.nan]}
    expected = json.dumps(content, indent=2, sort_keys=sort_keys, default=str).encode()
    while gc.collect():
        pass
    assert indented_json(content, sort_keys=sort_keys) == expected
    assert gc.collect() == 0


def test_loading_leaves_the_collector_as_it_was() -> None:
    """Off stays off, on is on again, also after an error."""
    begin_serving()
    with pytest.raises(ValueError, match="x"), loading():
        assert not gc.isenabled()
        raise ValueError("x")
    assert gc.isenabled()
    gc.disable()
    with loading():
        assert not gc.isenabled()
    assert not gc.isenabled()


@pytest.mark.long
@pytest.mark.sampled
@pytest.mark.parametrize("library", ["asyncio", "uvloop"])
def test_a_connection_that_ends_leaves_no_cycle(library: str) -> None:
    """It may have lived long enough to be made permanent; then a cycle would never be freed."""
    loops = pytest.importorskip(library, reason="no uvloop here: pip install -e '.[fast]'")

    async def story() -> None:
        loop = asyncio.get_running_loop()
        clients: ClientListener
        clients = ClientListener(FakeServer(), lambda: loop.call_soon(clients.end_turn), BOUNDS)
        async with listening(clients.connect) as port:
            with leaving_no_cycles():
                for _ in range(5):
                    async with dialled(port) as (_, writer):
                        await eventually(lambda: len(clients))
                        writer.write(b"hello")
                        await settle()
                    await eventually(lambda: not len(clients))
                    await settle()

    with asyncio.Runner(loop_factory=loops.new_event_loop) as runner:
        runner.run(story())


@pytest.mark.long
def test_a_cycle_that_an_earlier_finalizer_releases_does_not_count() -> None:
    """The cache of another test keeps its client in this way."""
    owner, kept = (ClientListener(FakeServer(), lambda: None, BOUNDS) for _ in range(2))
    owner.wake, kept.wake = owner.connect, kept.connect
    finalizer = weakref.finalize(owner.wake, id, kept)
    del owner, kept
    with leaving_no_cycles():
        assert not finalizer.alive


@pytest.mark.long
def test_a_cycle_would_be_noticed() -> None:
    """The check above can fail."""
    with pytest.raises(AssertionError, match="ClientListener"), leaving_no_cycles():
        one = ClientListener(FakeServer(), lambda: None, BOUNDS)
        one.wake = one.connect  # type: ignore[assignment]
        del one


def test_memory_is_given_back_when_the_tree_has_changed_by_a_good_part(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Small changes add up until they are worth a trim, in either direction."""
    sizes = [size << 20 for size in (1_000, 1_000, 960, 930, 920, 1_000, 10, 20)]
    seen: list[int] = []
    trimmed: list[int] = []

    def size_bytes() -> int:
        seen.append(sizes[min(len(seen), len(sizes) - 1)])
        return seen[-1]

    async def story() -> None:
        with memory.giving_back(size_bytes, lambda: 0, lambda: False):
            await eventually(lambda: len(seen) >= len(sizes))

    monkeypatch.setattr(memory, "TRIM_CHECK_SECONDS", 0)
    monkeypatch.setattr(memory, "trim", lambda: trimmed.append(seen[-1] >> 20))
    asyncio.run(story())
    assert trimmed == [930, 1_000, 10]


def test_memory_goes_back_once_when_many_writes_and_their_snapshot_have_ended(monkeypatch) -> None:
    """Not while they go on, and not after a few."""
    steps = [(0, False), (60_000, False), (90_000, True), (90_000, True), *[(90_000, False)] * 2]
    steps += [(90_009, False)] * 3
    seen, trimmed = [], []

    def size_bytes() -> int:
        seen.append(steps[min(len(seen), len(steps) - 1)])
        return 0

    async def story() -> None:
        with memory.giving_back(size_bytes, lambda: seen[-1][0], lambda: seen[-1][1]):
            await eventually(lambda: len(seen) >= len(steps))

    monkeypatch.setattr(memory, "TRIM_CHECK_SECONDS", 0)
    monkeypatch.setattr(memory, "TRIM_SECONDS", 3_600)
    monkeypatch.setattr(memory, "trim", lambda: trimmed.append(len(seen)))
    asyncio.run(story())
    assert trimmed == [5]


@pytest.mark.parametrize(("share", "expected"), [(0, [3, 4, 6]), (10**12, [3, 4])])
def test_a_node_that_never_rests_gives_memory_back_too(monkeypatch, share, expected) -> None:
    """Only after writes, and more rarely if it takes long twice in a row."""
    zxids, seen, trimmed = [0, 0, 1, 2, 2, 3, 3], [], []

    def size_bytes() -> int:
        seen.append(zxids[min(len(seen), len(zxids) - 1)])
        return 0

    async def story() -> None:
        with memory.giving_back(size_bytes, lambda: seen[-1], lambda: False):
            await eventually(lambda: len(seen) >= len(zxids))

    for name in ("TRIM_CHECK_SECONDS", "TRIM_SECONDS"):
        monkeypatch.setattr(memory, name, 0)
    monkeypatch.setattr(memory, "TRIM_TIME_SHARE", share)
    monkeypatch.setattr(memory, "trim", lambda: trimmed.append(len(seen)))
    asyncio.run(story())
    assert trimmed == expected


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has malloc_trim")
def test_a_trim_returns_the_holes_between_pages() -> None:
    """Of 64 MB in buffers of a page's size every twentieth stays, and most of the rest leaves."""
    buffers = [bytearray(b"x" * 8_000) for _ in range(8_000)]
    full_bytes = resident_bytes() or 0
    buffers = buffers[::-20]
    memory.trim()
    assert (resident_bytes() or 0) < full_bytes - 40_000_000


THREAD_THAT_FREES = """
import threading
from quorate.node import memory
from quorate.node.admin.process_usage import resident_bytes

memory.begin_loading()
bytes(30 << 20)  # glibc raises its thresholds to the largest buffer that it has freed
before = resident_bytes()
thread = threading.Thread(target=lambda: [b"x" * size for size in [100_000] * 200])
thread.start()
thread.join()
memory.trim()
print(resident_bytes() - before)
"""


@pytest.mark.process
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has malloc_trim")
def test_a_trim_returns_what_another_thread_has_freed() -> None:
    """It has used 20 MB. A new process, since this one's threads may have their heaps already."""
    assert int(subprocess.check_output([sys.executable, "-c", THREAD_THAT_FREES])) < 2_000_000


def test_an_untied_transport_is_freed_without_the_collector() -> None:
    """Otherwise each lost connection of a client or a worker would wait for a full collection."""

    async def story() -> None:
        near, far = socket.socketpair()
        with far, without_the_collector():
            loop = asyncio.get_running_loop()
            transport, _ = await loop.create_connection(asyncio.Protocol, sock=near)
            transport.abort()
            await settle()
            untie(transport)
            reference = weakref.ref(transport)
            del transport
            assert reference() is None

    asyncio.run(story())
