"""The spans of the blocking client. tests/simulation has what both clients share."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from opentelemetry.sdk.trace import SpanProcessor

import quorate
from simulation.actors.test_spans import Till
from support.harness import PATIENCE, wait_until

pytestmark = pytest.mark.process


def test_a_release_ends_the_span_before_it_returns(traces, hosts):
    """That holds when callers do their own I/O, and when another thread releases."""
    with quorate.connect_sync(hosts) as client, ThreadPoolExecutor(1) as other:
        for _ in range(20):
            with client.lock("/l"):
                pass
        other.submit(client.lock("/l").acquire().release).result()
        assert traces.names == ["lock wait", "lock hold"] * 21


def test_an_exporter_that_hangs_on_a_lost_hold_does_not_stop_the_client(traces, hosts):
    """The client's thread notices the loss, and another one ends the span."""
    may_go_on = threading.Event()

    class Hanging(SpanProcessor):
        def on_end(self, span):
            if not span.status.is_ok:
                may_go_on.wait(2 * PATIENCE)

    traces.provider.add_span_processor(Hanging())
    with quorate.connect_sync(hosts) as client:
        try:
            client.delete(client.lock("/l").acquire().path)
            wait_until(lambda: traces.named("lock hold"), PATIENCE, "the span has ended")
            assert traces.one("lock hold").attributes["error.type"] == "HoldLost"
            client.lock("/l").acquire(timeout_ms=int(PATIENCE * 1000)).release()
        finally:
            may_go_on.set()


def test_a_message_has_a_span_in_both_of_its_forms(traces, hosts):
    """Its parent is current in the calling thread, and not in the client's."""
    with quorate.connect_sync(hosts) as client, traces.span("request") as request:
        client.actor("a", Till).send(Till.add, 1)
        client.send(client.actor("a", Till).add, 1)
    assert [it.parent for it in traces.named("send Till.add")] == [request.get_span_context()] * 2
