"""Relays clients' ``reconfig`` requests to the leader, and the outcomes back to the server.

Without a leader nothing was submitted, so the request is retried for some seconds. The server is
always notified when a request ends, because the client is waiting.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from quorate.node.membership.reconfig_outcome import outcome_of, request_of
from quorate.service.controls import Control, ReconfigDone
from quorate.service.reconfigurations import ReconfigRequest

_PATIENCE_SECONDS = 10.0
_PAUSE_SECONDS = 0.05
_NO_LEADER = 503


class Server(Protocol):
    """The server method that this module uses."""

    def control(self, event: Control) -> None:
        """Pass a rare input to the server."""


class ReconfigRelay:
    """Requests that are on their way to the leader.

    Args:
        server: receives the outcomes.
        ask: puts a request to the leader, wherever it is.
        wake: schedules a turn.
    """

    def __init__(
        self,
        server: Server,
        ask: Callable[[dict[str, Any]], Awaitable[dict[str, Any]]],
        wake: Callable[[], None],
    ) -> None:
        self._server = server
        self._ask = ask
        self._wake = wake
        self._tasks: set[asyncio.Task[None]] = set()

    def begin(self, request: ReconfigRequest) -> None:
        """Start relaying; the outcome goes to the server."""
        task = asyncio.get_running_loop().create_task(self._run(request))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def stop(self) -> None:
        """Cancel all requests; their outcomes are unknown."""
        for task in self._tasks:
            task.cancel()

    async def _run(self, request: ReconfigRequest) -> None:
        code, version = None, 0
        try:
            answer = await self._bring(request_of(request))
            code, version = outcome_of(answer), int(answer.get("index", 0))
        finally:
            self._server.control(ReconfigDone(request.token, code, version))
            self._wake()

    async def _bring(self, request: dict[str, Any]) -> dict[str, Any]:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _PATIENCE_SECONDS
        while True:
            answer = await self._ask(request)
            if answer["code"] != _NO_LEADER or loop.time() > deadline:
                return answer
            await asyncio.sleep(_PAUSE_SECONDS)
