"""The Observer interface, through which the simulator reports what happens in a run.

Observers are listed in ``World.observers``. Without any, engines are not wrapped and messages are
not numbered.

Invariant: an observer draws, schedules and changes nothing, so an observed run has the same digest.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorate.consensus.engine import Engine
    from quorate.consensus.entry import Recovered
    from quorate.lab.simulation.scenario import Step


class Observer:
    """Ignores everything; a subclass overrides what it needs."""

    def in_group(self, group: int) -> Observer:
        """In a run of several groups: who is told of this group's nodes, links and faults.

        Requests, answers, events and the scenario's actions are told to this observer itself.
        """
        return self if group == 1 else Observer()

    def wrap_engine(self, node: int, engine: Engine, recovered: Recovered) -> Engine:  # noqa: ARG002
        """A node creates its engine. A wrapper sees its effects before the checkers do."""
        return engine

    def on_outsider(self, node: int, description: str) -> None:
        """A node of another history starts with this id. Nothing else is reported of it."""

    def on_up(self, node: int, life: int) -> None:
        """A node has started, for the ``life``-th time."""

    def on_not_up(self, node: int, reason: str) -> None:
        """A node's start failed, or waits for other nodes."""

    def on_down(self, node: int, reason: str) -> None:
        """A running node's process has ended; without a reason, by a crash or a kill."""

    def on_pause(self, node: int, *, is_paused: bool) -> None:
        """A node's process is suspended, or continues."""

    def on_send(self, number: int, sender: int, receiver: int, channel: int, data: bytes) -> None:
        """A message enters the network."""

    def on_fate(self, number: int, receiver: int, fate: str) -> None:
        """A message leaves the network: "arrived", "cut", "lost" or "damaged"."""

    def on_links(self) -> None:
        """Links may have been cut or restored."""

    def on_fault(self, description: str) -> None:
        """A fault is about to be injected or undone."""

    def on_faults_ended(self) -> None:
        """All faults are about to be undone."""

    def on_dial(self, connection: int, who: str) -> None:
        """A process that runs quorate's own client starts to connect to a node."""

    def on_request(self, step: Step) -> None:
        """A client starts a step."""

    def on_command(self, words: tuple[str, ...], command: bytes) -> None:
        """A step is submitted as this command."""

    def on_answer(self, client: int, answer: str | None) -> None:
        """The result of a client's current step; None: its outcome is unknown."""

    def on_done(self, step: Step) -> None:
        """A client has finished a step."""

    def on_event(self, who: str, what: str) -> None:
        """Anything else that a workload reports."""
