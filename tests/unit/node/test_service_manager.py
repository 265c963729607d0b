"""A node that waits for others is ready for its service manager, but not before it has to wait."""

import asyncio
from typing import Any

import pytest

from quorate.node.service_manager import ServiceManager, report_while_waiting


class Manager(ServiceManager):
    """Remembers what was sent."""

    def __init__(self) -> None:
        super().__init__({}, 1)
        self.watchdog_seconds = 0.003
        self.sent: list[str] = []

    def _send(self, message: str) -> None:
        self.sent.append(message)


def report(life: Any, manager: Manager, patience_seconds: float) -> Any:
    async def run() -> Any:
        return await report_while_waiting(life(), manager, patience_seconds)

    return asyncio.run(run())


def test_what_is_quick_is_no_news() -> None:
    """READY=1 is left to the node when it listens."""

    async def quick() -> int:
        return 5

    manager = Manager()
    assert report(quick, manager, 60.0) == 5
    assert manager.sent == []


def test_what_takes_long_is_ready_and_alive() -> None:
    """Else systemd would end a unit whose start takes so long, or one that is not heard of."""
    manager = Manager()

    async def until_heard() -> None:
        while manager.sent.count("WATCHDOG=1") < 3:
            await asyncio.sleep(0)
        raise ValueError("its own error comes through")

    with pytest.raises(ValueError, match="comes through"):
        report(until_heard, manager, 0.0)
    status = "STATUS=waits for other nodes of its cluster"
    assert manager.sent[:4] == ["READY=1", status, "WATCHDOG=1", "WATCHDOG=1"]
