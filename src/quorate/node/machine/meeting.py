"""How a machine gets a plan without the root group: it asks other machines.

Invariants:
    * the first plan is made only after every founder has answered that it has none. So a wiped
      founder gets the others' plan, which does not know its new id, and founds nothing
    * an answer counts only if it is signed with the secret
"""

from __future__ import annotations

import asyncio
import hmac
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from quorate import events
from quorate.cluster.addresses import Address
from quorate.errors import QuorateError, SettingsError
from quorate.machines.agent import Agent
from quorate.machines.placement import first_plan
from quorate.machines.records import Machine, Plan, decode, encode
from quorate.node.machine.nodes import Ask
from quorate.node.machine.settings import OWN_PEER_OFFSET, MachineSettings, shifted
from quorate.node.peers.requests import Request

_PAUSE_SECONDS: Final = 0.2


@dataclass(frozen=True, slots=True)
class _Card:
    machine: Machine
    founding: str  # the options on which founders must agree
    plan: Plan | None


class Meeting:
    """One machine's questions and answers."""

    def __init__(self, settings: MachineSettings, agent: Agent, ask: Ask) -> None:
        self._settings, self._agent, self._ask = settings, agent, ask
        founders = ",".join(f"{name}={at}" for name, at in sorted(settings.founders.items()))
        self._founding = (
            f"--cluster {founders} --groups {settings.groups} --replicas {settings.replicas}"
        )
        if settings.backup:
            self._founding += f" --restore (the backup {settings.backup.name})"
        self.named = [*settings.founders.values(), *settings.join]
        self.waits_for = "it has not met other machines yet"

    async def answer(self, request: Request) -> Request:
        """Answer on the machine's own peer port."""
        if request.get("ask") != "machine":
            return {"code": 400, "words": "this is the port of a machine, not of a node"}
        card = encode(_Card(self._agent.machine, self._founding, self._agent.plan)).decode()
        return {"code": 200, "words": "a machine", "card": card, "proof": self._proof(card)}

    async def first_plan(self) -> Plan:
        """Wait until another machine has a plan, or all founders are there to make it.

        Raises:
            SettingsError: the secret, the name or the founders' options do not fit the others'.
        """
        settings, said = self._settings, ""
        while True:
            cards, failures = await self._cards(self.named)
            if plans := [card.plan for card in cards.values() if card.plan is not None]:
                plan = max(plans, key=lambda plan: plan.version)
                await self._check_name(plan)
                return plan
            refusals = [each for each in failures if isinstance(each, SettingsError)]
            if refusals and not cards and settings.name not in settings.founders:
                raise refusals[0]  # among founders nobody knows whose secret is the wrong one
            reasons = [*map(str, failures)]
            reasons += [
                f"{card.machine.name} has {card.founding}, but this machine {self._founding}"
                for card in cards.values()
                if settings.name in settings.founders and card.founding != self._founding
            ]
            if settings.name in settings.founders and not reasons:
                met = [card.machine for card in cards.values()]
                groups = (
                    settings.backup.groups if settings.backup else range(1, settings.groups + 1)
                )
                return first_plan([self._agent.machine, *met], groups, settings.replicas)
            self.waits_for = "; ".join(reasons) or "the founders have not met yet"
            if self.waits_for != said:
                events.MACHINE_WAITS.log(reason=(said := self.waits_for))
            await asyncio.sleep(_PAUSE_SECONDS)

    async def refresh(self, addresses: Iterable[Address]) -> None:
        """Take a newer plan from any machine: the root may have moved since."""
        own = self._agent.plan
        for card in (await self._cards(addresses))[0].values():
            if own and card.plan and card.plan.origin == own.origin:
                self._agent.adopt(card.plan)

    async def _check_name(self, plan: Plan) -> None:
        name = self._settings.name
        same = [
            Address(each.host, each.port) for each in plan.machines.values() if each.name == name
        ]
        for address, card in (await self._cards(same))[0].items():
            if card.machine.name == name:
                raise SettingsError(f"a machine {name} runs at {address}; choose another --name")

    async def _cards(
        self, addresses: Iterable[Address]
    ) -> tuple[dict[Address, _Card], list[QuorateError]]:
        cards: dict[Address, _Card] = {}
        failures: list[QuorateError] = []

        async def fetch(address: Address) -> None:
            try:
                answer = await self._ask(shifted(address, OWN_PEER_OFFSET), {"ask": "machine"})
                card, proof = str(answer.get("card")), ascii(answer.get("proof"))
                if not hmac.compare_digest(proof, ascii(self._proof(card))):
                    raise SettingsError(
                        f"{address} is not a machine with this secret: check --secret-file"
                    )
                cards[address] = decode(_Card, card.encode())
            except QuorateError as error:
                failures.append(error)

        await asyncio.gather(*map(fetch, {*addresses} - {self._settings.address}))
        return cards, sorted(failures, key=str)

    def _proof(self, card: str) -> str:
        text = b"machine card " + card.encode(errors="replace")
        return hmac.new(self._settings.secret.secret, text, "sha256").hexdigest()
