"""A ``timedelta`` in the arguments of objects' calls, and in ``NotYet``."""

from dataclasses import dataclass
from datetime import timedelta

import pytest

from quorate import NotYet, UsageError, command
from quorate.objects import wire
from quorate.objects.active import running
from quorate.objects.classes import register
from quorate.objects.instance import Instance
from quorate.objects.interface import interface_of
from quorate.objects.shipped import Queue
from support.object_replicas import Replicas


@dataclass
class Oven:
    baked: int = 0

    @command
    def wait(self) -> None:
        raise NotYet(retry_ms=timedelta(seconds=1, microseconds=1))

    @command
    def bake(self, heat: int = 0, time_ms: timedelta = timedelta()) -> None:
        self.baked += heat


def test_a_handle_sends_the_same_bytes_as_for_milliseconds():
    """So nodes of every release understand it."""
    put = interface_of(Queue).methods["put"]
    assert put.encode([b"a", timedelta(days=30)], {}) == put.encode([b"a", 30 * 86_400_000], {})
    for given, sent in (
        (timedelta(0), 0),
        (timedelta(microseconds=1), 1),
        (-timedelta.resolution, -1),
    ):
        assert put.encode([b"a"], {"delay_ms": given}) == put.encode([b"a"], {"delay_ms": sent})


def test_other_parameters_are_not_converted():
    """Neither a number of another unit, nor what is declared as a ``timedelta``."""
    bake = interface_of(Oven).methods["bake"]
    with pytest.raises(UsageError, match="heat"):
        bake.encode([timedelta(1)], {})
    assert bake.take(bake.encode([1, timedelta(1)], {})[5:])["time_ms"] == timedelta(1)


def test_a_runner_retries_after_a_timedelta():
    """It is rounded up."""
    kind = register(Oven)
    instance = Instance.new(running(kind), b"/o", wire.NO_CALL)
    answer = instance.command(wire.pack_call(kind.methods[b"wait"].encode((), {}), 2**41, 0, 0))
    assert (answer[:1], instance.retry_ms) == (wire.PARKED, 1_001)


@dataclass
class Timer:
    rung: int = 0

    @command
    def wait(self, is_timedelta: bool) -> None:
        raise NotYet(retry_ms=timedelta(seconds=1) if is_timedelta else [])


@pytest.mark.parametrize("level", [1, 2])
def test_below_level_3_it_fails_as_on_a_node_of_an_earlier_release(level):
    """Such a node raises ``TypeError`` within ``NotYet``, as this one does for a list."""
    replicas, errors = Replicas(Timer, level=level), []
    for is_timedelta in (True, False):
        with pytest.raises(TypeError) as raised:
            replicas.call("wait", is_timedelta)
        errors.append((type(raised.value), raised.value.args))
    assert errors[0] == errors[1]
