"""Simulated peer ports: which machine has an address, what listens there, and one-off requests.

A request and its answer go through JSON and take the time of their link. As over TCP, they wait
while the link is cut or clogged; a lost one breaks the connection. A request that has been sent may
be handled long after its sender gave up.
"""

import json
from collections.abc import Callable, Mapping
from functools import partial
from typing import Protocol

from quorate.cluster.steps import CONNECT_SECONDS, Ask, Message, Reply
from quorate.errors import NoQuorum, OutcomeUnknown, QuorateError
from quorate.lab.simulation.model.links import FATE_BITS
from quorate.lab.simulation.model.network import VirtualNetwork
from quorate.lab.simulation.world import Rng, World
from quorate.protocol.peer import Hello

CONNECT_US = int(CONNECT_SECONDS * 1e6)
RETRANSMIT_US = 200_000


class Machine(Protocol):
    """What the network knows of a host."""

    number: int
    address: str
    has_power: bool
    paused: bool
    outsider: str
    rng: Rng


class Listener(Protocol):
    """What listens on a machine: a running node, or one that is starting."""

    hello: Hello

    def serve(self, request: Message, then: Callable[[Message | None], None]) -> None:
        """Handle a request; ``then`` gets the answer, or None if the process ends first."""


class PeerPorts:
    """The peer ports of all machines.

    Attributes:
        machines: the host on each machine, including outsiders.
        listeners: the listener on each machine.
    """

    def __init__(
        self, world: World, network: VirtualNetwork, machines: Mapping[int, Machine]
    ) -> None:
        self.machines = machines
        self.listeners: dict[int, Listener] = {}
        self._world = world
        self._network = network
        self._rng = world.rng("requests")

    def at(self, address: str) -> Machine | None:
        """The machine that has this address."""
        return next((each for each in self.machines.values() if each.address == address), None)

    def is_reachable(self, one: Machine, other: Machine) -> bool:
        """Whether the network carries messages between two machines, both ways."""
        is_cut = self._network.is_cut
        return not is_cut(one.number, other.number) and not is_cut(other.number, one.number)

    def ask(self, caller: Machine, step: Ask, then: Callable[[Reply | QuorateError], None]) -> None:
        """Connect and send a request. Only the first call of ``then`` counts."""
        world, address, request = self._world, step.address, json.dumps(step.request)
        machine = self.at(address)
        unreachable = partial(then, NoQuorum(f"{address} cannot be reached"))
        if machine is None or not machine.has_power or not self.is_reachable(caller, machine):
            world.after(CONNECT_US, unreachable)
            return
        listener = self.listeners.get(machine.number)
        if listener is None or _would_join_outsider(step, caller, machine):
            world.after(200 + self._rng.draw(800), unreachable)
            return
        broken = partial(then, OutcomeUnknown("the connection closed before the answer came"))
        timeout_us = int(step.timeout_seconds * 1e6)
        carry = partial(self._carry, until_us=world.now_us + 2 * timeout_us, broken=broken)

        def arrive() -> None:
            if self.listeners.get(machine.number) is listener:
                listener.serve(json.loads(request), send_back)
            else:
                send_back(None)

        def send_back(answer: Message | None) -> None:
            if answer is None:
                carry(machine, caller, broken)
            else:
                reply = Reply(listener.hello, json.loads(json.dumps(answer)))
                carry(machine, caller, partial(then, reply))

        carry(caller, machine, arrive)
        world.after(timeout_us, partial(then, OutcomeUnknown(f"{address} does not answer")))

    def _carry(
        self,
        sender: Machine,
        receiver: Machine,
        arrive: Callable[[], None],
        *,
        until_us: int,
        broken: Callable[[], None],
    ) -> None:
        link = self._network.link(sender.number, receiver.number)
        if not link.is_blocked and sender.has_power:
            is_lost = self._rng.draw(1 << FATE_BITS) < link.loss
            delay_us = link.low_us + self._rng.draw(link.span_us + 1)
            self._world.after(delay_us, broken if is_lost else arrive)
        elif self._world.now_us < until_us:
            again = partial(self._carry, sender, receiver, arrive, until_us=until_us, broken=broken)
            self._world.after(RETRANSMIT_US, again)


def _would_join_outsider(step: Ask, caller: Machine, asked: Machine) -> bool:
    """An empty directory rightly joins whichever cluster answers, so that is never injected."""
    is_new = step.request.get("ask") == "join" and not step.own.incarnation
    return is_new and asked.outsider not in ("", caller.outsider)
