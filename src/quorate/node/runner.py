"""Runs the tasks of ``cluster/`` with asyncio; ``cluster/steps.py`` describes their steps."""

import asyncio
import secrets
from contextlib import closing
from typing import Any, TypeVar

from quorate.cluster import steps
from quorate.cluster.addresses import Address
from quorate.cluster.steps import Handler, Message, Step, Task
from quorate.errors import QuorateError, StorageError
from quorate.node.listeners.early import answering
from quorate.node.peers.link import as_address
from quorate.node.peers.requests import Answer, KeptConnections, ask
from quorate.node.security.security import PeerSecurity

_T = TypeVar("_T")


class Runner:
    """Performs steps on the running loop.

    Args:
        security: TLS between nodes.
        listen: the peer address for ``Listen``; None: nothing is answered.
    """

    def __init__(self, security: PeerSecurity, listen: Address | None = None) -> None:
        self._security = security
        self._listen = listen
        self._kept = KeptConnections()
        self._spawned: set[asyncio.Task[None]] = set()  # the loop holds only weak references

    def start(self, task: Task[_T]) -> asyncio.Task[_T]:
        """Run a task in the background; the caller keeps the result, and may cancel it."""
        return asyncio.get_running_loop().create_task(self.run(task))

    def spawn(self, task: Task[None]) -> None:
        """Run a task in the background; its error goes to the loop's exception handler."""
        self._spawned.add(spawned := self.start(task))
        spawned.add_done_callback(self._ended)

    def stop(self) -> None:
        """Cancel the spawned tasks, and close idle connections."""
        self._kept.close()
        for task in self._spawned:
            task.cancel()

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._spawned.discard(task)
        if not task.cancelled():
            task.result()

    def answer_with(self, handler: Handler) -> Answer:
        """Adapt a handler to the peer port or the admin port."""
        return lambda request: self.run(handler(request))

    async def run(self, task: Task[_T]) -> _T:
        """Run a task to its end; return its result, or raise its error."""
        with closing(task):
            try:
                step = next(task)
                while True:
                    try:
                        result = await self._perform(step)
                    except QuorateError as error:
                        step = task.throw(error)
                    else:
                        step = task.send(result)
            except StopIteration as end:
                value: _T = end.value
                return value

    async def _perform(self, step: Step) -> Any:
        match step:
            case steps.Ask(address, own, request, timeout_seconds):
                secured, kept = self._security.asking, self._kept
                found = await ask(as_address(address), own, request, timeout_seconds, secured, kept)
                return steps.Reply(*found)
            case steps.Wait(signal, timeout_seconds):
                return await _wait(signal, timeout_seconds)
            case steps.Gather(tasks):
                return await asyncio.gather(*map(self.run, tasks))
            case steps.Spawn(task):
                return self.spawn(task)
            case steps.Listen():
                return await self._run_listening(step)
            case steps.InThread(work):
                return await asyncio.to_thread(work)
            case steps.Now():
                return asyncio.get_running_loop().time()
            case steps.Random(count):
                return secrets.token_bytes(count)
            case steps.Log(event, fields):
                return event.log(**fields)

    async def _run_listening(self, step: steps.Listen) -> Any:
        """Run the step's task; a handler whose disk fails ends it with that error."""
        failures: list[StorageError] = []

        async def answer(request: Message) -> Message:
            try:
                return await self.run(step.answer(request))
            except StorageError as error:
                failures.append(error)
                running.cancel()
                return {"code": 503, "words": "the disk of this node has failed"}

        refusal, dialled = step.refusal, step.dialled
        async with answering(step.own, self._listen, self._security, answer, refusal, dialled):
            running = self.start(step.task)
            try:
                return await running
            finally:
                if failures:
                    raise failures[0]


async def _wait(signal: steps.Signal, timeout_seconds: float | None) -> bool:
    woken = asyncio.Event()
    signal.waiters.append(woken.set)
    try:
        async with asyncio.timeout(timeout_seconds):
            return await woken.wait()
    except TimeoutError:
        return woken.is_set()
    finally:
        signal.waiters.remove(woken.set)
