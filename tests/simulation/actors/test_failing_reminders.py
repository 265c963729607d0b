"""A reminder that fails is tried again or listed, and never spins. In virtual time."""

import asyncio
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import stage
from quorate.actors import classes
from simulation.actors.stage import staged


@dataclass
class Plan:
    async def begin(self, schedule: dict[str, int | str]) -> None:
        quorate.remind(self.renew, after_ms=100, **schedule)

    async def renew(self) -> None:
        stage().note("renew")
        if errors := stage().notes["errors"]:
            raise errors.pop()


@pytest.mark.parametrize(
    ("error", "schedule", "runs", "listed"),
    [
        (quorate.BadVersion("a race"), {}, 2, 0),
        (quorate.Refused("no"), {}, 1, 1),
        (quorate.Refused("no"), {"every_ms": 600}, 2, 0),
    ],
)
@staged
async def test_only_the_programs_own_refusal_ends_a_try(on, error, schedule, runs, listed, caplog):
    """A reminder without a next occurrence is then set aside. Each failure is logged."""
    await on.worker(Plan)
    on.note("errors", error)
    await on.client.actor("a", Plan).begin(schedule)
    await asyncio.sleep(1)
    assert (len(on.notes["renew"]), len(await on.paths(Plan, "a", "failed"))) == (runs, listed)
    assert "Plan('a').renew" in caplog.text


@staged
async def test_a_reminder_waits_for_a_worker_that_can_compute_its_schedule(on, monkeypatch):
    """Its I/O does not repeat meanwhile, and its partition stays."""

    def refuse(*_):
        raise quorate.UsageError("cron needs an extra")

    worker = await on.worker(Plan)
    with monkeypatch.context() as lacking:
        lacking.setattr(classes, "calendar_of", refuse)
        await on.client.actor("a", Plan).begin({"cron": "0 0 1 1 *"})
        await asyncio.sleep(3)
    assert (on.notes["renew"], worker.core.counts["partitions_taken"]) == ([], on.partitions)
    await on.noted("renew")
