"""The turn: coalesced, in the right order, and stopped by a broken rule."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from quorate.consensus.entry import Persist, SnapshotMeta
from quorate.errors import InvariantBroken
from quorate.node.admin.measures import Measures
from quorate.node.clock import Clock
from quorate.node.driver import (
    IDLE_TICK_SECONDS,
    IDLE_TICKS_MAX,
    TICK_SECONDS,
    UNUSED_TICK_SECONDS,
    Driver,
)

from .fakes import FakeServer, FakeTurn, eventually, run, settle

META = SnapshotMeta(9, 2, b"")


class Recorder:
    """Stands for everything that carries effects out; remembers the order."""

    def __init__(self) -> None:
        self.done: list[tuple[Any, ...]] = []

    def part(self, name: str, *methods: str) -> Any:
        def recording(method: str) -> Any:
            return lambda *args: self.done.append((name, method, *args))

        return SimpleNamespace(**{method: recording(method) for method in methods})


def build(
    server: FakeServer, stopped: list[str], measures: Measures | None = None
) -> tuple[Driver, Recorder]:
    recorder = Recorder()
    driver = Driver(server, Clock(), stopped.append, measures=measures)
    snapshots = recorder.part("snapshots", "save", "cancel", "read")
    snapshots.is_saving = False
    disk = recorder.part("disk", "submit")
    disk.try_persist_now = lambda _: False
    clients = recorder.part("clients", "write", "close", "pause", "resume", "end_turn")
    clients.pinged = []
    driver.connect(
        clients=clients,
        peers=recorder.part("peers", "send", "discard_backlog"),
        disk=disk,
        snapshots=snapshots,
        membership=recorder.part("membership", "configured", "answered"),
        store=SimpleNamespace(open_snapshot=lambda _: [b"sta", b"te"]),  # type: ignore[arg-type]
    )
    return driver, recorder


def test_many_wakes_make_one_turn_after_everything_that_is_ready() -> None:
    """Whatever arrived in one round of the loop is decided in one turn."""

    async def story() -> None:
        server = FakeServer()
        driver, _ = build(server, [])
        for _ in range(5):
            driver.wake()
        asyncio.get_running_loop().call_soon(driver.wake)
        assert server.takes == 0
        await asyncio.sleep(0)
        assert server.takes == 1
        await asyncio.sleep(0)
        assert server.takes == 2  # the last wake came behind the turn in the same round

    run(story)


def test_long_work_sends_pulses_and_is_reported_before_the_next_tick(monkeypatch) -> None:
    """Short work sends none, and neither does work that never ends."""
    now = [0.0]
    monkeypatch.setattr("quorate.node.driver.monotonic", lambda: now[0])

    async def story() -> None:
        now[0], server = 0.0, FakeServer()
        server.replica = SimpleNamespace(pulses=lambda: [now[0]])
        driver, recorder = build(server, [])
        driver.start()
        for seconds in (0.03, 0.07, 0.08, 0.13, 9, 11):
            now[0] = seconds
            driver.pulse()
        assert recorder.done == [("peers", "send", [at]) for at in (0.07, 0.13, 9)]
        await eventually(lambda: len(server.named("tick")) > 2)
        driver.stop()
        assert server.named("WasBusy") == [("WasBusy", pytest.approx(10_940, abs=1))]
        assert server.named("tick", "WasBusy")[1][0] == "WasBusy"

    run(story)


def test_peers_then_disk_then_clients() -> None:
    """Other nodes' disks start before ours does; clients come last; the rare follows."""

    async def story() -> None:
        server = FakeServer()
        job = SimpleNamespace(meta=META, chunks=iter(()))
        step = Persist(1)
        turn = FakeTurn(
            configuration="now",
            sends=[(2, 1, b"m")],
            persists=[step],
            membership=("done",),
            writes=[(5, b"w")],
            closings=[6],
            pauses=[7],
            resumes=[8],
            silences=(2,),
            abandon_snapshot=True,
            install=META,
            save_snapshot=job,
        )
        server.turns.append(turn)
        driver, recorder = build(server, [])
        driver.wake()
        await eventually(lambda: server.takes)
        assert recorder.done[:12] == [
            ("membership", "configured", "now"),  # says where to send
            ("peers", "send", [(2, 1, b"m")]),
            ("disk", "submit", step),
            ("clients", "write", 5, b"w"),
            ("membership", "answered", "done"),
            ("clients", "close", 6),
            ("clients", "pause", 7),
            ("clients", "resume", 8),
            ("snapshots", "cancel"),
            ("peers", "discard_backlog", 2),
            ("snapshots", "save", job),
            ("clients", "end_turn"),
        ]
        assert server.named("install") == [("install", META, b"state")]

    run(story)


def test_nothing_leaves_after_a_broken_rule() -> None:
    """A fatal turn is not carried out, and no other turn is taken."""

    async def story() -> None:
        server, stopped = FakeServer(), []
        server.turns.append(FakeTurn(fatal="digest differs", writes=[(1, b"wrong")]))
        driver, recorder = build(server, stopped)
        driver.start()
        await eventually(lambda: stopped)
        driver.wake()
        await settle()
        assert stopped == ["digest differs"]
        assert recorder.done == []
        assert server.takes == 1

    run(story)


def test_the_clock_ticks() -> None:
    """The server hears the time again and again without being asked."""

    async def story() -> None:
        server = FakeServer()
        driver, _ = build(server, [])
        driver.start()
        await eventually(lambda: len(server.named("tick")) >= 3)
        driver.stop()
        times = [event[1] for event in server.named("tick")]
        assert times == sorted(times)

    run(story)


def test_an_idle_node_ticks_slower_and_takes_few_turns() -> None:
    """A turn now and then all the same; and at the next tick as soon as there is work."""

    async def story() -> None:
        server = FakeServer()
        is_idle = [True]
        server.is_idle = lambda: is_idle[0]  # type: ignore[method-assign]
        driver, _ = build(server, [])
        driver.start()
        await eventually(lambda: len(server.named("tick")) > 2 * (IDLE_TICKS_MAX + 1))
        assert server.takes == 2
        before, ticks, is_idle[0] = server.takes, len(server.named("tick")), False
        await eventually(lambda: server.takes > before)
        assert len(server.named("tick")) == ticks + 1
        driver.stop()

    run(story)


def test_an_unused_node_ticks_rarely_until_it_is_used() -> None:
    """A client that depends on its time brings the usual ticks back."""

    async def story() -> None:
        server, is_unused, waits = FakeServer(), [True, False], list[float]()
        server.is_idle = lambda: True  # type: ignore[method-assign]
        driver, _ = build(server, [])
        driver._is_unused = lambda: is_unused.pop(0)
        driver._loop = SimpleNamespace(  # type: ignore[assignment]
            call_later=lambda seconds, _: waits.append(seconds)
        )
        driver.start()
        driver.start()
        assert waits == [UNUSED_TICK_SECONDS, IDLE_TICK_SECONDS]

    run(story)


def test_pings_alone_do_not_make_a_node_tick_faster() -> None:
    """Ten thousand clients that only ping keep a node from being idle, but not from being quiet."""

    async def story() -> None:
        server = FakeServer()
        server.is_idle = lambda: False  # type: ignore[method-assign]
        driver, _ = build(server, [])
        waits: list[float] = []
        driver._loop = SimpleNamespace(  # type: ignore[assignment]
            call_later=lambda seconds, _: waits.append(seconds), call_soon=lambda _: None
        )
        for is_quiet in (True, False):
            server.is_quiet = lambda is_quiet=is_quiet: is_quiet  # type: ignore[method-assign]
            driver.start()
        assert waits == [IDLE_TICK_SECONDS, TICK_SECONDS]

    run(story)


def test_a_turn_that_ends_in_the_middle_is_no_trouble_of_a_socket() -> None:
    """The node goes on after an OSError of a callback; half a turn must stop it."""

    async def story() -> None:
        server = FakeServer()
        server.turns.append(FakeTurn(sends=[(1, 1, b"lost")]))
        driver, _ = build(server, [])

        def fail(_: object) -> None:
            raise ConnectionResetError

        driver._peers = SimpleNamespace(send=fail)
        with pytest.raises(InvariantBroken, match="not carried out to its end"):
            driver._turn()

    run(story)


def test_small_step_is_durable_within_the_turn_and_its_acknowledgement_goes_out() -> None:
    """A small step is written on the spot; what waited for it leaves in the same go."""

    async def story() -> None:
        server = FakeServer()
        step = Persist(1)
        server.turns.append(FakeTurn(persists=[step], may_wait_for_disk=True))
        server.turns.append(FakeTurn(sends=[(1, 1, b"ack")]))
        driver, recorder = build(server, [])
        driver._disk.try_persist_now = lambda steps: recorder.done.append(("disk", steps)) or True
        driver.wake()
        await eventually(lambda: server.takes >= 2)
        assert recorder.done[0] == ("disk", [step])
        assert server.named("persisted") == [("persisted", 1)]
        assert ("peers", "send", [(1, 1, b"ack")]) in recorder.done

    run(story)


def test_step_that_the_disk_declines_goes_to_the_thread() -> None:
    """A busy or slow disk is never waited for on the loop."""

    async def story() -> None:
        server = FakeServer()
        step = Persist(1)
        server.turns.append(FakeTurn(persists=[step], may_wait_for_disk=True))
        driver, recorder = build(server, [])
        driver._disk.try_persist_now = lambda _: False
        driver.wake()
        await eventually(lambda: server.takes)
        assert recorder.done[0] == ("disk", "submit", step)
        assert server.named("persisted") == []

    run(story)


def test_peers_hear_of_a_commit_before_clients() -> None:
    """A client that is answered may at once ask another node."""

    async def story() -> None:
        server = FakeServer()
        server.turns.append(FakeTurn(sends=[(2, 1, b"commit")], writes=[(5, b"done")]))
        driver, recorder = build(server, [])
        driver.wake_now()
        assert [each[:2] for each in recorder.done[:2]] == [("peers", "send"), ("clients", "write")]

    run(story)


def test_a_wait_for_more_clients_is_ended_after_a_moment() -> None:
    """The server is told the number of the wait that it asked to end."""

    async def story() -> None:
        server = FakeServer()
        server.turns.append(FakeTurn(propose_soon=7))
        driver, _ = build(server, [])
        driver.wake()
        await eventually(lambda: server.named("end_commit_delay"))
        assert server.named("end_commit_delay") == [("end_commit_delay", 7)]

    run(story)


def test_every_stage_of_a_write_is_timed_once() -> None:
    """A batch is seen when it is made, when it leaves, when it is applied and answered."""

    async def story() -> None:
        server, measures = FakeServer(), Measures()
        server.turns += [
            FakeTurn(submitted=1),
            FakeTurn(departed=1),
            FakeTurn(results=[(1, None)], writes=[(5, b"w")]),
        ]
        driver, _ = build(server, [], measures)
        for turns in (1, 2, 3):
            driver.wake()
            await eventually(lambda turns=turns: server.takes == turns)
        stages = measures.stages
        counts = [getattr(stages, name).count for name in ("read", "gather", "peers", "apply")]
        assert counts == [1, 1, 1, 1]
        assert stages.reply.count == 1
        assert measures.commit.count == 1

    run(story)


def test_a_leader_waits_for_its_disk_only_if_nobody_waits_for_an_answer() -> None:
    """With answers to give, the thread writes while they leave."""

    async def story() -> None:
        server = FakeServer()
        first, second = Persist(1), Persist(2)
        server.turns.append(FakeTurn(persists=[first], writes=[(5, b"w")]))
        driver, recorder = build(server, [])
        driver._disk.try_persist_now = lambda steps: (
            recorder.done.append(("disk", "now", *steps)) or True
        )
        driver.wake()
        await eventually(lambda: server.takes == 1)
        assert recorder.done[:2] == [("disk", "submit", first), ("clients", "write", 5, b"w")]
        server.turns.append(FakeTurn(persists=[second]))
        driver.wake()
        await eventually(lambda: ("disk", "now", second) in recorder.done)

    run(story)


def test_a_turn_at_once_never_starts_inside_another() -> None:
    """A transport that delivers bytes when it is resumed gets the next turn."""

    async def story() -> None:
        server = FakeServer()
        driver, _ = build(server, [])
        driver._clients.resume = lambda _: driver.wake_now()
        server.turns.append(FakeTurn(resumes=[1]))
        driver.wake_now()
        assert server.takes == 1
        await eventually(lambda: server.takes == 2)

    run(story)


def test_waiting_pings_are_heard_before_the_tick() -> None:
    """The tick might expire their sessions."""

    async def story() -> None:
        server = FakeServer()
        driver, _ = build(server, [])
        driver._clients.pinged = [1]
        driver._clients.deliver_pings = lambda: server.client_received(1, b"ping")
        driver.start()
        driver.stop()
        assert [event[0] for event in server.events[:2]] == ["client_received", "tick"]

    run(story)
