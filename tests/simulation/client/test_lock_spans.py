"""The spans of locks, semaphores and elections, with OpenTelemetry's SDK."""

import asyncio

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace.sampling import ParentBased

import quorate
from support.virtual_time import in_virtual_time, until


@in_virtual_time()
async def test_a_wait_and_a_hold_are_children_of_the_current_span(traces, ann):
    """Neither becomes current, and neither has the lock's note."""
    with traces.span("request") as request:
        async with ann.lock("/l", key="a", note="secret") as hold:
            assert trace.get_current_span() is request
            assert traces.names == ["lock wait"]
    wait, held = traces.one("lock wait"), traces.one("lock hold")
    assert wait.parent == held.parent == request.get_span_context()
    common = {"quorate.path": "/l/a", "quorate.lock.kind": "exclusive"}
    assert wait.attributes == common | {"quorate.lock.acquired": True}
    assert held.attributes == common | {"quorate.fence": hold.fence}
    assert wait.status.is_ok and held.status.is_ok


@in_virtual_time()
async def test_every_form_of_a_lock_has_spans_and_a_cache_has_none(traces, ann):
    """A hold may be released by another task, and twice."""

    async def work(*_):
        pass

    await ann.lock("/a", shared=True)(work)()
    await ann.semaphore("/b", 2).if_free()(work)()
    await ann.election("/c").run(work)
    hold = await asyncio.create_task(ann.lock("/d").acquire())
    await hold.release()
    await hold.release()
    async with ann.cache("/e") as cache:
        await cache.set(b"")
        await cache.get()
    assert traces.names == ["lock wait", "lock hold"] * 4
    kinds = [span.attributes["quorate.lock.kind"] for span in traces.named("lock hold")]
    assert kinds == ["shared", "semaphore", "election", "exclusive"]


@in_virtual_time()
async def test_of_the_waits_without_a_hold_only_a_timeout_is_an_error(traces, ann, bob):
    """A lock that is not free now, and a cancellation, are none."""
    await ann.lock("/l").acquire()
    assert await bob.lock("/l").try_acquire() is None
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(bob.lock("/l").acquire(), 1)
    with pytest.raises(quorate.LockBusy):
        await bob.lock("/l").acquire(timeout_ms=100)
    waits = [span.attributes for span in traces.ended[1:]]
    assert [it["quorate.lock.acquired"] for it in waits] == [False] * 3
    assert [it.get("error.type") for it in waits] == [None, None, "LockBusy"]


@in_virtual_time()
async def test_a_lost_hold_ends_its_span_with_an_error(traces, cluster, ann):
    """It does so without a release."""
    hold = await ann.lock("/l").acquire()
    with cluster.cut(ann):
        await until(lambda: traces.named("lock hold"))
    await hold.release()
    held = traces.one("lock hold")
    assert held.attributes["error.type"] == "HoldLost" and not held.status.is_ok
    assert hold.lost in held.events[0].attributes["exception.message"]


@in_virtual_time()
async def test_closing_the_client_ends_the_span_of_a_hold(traces, ann):
    """Nobody has released it."""
    await ann.lock("/l").acquire()
    await ann.close()
    await until(lambda: traces.named("lock hold"))


@pytest.mark.parametrize("error", [ValueError, asyncio.CancelledError])
@in_virtual_time()
async def test_a_sampler_that_raises_after_the_grant_leaks_no_hold(
    monkeypatch, ann, bob, error, traces
):
    """Its own error is only logged. What stands for Ctrl-C reaches the caller."""
    original = ParentBased.should_sample

    def sample(*given, **named):
        if "lock hold" in (*given, *named.values()):
            raise error
        return original(*given, **named)

    with monkeypatch.context() as patches:
        patches.setattr(ParentBased, "should_sample", sample)
        try:
            await (await ann.lock("/l").acquire()).release()
        except asyncio.CancelledError:
            assert error is asyncio.CancelledError
        else:
            assert error is ValueError
    await bob.lock("/l").acquire(timeout_ms=1000)
