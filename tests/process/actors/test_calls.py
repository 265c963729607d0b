"""Calls of actors from the blocking client, on a real node."""

import asyncio

import pytest

import quorate
from process.actors.stage import staged
from process.behaviour.test_actor_calls import Account, TooPoor

pytestmark = pytest.mark.process


@staged
async def test_the_blocking_client_calls_and_sends(on):
    """Typed and by name, with the exceptions of commands."""
    await on.worker(Account)

    def program():
        with quorate.connect_sync(on.hosts) as client:
            ann = client.actor("ann", Account)
            assert (ann.call(Account.deposit, 1), ann.deposit(2), ann.get()) == (1, 3, 3)
            with pytest.raises(TooPoor):
                ann.call(Account.botch, "refusal")
            ann.send(Account.deposit, 10)
            client.send(ann.deposit, 20)

    await asyncio.to_thread(program)
    await on.emptied(Account, "ann", "inbox")
    assert await on.client.actor("ann", Account).get() == 33
