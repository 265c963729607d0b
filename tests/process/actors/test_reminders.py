"""Reminders of actors outlast the restart of a real node."""

import pytest

from process.actors.stage import staged
from process.behaviour.test_actor_reminders import HOUR_MS, Clock

pytestmark = pytest.mark.process


@pytest.mark.usefixtures("short_log")
@staged
async def test_gr_8_a_reminder_outlives_worker_and_node_and_wakes_its_actor(on):
    """Nobody calls the actor after the restart; it runs once, and leaves no alarm."""
    first, clock = await on.worker(Clock), on.client.actor("a", Clock)
    await clock.set(after_ms=HOUR_MS)
    await first.close()
    on.server.restart()
    on.skip(await on.worker(Clock), HOUR_MS)
    (call,) = await on.noted("ring")
    await on.emptied(Clock, "a", "alarms")
    assert (await clock.read(), (await on.record(Clock, "a")).reminders) == ([call.due], {})
