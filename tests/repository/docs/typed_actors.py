# pyright: reportUnnecessaryTypeIgnoreComment=error
"""Calls of actors, for ``test_types.py``; never run.

Both checkers report an ``ignore`` that suppresses nothing, so each one marks a refused call.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import assert_type
from zoneinfo import ZoneInfo

import quorate


@dataclass
class Audit:
    async def note(self, text: str) -> int:
        return len(text)


@dataclass
class Account:
    balance: int = 0

    @quorate.command
    async def deposit(self, amount: int, *, reason: str = "") -> int:
        return amount + len(reason)

    @quorate.command
    async def report(self) -> None: ...

    @quorate.query
    async def get(self) -> int:
        return self.balance

    @quorate.command
    async def calls(self) -> None:
        other = quorate.actor("bob", Account, timeout_ms=100)
        assert_type(await other.deposit(1), int)
        assert_type(await self.deposit(1), int)
        await other.deposit("1")  # type: ignore[arg-type]
        await other.depost(1)  # type: ignore[attr-defined]
        other.deposit(1)  # type: ignore[unused-coroutine]
        quorate.actor(Account, "bob")  # type: ignore[arg-type]

    @quorate.command
    async def messages(self) -> None:
        quorate.send(self.deposit, 1, reason="gift")
        quorate.send(quorate.actor("audit", Audit).note, "text")
        quorate.send(quorate.actor("bob", Account, delay_ms=timedelta(days=1)).deposit, 1)
        quorate.send(self.deposit, "1")  # type: ignore[arg-type]
        quorate.send(self.deposit)  # type: ignore[call-arg]
        quorate.send(self.deposit, 1, raeson="gift")  # type: ignore[call-arg]
        quorate.send(self.report())  # type: ignore[arg-type]
        await quorate.send(self.report)  # type: ignore[func-returns-value, misc]

    @quorate.command
    async def reminders(self) -> None:
        quorate.remind(self.report, at=datetime.now(UTC), every_ms=1.5, missed="all")
        quorate.remind(self.report, cron="@daily", zone=ZoneInfo("Europe/Berlin"))
        quorate.forget(self.report)
        quorate.remind(self.deposit, 1, name="gift", after_ms=timedelta(days=1))
        quorate.forget("gift")
        quorate.forget(self.deposit)
        quorate.deactivate()
        quorate.remind(self.deposit, "1", after_ms=1)  # type: ignore[arg-type]
        quorate.remind(self.report, 1, after_ms=1)  # type: ignore[arg-type]
        quorate.remind(self.deposit, after_ms=1)  # type: ignore[arg-type]
        quorate.remind("report", after_ms=1)  # type: ignore[arg-type]
        quorate.remind(self.report, after=1)  # type: ignore[call-arg]
        quorate.remind(self.report, every_ms=1, missed="skip")  # type: ignore[arg-type]
        quorate.forget(self.balance)  # type: ignore[arg-type]

        call = quorate.this_call()
        assert_type(call, quorate.ThisCall)
        assert_type((call.key, call.id, call.fence, call.date), tuple[str, str, int, datetime])
        assert_type(call.due, datetime | None)


async def awaited(client: quorate.Client) -> None:
    ann = client.actor("ann", Account)
    assert_type(await ann.deposit(5, reason="gift"), int)
    assert_type(await ann.get(), int)
    assert_type(await client.actor("audit", Audit).note("text"), int)
    await ann.deposit("5")  # type: ignore[arg-type]
    await ann.deposit()  # type: ignore[call-arg]
    await ann.deposit(5, raeson="gift")  # type: ignore[call-arg]
    await ann.depost(5)  # type: ignore[attr-defined]
    ann.deposit(5)  # type: ignore[unused-coroutine]
    len(await ann.get())  # type: ignore[arg-type]
    client.actor(17, Account)  # type: ignore[arg-type]
    assert_type(await client.actor("ann", Account, idempotency_key="k").deposit(5), int)
    await client.send(client.actor("ann", Account, delay_ms=timedelta(hours=1)).deposit, 5)
    client.actor("ann", Account, idempotency_key=17)  # type: ignore[arg-type]

    assert_type(await client.send(ann.deposit, 5, reason="gift"), None)
    await client.send(ann.deposit, "5")  # type: ignore[arg-type]
    await client.send(ann.deposit)  # type: ignore[call-arg]
    await client.send(ann.deposit(5))  # type: ignore[arg-type]
    client.send(ann.deposit, 5)  # type: ignore[unused-coroutine]


def blocking(client: quorate.SyncClient) -> None:
    ann = client.actor("ann", Account)
    assert_type(ann, quorate.ActorHandle[Account])
    assert_type(ann.call(Account.deposit, 5, reason="gift"), int)
    assert_type(client.actor("audit", Audit).call(Audit.note, "text"), int)
    ann.call(Account.deposit, "5")  # type: ignore[arg-type]
    ann.call(Account.deposit)  # type: ignore[call-arg]
    ann.call(Audit.note, "text")  # type: ignore[arg-type]
    ann.cal(Account.get)  # type: ignore[attr-defined]
    len(ann.call(Account.get))  # type: ignore[arg-type]

    assert_type(client.actor("ann", Account, idempotency_key="k").call(Account.deposit, 5), int)
    client.actor("ann", Account, idempotency_key=None, delay_ms=5).send(Account.deposit, 5)
    assert_type(ann.send(Account.deposit, 5), None)
    ann.send(Account.deposit, "5")  # type: ignore[arg-type]
    ann.send(Audit.note, "text")  # type: ignore[arg-type]


async def workers(client: quorate.Client, other: quorate.SyncClient) -> None:
    async with quorate.worker(client, [Account, Audit], acl=quorate.CREATOR_ACL) as worker:
        assert_type(worker, quorate.Worker)
        assert_type(worker.address, str)
        await worker.wait()
    quorate.worker(other, [Account])  # type: ignore[arg-type]
    quorate.worker(client, Account)  # type: ignore[arg-type]
    quorate.worker(client, [Account()])  # type: ignore[list-item]
    quorate.worker(client, [Account], idle=5)  # type: ignore[call-arg]
