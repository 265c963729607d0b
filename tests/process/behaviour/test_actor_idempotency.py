"""Idempotency keys, with the delayed messages and named reminders that their calls leave."""

from dataclasses import dataclass

import quorate
from process.actors.stage import staged_behaviour, until

DAY_MS = 86_400_000


@dataclass
class Wallet:
    cents: int = 0

    @quorate.command
    async def add(self, cents: int) -> int:
        self.cents += cents
        return self.cents

    @quorate.command
    async def promise(self, name: str, cents: int) -> str:
        quorate.remind(self.add, cents, name=name, after_ms=DAY_MS)
        return quorate.this_call().id

    @quorate.query
    async def get(self) -> int:
        return self.cents


@staged_behaviour()
async def test_a_request_that_is_repeated_after_a_move_and_a_handover_happens_once(on):
    """A call gets its first result, and a message is not sent again."""

    async def requests():
        def wallet(key, **options):
            return on.client.actor("a", Wallet, idempotency_key=key, **options)

        await on.client.send(wallet("message", delay_ms=DAY_MS).add, 100)
        return await wallet("call").add(1), await wallet("reminder").promise("gift", 10)

    first = await on.worker(Wallet)
    results = await requests()
    await on.move()
    first.abort()
    second = await on.worker(Wallet)
    assert (await requests(), await on.client.actor("a", Wallet).get()) == (results, 1)
    on.skip(second, DAY_MS)
    await on.emptied(Wallet, "a", "inbox")
    await until(lambda: _has_no_reminder(on))
    assert await on.client.actor("a", Wallet).get() == 111


async def _has_no_reminder(on):
    return not (await on.record(Wallet, "a")).reminders
