"""The Observer interface, through which the simulator reports what happens in a run.

Observers are listed in ``World.observers``. Without any, engines are not wrapped and messages are
not numbered.

Invariant: an observer draws, schedules and changes nothing, so an observed run has the same digest.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorate.consensus.engine import Engine
    from quorate.consensus.entry import Recovered
    from quorate.simulation.model.host import Host
    from quorate.simulation.scenario import Step


class Observer:
    """Ignores everything; a subclass overrides what it needs."""

    def wrap_engine(self, host: Host, engine: Engine, recovered: Recovered) -> Engine:  # noqa: ARG002
        """A node creates its engine. A wrapper sees its effects before the judges do."""
        return engine

    def on_up(self, host: Host) -> None:
        """A node has started."""

    def on_not_up(self, host: Host, why: str) -> None:
        """A node's start failed, or waits for other nodes."""

    def on_down(self, host: Host) -> None:
        """A running node's process has ended."""

    def on_pause(self, host: Host) -> None:
        """``host.paused`` has changed."""

    def on_send(self, number: int, sender: int, receiver: int, channel: int, data: bytes) -> None:
        """A message enters the network."""

    def on_fate(self, number: int, receiver: int, fate: str) -> None:
        """A message leaves the network: "arrived", "cut", "lost" or "damaged"."""

    def on_links(self) -> None:
        """Links may have been cut or restored."""

    def on_fault(self, words: str) -> None:
        """A fault is about to be injected or undone."""

    def on_faults_ended(self) -> None:
        """All faults are about to be undone."""

    def on_request(self, step: Step) -> None:
        """A client begins a step."""

    def on_command(self, words: tuple[str, ...], command: bytes) -> None:
        """A step is submitted as this command."""

    def on_answer(self, client: int, answer: str | None) -> None:
        """The result of a client's current step; None: its outcome is unknown."""

    def on_done(self, step: Step) -> None:
        """A client has finished a step."""

    def on_event(self, who: str, what: str) -> None:
        """Anything else that a workload reports."""
