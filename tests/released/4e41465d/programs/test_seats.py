"""The tests of an application: its class in the simulator, its locks on a real node.

pytest test_seats.py
"""

from dataclasses import dataclass, field

import pytest

import quorate
from quorate.checking.recorder import Recorder
from quorate.testing import QuorateServer

PATIENT = {"session_timeout_ms": 30_000, "request_timeout_ms": 60_000, "hangup_timeout_ms": 0}


@dataclass
class Seats:
    free: dict[str, int] = field(default_factory=dict)

    @quorate.command
    def add(self, show: str, count: int = 1) -> None:
        self.free[show] = self.free.get(show, 0) + count

    @quorate.command
    def book(self, show: str, count: int = 1) -> None:
        if self.free.get(show, 0) < count:
            raise quorate.NotYet
        self.free[show] = self.free.get(show, 0) - count


@dataclass
class CarelessSeats(Seats):
    @quorate.command
    def book(self, show: str, count: int = 1) -> None:
        self.free[show] = self.free.get(show, 0) - count


def never_overbooked(seats):
    assert min(seats.free.values(), default=0) >= 0


def test_no_seat_is_sold_twice(quorate_cluster):
    """The class keeps its invariant under faults."""
    quorate_cluster.check(Seats, invariant=never_overbooked, seeds=1, duration="500ms", nodes=3)


def test_a_careless_class_is_found_out(quorate_cluster):
    """The report names the invariant."""
    with pytest.raises((AssertionError, pytest.fail.Exception), match="never_overbooked"):
        quorate_cluster.check(
            CarelessSeats,
            commands={CarelessSeats.book: {"count": [1, 2]}},
            invariant=never_overbooked,
            seeds=1,
            duration="500ms",
            faults="none",
            shrink_time="1s",
        )


@pytest.mark.quorate_server(session_timeout_max="20s")
def test_the_fence_of_an_expired_holder_is_lower(quorate_server):
    """The holder is told, and the next one gets the lock."""
    hosts = quorate_server.hosts
    with quorate.connect_sync(hosts, **PATIENT) as old, quorate.connect_sync(hosts, **PATIENT) as new:
        assert old.session.timeout_ms == 20_000
        with pytest.raises(quorate.HoldLost), old.lock("/lock") as hold:
            quorate_server.expire(old)
            assert hold.wait_over(timeout_ms=60_000)
        with new.lock("/lock") as successor:
            assert successor.fence > hold.fence


def test_a_history_across_a_restart_is_linearizable():
    """What was written before a crash is read after it, and a lost write would be noticed."""
    history = Recorder("register")
    with QuorateServer() as server, quorate.connect_sync(server.hosts, **PATIENT) as client:
        with history.call("write", "a", "one"):
            client.create("/a", b"one")
        server.restart()
        with history.call("read", "a") as call:
            call.result = client.get("/a").data.decode()
    history.check()
    assert '"one"' in history.jsonl()
    with history.call("read", "a") as call:
        call.result = "never written"
    with pytest.raises(AssertionError):
        history.check()
