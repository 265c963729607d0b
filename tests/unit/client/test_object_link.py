"""What a handle does with answers that are not final, against a node that a test plays."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

import quorate
from quorate.client import clock
from quorate.client.client import Client
from quorate.client.core.effects import SessionSettings
from quorate.client.core.host_selector import Endpoint
from quorate.client.engine import Engine
from quorate.objects import wire
from support.shop import Stock

BUSY = wire.LATER + b"Stock.take is resting"
PARKED = wire.PARKED + b"call-1"
SEVEN = wire.RESULT + b"\x07"


class Scripted(Engine):
    """Answers calls and reads of parked calls, in turn. Only pauses take time."""

    def __init__(self, answers: list[Any]) -> None:
        super().__init__(SessionSettings((Endpoint("nowhere", 1),)))
        self._loop = asyncio.get_running_loop()
        self.answers, self.sent, self.pauses_ms = answers, [], []

    def answer(self, request: Any) -> Any:
        if request.name == "get":
            data = self.answers.pop(0)
            return data if isinstance(data, Exception) else SimpleNamespace(data=data)
        if request.name not in ("call", "query"):
            return None
        known = (each for each in (wire.WITHDRAW, wire.FORGET) if each in request.body)
        self.sent.append(next(known, b"call"))
        return self.answers.pop(0)

    async def call(self, request: Any) -> Any:
        return self.answer(request)

    async def call_all(self, requests: Any) -> Any:
        return list(map(self.answer, requests))

    async def sleep(self, duration_ms: int) -> None:
        self.pauses_ms.append(duration_ms)

    async def finish(self, call: Any, due_ms: int | None) -> None:
        call.attach(self.core, self.core.participants)
        steps, answers = call.run(), None
        with pytest.raises(StopIteration):
            while True:
                answers = list(map(self.answer, steps.send(answers)))

    def submit(self, request: Any) -> None:
        """Nobody is there to hear it."""


@pytest.fixture
def play(monkeypatch: pytest.MonkeyPatch) -> Any:
    def play(*answers: Any, method: str = "take", **options: Any) -> tuple[Any, Scripted]:
        async def story() -> tuple[Any, Scripted]:
            engine = Scripted(list(answers))
            monkeypatch.setattr(clock, "_now_ns", lambda: sum(engine.pauses_ms) * 1_000_000)
            stub = getattr(Client(engine, "").object("/stock", Stock, **options), method)
            try:
                return await stub(*["apple"] * (method == "take")), engine
            except quorate.QuorateError as error:
                return error, engine

        return asyncio.run(story())

    return play


def test_a_query_that_is_put_off_is_sent_again_after_growing_pauses(play: Any) -> None:
    """For longer than a class may take to become active, if the handle has no timeout."""
    result, engine = play(*[BUSY] * 25, SEVEN, method="total")
    assert (result, len(engine.pauses_ms)) == (7, 25)
    assert 25 <= engine.pauses_ms[0] <= 50
    assert all(500 <= each <= 1_000 for each in engine.pauses_ms[5:])
    assert len(set(engine.pauses_ms[5:])) > 1


@pytest.mark.parametrize(
    ("timeout_ms", "kind"), [(3_000, quorate.TimedOutBefore), (None, quorate.Overloaded)]
)
def test_a_query_is_put_off_only_until_a_timeout(play: Any, timeout_ms: Any, kind: type) -> None:
    """The error has the node's reason, and nothing is sent at the deadline."""
    error, engine = play(*[BUSY] * 99, method="total", timeout_ms=timeout_ms)
    assert isinstance(error, kind)
    assert str(error).endswith(": Stock.take is resting")
    assert (sum(engine.pauses_ms), len(engine.sent)) == (
        timeout_ms or 30_000,
        len(engine.pauses_ms),
    )


@pytest.mark.parametrize("before", [(), (PARKED,)])
def test_a_command_whose_answer_is_in_doubt_is_not_sent_again(play: Any, before: tuple) -> None:
    """It was applied."""
    error, engine = play(*before, wire.UNSURE + b"under repair", wire.WITHDRAWN)
    assert isinstance(error, quorate.OutcomeUnknown)
    assert "under repair" in str(error)
    assert engine.sent.count(b"call") == 1


def test_a_parked_call_that_the_service_gives_back_is_sent_again(play: Any) -> None:
    """Its child is forgotten first, or children would pile up."""
    result, engine = play(PARKED, wire.WITHDRAWN, wire.WITHDRAWN, SEVEN)
    assert (result, engine.sent) == (7, [b"call", wire.FORGET, b"call"])


@pytest.mark.parametrize("last", [(wire.WITHDRAWN,), (wire.failed("no rights"), wire.WITHDRAWN)])
def test_a_caller_that_may_not_read_its_parked_call_withdraws_it(play: Any, last: tuple) -> None:
    """And gets NoAuth."""
    error, engine = play(PARKED, quorate.NoAuth("get /stock/call-1"), *last)
    assert isinstance(error, quorate.NoAuth)
    assert engine.sent == [b"call", wire.WITHDRAW, wire.FORGET][: 1 + len(last)]


def test_a_call_that_happened_before_its_rights_ended_keeps_its_result(play: Any) -> None:
    """NoAuth would say that it did not happen."""
    assert play(PARKED, quorate.NoAuth("get /stock/call-1"), SEVEN, wire.WITHDRAWN)[0] == 7
