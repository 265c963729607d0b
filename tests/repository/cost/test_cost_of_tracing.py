"""A program without a tracer provider pays next to nothing for the spans that it does not get."""

import sys
from dataclasses import dataclass

import pytest
from opentelemetry import trace

import quorate
from quorate.lab.simulation.model.client_process import VirtualEngine
from repository.cost.counted_work import Tracing
from simulation.actors.stage import staged


@dataclass
class Tally:
    count: int = 0

    @quorate.command
    async def add(self) -> None:
        self.count += 1


def is_for_spans(file):
    return file.endswith(("/tracing.py", "spans.py")) or "opentelemetry" in file


@pytest.mark.parametrize(("is_imported", "calls_per_check"), [(False, 1), (True, 4)])
@staged
async def test_a_lock_and_each_end_of_a_call_only_look_for_a_provider(
    on, monkeypatch, is_imported, calls_per_check
):
    """That is one call of a function, or four if something has imported OpenTelemetry."""
    monkeypatch.setattr(VirtualEngine, "is_traced", True)
    if not is_imported:
        monkeypatch.delitem(sys.modules, trace.__name__)
    await on.worker(Tally)
    counter, before = Tracing(is_for_spans), sys.gettrace()
    sys.settrace(counter.trace)
    try:
        async with on.client.lock("/l"):
            await on.client.actor("a", Tally).add()
    finally:
        sys.settrace(before)
    assert counter.counts["calls"] == 3 * calls_per_check + 1  # and the kind of the new lock
