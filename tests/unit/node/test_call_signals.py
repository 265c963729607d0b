"""The timer of CPU time ends a long query, and nothing else."""

import itertools
import sys

import pytest

from quorate.node.objects import signals
from quorate.objects.host import Host
from quorate.objects.metering import STEPS_MAX, Meter, OutOfSteps
from quorate.objects.running import within
from quorate.objects.wire import pack_call

CALL, EARLIER_CALL = pack_call(b"total \x90", 2, 2, 2), pack_call(b"put \x90", 1, 1, 1)


@pytest.mark.parametrize(
    ("what", "call", "is_ended"),
    [("query", CALL, True), ("command", CALL, False), ("query", EARLIER_CALL, False)],
    ids=["query", "command", "rebuild for a query"],
)
def test_only_a_query_is_ended_by_time(
    monkeypatch: pytest.MonkeyPatch, what: str, call: bytes, is_ended: bool
) -> None:
    """A command has one outcome on all nodes, also when a rebuild runs it again."""
    monkeypatch.setattr(signals, "thread_time", itertools.count().__next__)
    host, meter = Host(), Meter(STEPS_MAX)
    host.running = (what, b"Stock", b"/stock", CALL)
    handlers = signals.CallSignals(host, lambda: False)

    def method() -> bool:
        try:
            for _ in range(3):
                handlers._tick(0, sys._getframe())
        except OutOfSteps:
            return True
        return False

    assert within(call, meter, method) is meter.is_spent is is_ended
