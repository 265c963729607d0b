"""What ``Client`` and ``Watch`` make of answers, with an engine that a test plays."""

import asyncio
from collections import deque

import pytest

import quorate
from quorate.client.client import Client
from quorate.client.core.effects import SessionSettings
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.watching import Inbox
from quorate.client.engine import Engine
from quorate.client.errors import (
    NoAuth,
    NodeExists,
    NoNode,
    QuotaExceeded,
    Unreachable,
    Unsupported,
    error_of,
)
from quorate.client.sync.engine import Engine as SyncEngine
from quorate.client.values import State
from quorate.errors import UsageError
from quorate.protocol.zookeeper import ErrorCode
from support.ports import HOST, free_ports


class Answering(Engine):
    """An engine without a connection: every call gets the same answer."""

    def __init__(self, answer):
        super().__init__(SessionSettings((Endpoint("nowhere", 1),)))
        self._loop = asyncio.get_running_loop()
        self.answer = answer

    async def call(self, request):
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer

    def submit(self, request):
        """Nobody is there to hear it."""


def test_ephemerals_below_a_chroot_are_not_those_of_its_neighbour():
    """The service compares the beginnings of paths, and /apple begins like /app."""

    async def story():
        client = Client(Answering(["/app/x", "/apple/y"]), "/app")
        assert await client.ephemerals() == ["/x"]

    asyncio.run(story())


class Refusing(Answering):
    """Answers to the creates of one ``ensure``; then whether the znode is there."""

    def __init__(self, answers, found):
        super().__init__(found)
        self.answers = answers

    async def call_all(self, requests):
        self.asked = [request.path for request in requests]
        return self.answers


def test_a_znode_below_a_protected_one_is_there_and_need_not_be_made():
    """Who may create nothing in "/" hears NoAuth before NodeExists."""

    async def story():
        engine = Refusing([NoAuth("/ro")], found="a Stat")
        await Client(engine, "/ro").ensure("/")
        assert engine.asked == ["/"]
        await Client(Refusing([NoAuth("/ro"), NodeExists("/ro/a")], None)).ensure("/ro/a")
        with pytest.raises(NoAuth):
            await Client(Refusing([NoAuth("/new")], NoNode("/new"))).ensure("/new")

    asyncio.run(story())


def test_what_keeps_a_znode_from_being_made_is_what_is_raised():
    """Not the refusal above it that does not matter, nor the missing parent that follows."""

    async def story():
        answers = [NoAuth("/ro"), QuotaExceeded("/ro/a"), NoNode("/ro/a/b")]
        with pytest.raises(QuotaExceeded):
            await Client(Refusing(answers, None)).ensure("/ro/a/b")

    asyncio.run(story())


def test_who_creates_below_nothing_hears_what_is_missing():
    """Not that the new znode does not exist."""
    error = error_of(ErrorCode.NO_NODE, "create", "/a/b")
    assert str(error) == "create /a/b: its parent does not exist"


def test_what_is_no_tls_context_is_not_taken_for_no_tls():
    """A file name there would have meant a connection without encryption."""
    with pytest.raises(UsageError, match=r"not 'ca\.pem'"):
        quorate.connect("a:1", tls="ca.pem")


def test_the_last_news_is_not_lost_between_two_threads():
    """The client's thread adds it, and ends, while the caller looks."""

    class Changing(deque):
        def popleft(self):
            if self:
                return super().popleft()
            self.append(State.CLOSED)
            inbox.is_over = engine._opening.is_over = True
            raise IndexError

    engine = SyncEngine(SessionSettings((Endpoint("nowhere", 1),)))
    inbox = Inbox()
    inbox.items = Changing()
    assert engine.next(inbox) is State.CLOSED
    inbox.items = deque()
    assert engine.next(inbox) is None


def test_a_watch_that_could_not_begin_says_so_again():
    """Iterating does not end as if nothing would ever happen; and it can be tried again."""

    async def story():
        engine = Answering(Unsupported("not there"))
        watch = Client(engine).watch("/a")
        for _ in range(2):
            with pytest.raises(Unsupported):
                await anext(watch)
        engine.answer = None
        await watch.open()
        assert not watch._inbox.is_over
        assert len(engine.core.watching) == 1

    asyncio.run(story())


def test_trouble_is_called_what_the_system_calls_it():
    """A refused connection is reported as that, and not as "Connect call failed"."""
    (port,) = free_ports(1)

    async def failure(timeout_ms):
        engine = Engine(SessionSettings((Endpoint(HOST, port),), request_timeout_ms=timeout_ms))
        with pytest.raises(Unreachable) as raised:
            await engine.start()
        return str(raised.value)

    # On a busy machine a short timeout can pass before the refusal is read.
    failures = (asyncio.run(failure(timeout_ms)) for timeout_ms in (50, 1_000, 20_000))
    assert any(f"{HOST}:{port}: Connection refused" in text for text in failures)


def test_a_host_that_cannot_be_a_name_is_named_in_the_trouble():
    """Python refuses it with an error that is no OSError; the next node's turn comes at once."""

    async def story():
        engine = Engine(SessionSettings((Endpoint("a..b", 1),), request_timeout_ms=60_000))
        starting = asyncio.ensure_future(engine.start())
        while "a..b:1" not in engine.core.last_failure:
            await asyncio.sleep(0)
        assert "cannot be resolved" in engine.core.last_failure
        assert engine.core.state is State.SUSPENDED
        starting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await starting

    asyncio.run(story())


@pytest.mark.parametrize("tail", ["", "x" * 400])
def test_a_message_escapes_the_path_and_the_attribute_keeps_it(tail):
    """Other clients choose names, and messages end up in logs and terminals."""
    path = f"/a\u202eb\u2028{tail}"
    error = error_of(ErrorCode.NODE_EXISTS, "create", path)
    assert str(error).startswith(r"create /a\u202eb\u2028")
    assert error.path == path
