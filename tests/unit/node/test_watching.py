"""What a node sees of itself: slow disks, late loops, lagging members; and whom it tells."""

import asyncio
import gc
import logging
import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from quorate import events
from quorate.consensus.engine import NO_LEADER, Leadership, RoleChange
from quorate.consensus.entry import Persist
from quorate.errors import DiskFailed
from quorate.node.admin.measures import BatchTimer, Histogram, Measures
from quorate.node.checks.health import Watch, describe
from quorate.node.checks.member_watch import MemberWatch
from quorate.node.disk.latency_watch import DiskWatch
from quorate.node.disk.log_thread import DiskThread
from quorate.node.disk.space_watch import SpaceWatch
from quorate.node.service_manager import ServiceManager
from quorate.node.turn_logger import TurnLogger
from quorate.service.monitoring.counters import ClosedConnection
from quorate.tree.limits.quotas import Excess

from .fakes import FakeTurn, eventually, run


@pytest.fixture
def logged(caplog: pytest.LogCaptureFixture) -> Any:
    """Names of the events logged so far."""
    caplog.set_level(logging.DEBUG, "quorate")
    logging.getLogger("quorate").propagate = True
    return lambda: [record.event.name for record in caplog.records]  # type: ignore[attr-defined]


# ---- measures ------------------------------------------------------------------------------------


def test_a_histogram_counts_by_size() -> None:
    """A value at a bound belongs to that bucket, one above all bounds to the last."""
    histogram = Histogram((0.1, 1.0))
    for value in (0.05, 0.1, 0.5, 7.0):
        histogram.observe(value)
    assert histogram.counts == [2, 1, 1]
    assert (histogram.count, histogram.total, histogram.maximum) == (4, 7.65, 7.0)


def test_batches_are_timed_from_submission_to_apply() -> None:
    """One observation per submission, also when several are applied at once."""
    timer = BatchTimer(histogram := Histogram((1.0, 2.0, 3.0)))
    timer.begin(1, 10.0)
    timer.begin(4, 11.0)
    timer.begin(5, 12.0)
    timer.end(4, 12.5)
    assert histogram.counts == [0, 1, 1, 0]
    timer.end(5, 12.6)
    assert histogram.count == 3


def test_no_stage_takes_a_negative_time() -> None:
    """A single node can apply a batch in the turn in which it leaves."""
    stages = Measures().stages
    stages.left(1, 10.5)
    stages.applied(1, 10.0, 10.5)
    assert (stages.peers.count, stages.peers.total) == (1, 0.0)


def test_a_batch_that_is_logged_of_again_is_timed_once() -> None:
    """A leader says with each entry how far its own batches are, also when none is new."""
    timer = BatchTimer(histogram := Histogram((1.0, 2.0, 3.0)))
    timer.begin(1, 10.0)
    timer.end(1, 10.5)
    timer.begin(1, 11.0)
    timer.begin(2, 99.0)
    timer.end(2, 99.5)
    assert histogram.counts == [2, 0, 0, 0]


# ---- the disk ------------------------------------------------------------------------------------


def test_a_slow_write_is_counted_and_logged(monkeypatch: Any, logged: Any) -> None:
    """While it lasts it is a stall, told once; when it ends its time is told."""
    now = [100.0]
    monkeypatch.setattr("quorate.node.disk.latency_watch.monotonic", lambda: now[0])
    monkeypatch.setattr("quorate.node.disk.log_thread.monotonic", lambda: now[0])
    measures = Measures()
    seen: list[tuple[bool, float]] = []

    def persist(steps: list[Persist]) -> None:
        for _ in range(len(steps)):
            now[0] += 0.2
            watch.check()
            watch.check()
            seen.append((watch.is_stalled, round(watch.busy_seconds, 1)))

    watch = DiskWatch(measures, slow_ms=250)
    thread = DiskThread(persist, lambda *_: None, never, never, watch=watch)
    assert thread.try_persist_now([Persist(1)])
    watch.check()
    assert (seen, logged(), measures.disk_stalls) == ([(False, 0.2)], [], 0)
    thread.submit(Persist(2))
    thread.submit(Persist(3))
    thread.start()
    assert thread.stop(30.0)
    assert (watch.is_stalled, watch.busy_seconds) == (False, 0.0)
    watch.check()
    assert seen[-1] == (True, 0.4)
    assert logged() == ["disk_stalled", "disk_slow", "disk_recovered"]
    assert (measures.disk_stalls, measures.disk_write.count) == (1, 2)


def test_a_failed_write_is_no_measurement() -> None:
    """The error reaches the disk thread; no duration is counted for what did not happen."""

    def persist(_: list[Persist]) -> None:
        raise DiskFailed("no")

    watch = DiskWatch(measures := Measures(), slow_ms=250)
    failed: list[BaseException] = []
    thread = DiskThread(persist, lambda call, *args: call(*args), never, failed.append, watch=watch)
    assert not thread.try_persist_now([Persist(1)])
    assert [type(error) for error in failed] == [DiskFailed]
    assert measures.disk_write.count == 0


# ---- members -------------------------------------------------------------------------------------


def picture(*members: tuple[int, int, bool], failures: int | None = 1, epoch: int = 1) -> Any:
    return {
        "epoch": epoch,
        "failures_tolerated": failures,
        "tolerates": failures,
        "weaknesses": [],
        "unhealthy": [],
        "failures_tolerated_when_whole": 1,
        "members": [
            {"node_id": node, "lag_entries": lag, "active": active, "state": "replicate"}
            for node, lag, active in members
        ],
    }


def test_a_member_lags_and_catches_up_once() -> None:
    """By its health, whatever the number of entries; silence counts too; times are told."""
    watch = MemberWatch()

    def check(kind: str, active: bool, now_ms: int) -> list[str]:
        unhealthy = [{"node_id": 2, "kind": kind}] if kind else []
        found = watch.check(picture((2, 5000, active)) | {"unhealthy": unhealthy}, now_ms)
        return [event.message.format(**fields) for event, fields in found]

    assert check("", True, 0) == check("blocked", True, 0) == []
    assert check("disk_full", True, 1000) == [
        "node 2 lags behind: 5000 entries, and has a full disk"
    ]
    assert check("lagging", True, 2000) == []
    assert check("", False, 4000) == []
    assert check("", True, 5500) == ["node 2 has caught up, 4.5 s later"]
    assert check("", False, 6000) == ["node 2 lags behind: 5000 entries, no answer"]


def test_tolerance_is_logged_when_it_changes() -> None:
    """Lower and higher are different events; a new leadership is compared with a whole cluster."""
    watch = MemberWatch()
    shown = [
        [event.name for event, _ in watch.check(each, 0)]
        for each in (
            picture(failures=1),
            picture(failures=0),
            picture(failures=1),
            picture(failures=None),
            picture(failures=0),
            picture(failures=1, epoch=2),
        )
    ]
    lower, higher = ["tolerance_lower"], ["tolerance_higher"]
    assert shown == [[], lower, higher, [], lower, []]
    weak = picture(failures=0, epoch=2) | {"weaknesses": [{"message": "a"}, {"message": "b"}]}
    ((event, fields),) = watch.check(weak, 0)
    assert event.message.format(**fields) == "tolerates 0 more of 1 failures; a; b"


# ---- turns into lines ----------------------------------------------------------------------------


def test_turns_are_logged(logged: Any) -> None:
    """Causes of elections, who leads, why connections ended, and which quotas are full."""
    teller = TurnLogger(2)
    for turn in (
        FakeTurn(
            role_changes=[RoleChange("candidate", 3, "x"), RoleChange("leader", 4, "x")],
            leadership=Leadership(4, 2, False),
        ),
        FakeTurn(leadership=Leadership(4, 2, True)),
        FakeTurn(
            role_changes=[RoleChange("follower", 4, "no majority answers")],
            leadership=Leadership(4, NO_LEADER, False),
        ),
        FakeTurn(leadership=Leadership(5, NO_LEADER, False)),
        FakeTurn(leadership=Leadership(5, 3, False)),
        FakeTurn(
            closed_connections=[
                ClosedConnection(1, "h", 7, "hung up"),
                ClosedConnection(2, "h", 0, "nobody leads"),
            ]
        ),
        FakeTurn(excesses=[Excess("/a", "znodes", 2, 1, False), Excess("/a", "bytes", 2, 1, True)]),
    ):
        teller.log(turn)
    assert logged() == [
        *("campaigning", "elected", "serving", "stepped_down", "leader_lost", "leader_known"),
        *("connection_ended", "connection_closed", "quota_passed", "quota_refused"),
    ]


# ---- the service manager -------------------------------------------------------------------------


class Manager:
    """A datagram socket, as systemd's."""

    def __init__(self, path: Path) -> None:
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(str(path))
        self.socket.setblocking(False)
        self.environ = {"NOTIFY_SOCKET": str(path), "WATCHDOG_USEC": "400000"}

    def heard(self) -> list[str]:
        found = []
        while True:
            try:
                found.append(self.socket.recv(4096).decode())
            except BlockingIOError:
                return found


def test_the_manager_hears_ready_status_and_stopping(tmp_path: Path) -> None:
    """The messages of sd_notify(3); a status is sent when it changed; a lost socket is no error."""
    manager = Manager(tmp_path / "notify")
    service = ServiceManager(manager.environ, 7)
    assert service.watchdog_seconds == 0.4
    service.ready()
    service.status("follows node 1")
    service.status("follows node 1")
    service.status("leads\nepoch 2")
    service.alive()
    service.stopping()
    assert manager.heard() == [
        *("READY=1", "STATUS=follows node 1", "STATUS=leads epoch 2", "WATCHDOG=1", "STOPPING=1"),
    ]
    manager.socket.close()
    service.alive()
    service.close()
    service.alive()


def test_without_a_manager_nothing_is_sent_and_a_foreign_watchdog_is_not_ours(
    tmp_path: Path,
) -> None:
    """No NOTIFY_SOCKET, or a WATCHDOG_PID of another process: no reports."""
    ServiceManager({"WATCHDOG_USEC": "1000000"}, 7).alive()
    manager = Manager(tmp_path / "notify")
    service = ServiceManager(manager.environ | {"WATCHDOG_PID": "8"}, 7)
    service.alive()
    assert manager.heard() == []
    ours = ServiceManager(manager.environ | {"WATCHDOG_PID": "7"}, 7)
    assert ours.watchdog_seconds == 0.4
    ours.close()
    service.close()
    manager.socket.close()


def health() -> dict[str, Any]:
    clocks = {"clock_errors_ms": {}, "date_offset_ms": 0, "feature_level": 0}
    clocks |= {"data_used_bytes": 0, "data_max_bytes": 0, "writes_over_data_max": 0}
    clocks |= {"behind_entries": 0}
    own = {"node_id": 1, "serving": True, "leader": 3, "disk_full": False}
    return picture(failures=None) | clocks | own | {"tolerates": None, "weaknesses": []}


def never(_: object) -> None:
    raise AssertionError("there is space")


@pytest.mark.long
def test_alive_is_reported_only_while_turns_are_taken(
    tmp_path: Path, monkeypatch: Any, logged: Any
) -> None:
    """A loop that runs without deciding anything gets no more of the watchdog's patience."""
    monkeypatch.setattr("quorate.node.checks.health.CHECK_SECONDS", 0.001)

    async def story() -> None:
        (tmp_path / "notify").unlink(missing_ok=True)
        manager, measures = Manager(tmp_path / "notify"), Measures()
        environ = manager.environ | {"WATCHDOG_USEC": "1000"}
        service = ServiceManager(environ, 7)
        watch = Watch(
            health=health,
            measures=measures,
            disk=DiskWatch(measures, slow_ms=1000),
            space=SpaceWatch(lambda: 1 << 30, 1 << 20, never, never),
            clients=SimpleNamespace(sender_changes=0),
            manager=service,
            log=None,
            late_ms=60_000,
            upkeep=lambda: None,
        )
        watch.start()
        heard: list[str] = []

        def hears(message: str) -> bool:
            heard.extend(manager.heard())
            return message in heard

        await eventually(lambda: hears("WATCHDOG=1"))
        assert "STATUS=follows node 3 in epoch 1" in heard
        looks = watch._checks
        heard.clear()
        await eventually(lambda: watch._checks > looks + 20)
        assert not hears("WATCHDOG=1"), "no turn was taken"
        measures.turns += 1
        await eventually(lambda: hears("WATCHDOG=1"))
        gc.collect()
        assert measures.gc_pause.count > 0
        watch.stop()
        collected = measures.gc_pause.count
        gc.collect()
        assert measures.gc_pause.count == collected
        service.close()
        manager.socket.close()

    run(story)
    assert "loop_blocked" not in logged()


def test_a_late_loop_is_logged(monkeypatch: Any, logged: Any) -> None:
    """When the watch comes much later than it wanted, the process stood still."""
    now = [100.0]
    monkeypatch.setattr("quorate.node.checks.health.monotonic", lambda: now[0])

    async def story() -> None:
        measures = Measures()
        watch = Watch(
            health=health,
            measures=measures,
            disk=DiskWatch(measures, slow_ms=1000),
            upkeep=bool,
            space=SpaceWatch(lambda: 1 << 30, 1 << 20, never, never),
            clients=SimpleNamespace(sender_changes=0),
            manager=ServiceManager({}, 7),
            log=None,
            late_ms=250,
        )
        watch.start()
        now[0] += 0.5
        watch._check()
        watch.stop()
        await asyncio.sleep(0)

    run(story)
    assert logged()[0] == "loop_blocked"


def test_the_status_is_a_sentence() -> None:
    """What systemctl shows says what the node is and how safe the cluster is."""
    base = health()
    assert describe(base) == "follows node 3 in epoch 1"
    weak = base | {"tolerates": 0, "failures_tolerated_when_whole": 1}
    weak["weaknesses"] = [{"message": "node 2 has a full disk"}]
    verdict = "epoch 1; the cluster tolerates 0 more of 1 failures; node 2 has a full disk"
    assert describe(weak) == f"follows node 3 in {verdict}"
    assert describe(weak | {"leader": 1}) == f"leads {verdict}"
    waits = base | {"serving": False, "why_not_serving": "no leader is known", "missing": [2]}
    assert describe(waits) == "does not serve: no leader is known; node 1 has no link to node 2"
    assert events.EVENTS["elected"] is events.ELECTED
