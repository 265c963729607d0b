"""Joining: a new node asks a running cluster to add it, and retries until it is a member."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from quorate.cluster.joining import ask_until_accepted
from quorate.errors import QuorateError, WrongDirectory
from quorate.events import CATCHING_UP, JOINED, JOINING
from quorate.node.assemble import join_settings
from quorate.node.runner import Runner
from quorate.node.settings.node_settings import NodeSettings
from quorate.protocol.peer import Hello

_PAUSE_SECONDS = 1.0
_CHECK_SECONDS = 0.2
_PERCENT_STEP = 10


class Joiner:
    """Asks to be added until this node is a member.

    Args:
        settings: with ``join``.
        own: this node's hello.
        status: the node's status.
        failed: called with the error that ends the node.
        runner: performs requests.
    """

    def __init__(
        self,
        settings: NodeSettings,
        own: Hello,
        status: Callable[[], dict[str, Any]],
        failed: Callable[[QuorateError], None],
        runner: Runner,
    ) -> None:
        self._settings = settings
        self._own = own
        self._status = status
        self._failed = failed
        self._runner = runner
        self._task: asyncio.Task[None] | None = None

    @property
    def can_ask(self) -> bool:
        """Whether the settings name members to ask."""
        return bool(self._settings.seeds)

    def start(self) -> None:
        """Start the background task on the running loop."""
        self._task = asyncio.get_running_loop().create_task(self._run())

    @property
    def is_busy(self) -> bool:
        """Whether the join is in progress."""
        return self._task is not None and not self._task.done()

    def stop(self) -> None:
        """Cancel the background task."""
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        try:
            while not self._is_settled():
                if self._role() == "none":
                    await self._ask()
                await self._watch()
            JOINED.log(node_id=self._settings.node_id, role=self._role())
        except QuorateError as error:
            self._failed(error)

    async def _ask(self) -> None:
        JOINING.log(cluster=self._own.cluster_id[:8])
        settings = join_settings(self._settings)
        hello, _ = await self._runner.run(ask_until_accepted(settings, self._own, dry_run=True))
        if hello.cluster_id != self._own.cluster_id:
            raise WrongDirectory(
                f"this data directory belongs to cluster {self._own.cluster_id[:8]}, but --join "
                f"leads to cluster {hello.cluster_id[:8]}: check --data and --join"
            )
        await self._runner.run(ask_until_accepted(settings, self._own, dry_run=False))

    async def _watch(self) -> None:
        """Log progress until the join completes or is abandoned."""
        loop = asyncio.get_running_loop()
        begun, said = loop.time(), -_PERCENT_STEP
        while not self._is_settled():
            page = self._status()
            percent = 100 * page["applied_index"] // max(1, page["commit_index"])
            if page["leader"] and percent >= said + _PERCENT_STEP and self._role() != "none":
                said = percent
                CATCHING_UP.log(percent=percent)
            if self._role() == "none" and loop.time() > begun + 10 * _PAUSE_SECONDS:
                return  # given up, or never begun: ask again
            await asyncio.sleep(_CHECK_SECONDS)

    def _is_settled(self) -> bool:
        """Whether this node is a member and no change of voters is pending."""
        page = self._status()
        return self._role() != "none" and not page["next_voters"] and not page["outgoing"]

    def _role(self) -> str:
        """What this node is in the configuration in force."""
        page = self._status()
        node = self._settings.node_id
        if node in page["witnesses"]:
            return "witness"
        if node in page["voters"]:
            return "voter"
        return "learner" if node in page["learners"] else "none"
