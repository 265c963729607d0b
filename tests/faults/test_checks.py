"""The checks of the workloads: each accepts what is right and reports what is wrong."""

import random
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator

import pytest

from faults import wire_session
from faults.workloads import checks
from quorate.checking.recorder import Recorder
from quorate.protocol.zookeeper import encode_event, encode_reply
from quorate.protocol.zookeeper_client import create


def history(final: tuple[str, int]) -> Recorder:
    """Two clients set a znode; a read afterwards finds this."""
    recorder = Recorder("znode")
    recorder.ok(recorder.invoke("a", "create", "/z", "0"))
    first = recorder.invoke("a", "set", "/z", ("1", -1))
    second = recorder.invoke("b", "set", "/z", ("2", -1))
    recorder.ok(first, 1)
    recorder.ok(second, 2)
    recorder.ok(recorder.invoke("a", "get", "/z"), final)
    return recorder


@pytest.mark.parametrize("final", [("1", 1), ("1", 2), ("2", 3), ("1", 3)])
def test_a_lost_a_reordered_and_a_doubled_set_are_not_linearizable(final: tuple[str, int]) -> None:
    """The last write of the order, once."""
    problems, is_decided = checks.check_history(history(final).history())
    assert is_decided
    assert "/z is not linearizable" in problems[0]
    assert checks.check_history(history(("2", 2)).history()) == ([], True)


def test_versions_count_every_set_once() -> None:
    """Lost, doubled, promised twice, and data of another set."""
    assert checks.check_versions([1, 2, 4], 1, 4, b"4") == []
    assert "was acknowledged" in checks.check_versions([1, 2], 0, 1, b"1")[0]
    assert "after 2 acknowledged and 1" in checks.check_versions([1, 2], 1, 4, b"4")[0]
    assert "promised to two" in checks.check_versions([1, 2, 2], 0, 3, b"3")[0]
    assert "holds" in checks.check_versions([1, 2], 0, 2, b"1")[0]


def test_each_set_happens_once() -> None:
    """Neither more nor less, and in order."""
    assert checks.check_sets(5, 0, 5, b"5") == []
    assert checks.check_sets(5, 2, 6, b"6") == []
    assert "6 happened" in checks.check_sets(5, 0, 6, b"6")[0]
    assert "4 happened" in checks.check_sets(5, 0, 4, b"4")[0]
    assert "order" in checks.check_sets(5, 0, 5, b"4")[0]


def test_creates_are_there_once_under_their_names() -> None:
    """Lost, moved, doubled, named twice, written by nobody."""
    promised = {b"a": "n-1", b"b": "n-2"}
    there = [(b"a", "n-1"), (b"b", "n-2")]
    assert checks.check_creates(promised, {b"c"}, [*there, (b"c", "n-3")]) == []
    assert "found None" in checks.check_creates(promised, set(), there[:1])[0]
    assert "found ['n-9']" in checks.check_creates(promised, set(), [there[0], (b"b", "n-9")])[0]
    twice = [*there, (b"c", "n-3"), (b"c", "n-4")]
    assert "created 2 times" in checks.check_creates(promised, {b"c"}, twice)[0]
    assert "by nobody" in checks.check_creates(promised, set(), [*there, (b"x", "n-3")])[0]
    same_name = {b"a": "n-1", b"b": "n-1"}
    assert "promised 2 times" in checks.check_creates(same_name, set(), there)[0]


def test_pipelined_creates_keep_their_order() -> None:
    """Gaps are allowed, going back is not."""
    assert checks.check_order("p", {1: 10, 2: 11, 9: 30}) == []
    assert "create 3 took effect at 10" in checks.check_order("p", {2: 11, 3: 10})[0]


def test_two_holders_of_a_lock_are_seen_by_their_fences() -> None:
    """A holder whose fence is old must not write between others."""
    write = checks.GuardedWrite
    assert checks.check_fences([write(1, 7, "a"), write(3, 9, "b"), write(2, 7, "a")]) == []
    both = [write(1, 7, "a"), write(2, 9, "b"), write(3, 7, "a")]
    assert "two held the lock" in checks.check_fences(both)[0]
    assert "belongs to" in checks.check_fences([write(1, 7, "a"), write(2, 7, "b")])[0]
    assert "was made by" in checks.check_fences([write(1, 7, "a"), write(1, 8, "b")])[0]


def test_each_item_of_a_queue_is_taken_once() -> None:
    """Taken twice, vanished, invented, taken and still there."""
    a, b, c = b"a", b"b", b"c"
    assert checks.check_queue({a, b}, {c}, [a, c], set(), [b]) == []
    assert checks.check_queue({a, b}, set(), [a], {b}, []) == []
    assert "taken 2 times" in checks.check_queue({a}, set(), [a, a], set(), [])[0]
    assert "nobody took it" in checks.check_queue({a, b}, set(), [a], set(), [])[0]
    assert "never put" in checks.check_queue({a}, set(), [a, b], set(), [])[0]
    assert "still there" in checks.check_queue({a}, set(), [a], set(), [a])[0]


def test_persistent_watches_report_every_change_once() -> None:
    """Missed and doubled events; what happened between two connections does not count."""
    account = checks.WatchAccount("w")
    assert account.read(5, 2) == []
    assert account.read(8, 3) == []
    assert "1 changes and 0 events" in account.read(9, 0)[0]
    assert "1 changes and 2 events" in account.read(10, 2)[0]
    account.begin()
    assert account.read(20, 1) == []


def test_one_shot_watches_fire_before_the_new_can_be_read() -> None:
    """Missed, false, and back in time."""
    assert checks.check_one_shot(3, 3, has_fired=False) == []
    assert checks.check_one_shot(3, 5, has_fired=True) == []
    assert "no event came" in checks.check_one_shot(3, 4, has_fired=False)[0]
    assert "the old one" in checks.check_one_shot(3, 3, has_fired=True)[0]
    assert "after version 3" in checks.check_one_shot(3, 2, has_fired=True)[0]


def test_ephemerals_come_and_go_once() -> None:
    """Left behind, deleted twice or never there."""
    assert checks.check_ephemerals(3, 1, 6, []) == []
    assert checks.check_ephemerals(3, 1, 8, []) == []
    assert "its session is over" in checks.check_ephemerals(3, 0, 5, ["e"])[0]
    assert "7 changes" in checks.check_ephemerals(3, 1, 7, [])[0]
    assert "4 changes" in checks.check_ephemerals(3, 0, 4, [])[0]


def test_sums_and_replicas_are_compared() -> None:
    """Half a transfer, and one node that differs."""
    assert checks.check_sums([(50, 50), (40, 60)], 100) == []
    assert "do not make 100" in checks.check_sums([(50, 50), (40, 50)], 100)[0]
    assert checks.check_replicas({1: 7, 2: 7}) == []
    assert "different things" in checks.check_replicas({1: 7, 2: 8})[0]


# ---- what a session on the wire checks ----------------------------------------------------------


def connected(identity: int, timeout_ms: int = 10_000) -> bytes:
    """A handshake's answer."""
    return struct.pack(">iiiqi16s", 36, 0, timeout_ms, identity, 16, b"p" * 16)


class ScriptedNode:
    """A server that gives prepared answers, one list for each connection, and then hangs up."""

    def __init__(self, answers: list[list[bytes]]) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.server = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._answers = answers
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def _serve(self) -> None:
        for answers in self._answers:
            connection, _ = self._listener.accept()
            with connection:
                for answer in answers:
                    connection.recv(65536)
                    connection.sendall(answer)

    def end(self) -> None:
        self._thread.join(10)
        self._listener.close()


@pytest.fixture
def talk() -> Iterator[Callable[[list[list[bytes]]], tuple[wire_session.WireSession, list[str]]]]:
    """A session with a scripted node, and what it reports."""
    nodes = []

    def begin(answers: list[list[bytes]]) -> tuple[wire_session.WireSession, list[str]]:
        nodes.append(ScriptedNode(answers))
        reports: list[str] = []
        session = wire_session.WireSession([nodes[-1].server], random.Random(1), reports.append)
        return session, reports

    yield begin
    for node in nodes:
        node.end()


def test_answers_out_of_order_and_back_in_time_are_reported(talk) -> None:
    """Events in between are put aside, before the answer that shows them."""
    right = encode_event(3, b"/a", 5) + encode_reply(1, 5)
    session, reports = talk([[connected(7), right, encode_reply(2, 4), encode_reply(9, 6)]])
    session.ask(create(b"/a"))
    assert reports == []
    assert session.events == [(3, b"/a")]
    session.ask(create(b"/b"))
    assert "zxid 4 after 5" in reports.pop()
    session.ask(create(b"/c"))
    assert "answer 9 came where 3 was due" in reports.pop()
    session.leave()


def test_a_session_that_ends_too_early_is_reported(talk) -> None:
    """It was heard a moment ago; one that was silent for its timeout ends rightly."""
    session, reports = talk([[connected(7)], [connected(0, 0)], [connected(8)], [connected(0, 0)]])
    with pytest.raises(wire_session.SessionOver):
        session.ask(create(b"/a"))
    assert "had ended" in reports.pop()
    session.connect()
    session._heard_from = time.monotonic() - 11
    with pytest.raises(wire_session.SessionOver):
        session.ask(create(b"/a"))
    assert reports == []


def test_a_session_that_was_closed_may_be_over(talk) -> None:
    """The answer to the close was lost, the close was not."""
    session, reports = talk([[connected(7)], [connected(0, 0)]])
    session.close()
    assert reports == []
