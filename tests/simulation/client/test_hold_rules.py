"""Rules of holds that lie outside the client's core.

Each scenario passes as the code is, and fails with its mutant.
"""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.client.caller import Interruption
from quorate.client.core.draft import Draft
from quorate.client.recipes import election
from quorate.client.recipes.lock import Lock
from support.virtual_time import in_virtual_time


async def depose(client, hold):
    """Delete the holder's znode, and let the loop run everything that the loss has scheduled."""
    await client.delete(hold.path)
    await hold.wait_over()
    for _ in range(10):
        await asyncio.sleep(0)


async def a_loss_stops_the_block(client, path):
    went_on = False
    with suppress(quorate.HoldLostMeanwhile):
        async with client.lock(path) as hold:
            await depose(client, hold)
            went_on = True
    return not went_on


def never_cancels_the_block(patch):
    patch.setattr(Interruption, "_cancel", lambda _self: None)


async def a_loss_is_raised_although_the_block_ends_well(client, path):
    try:
        async with client.lock(path) as hold:
            with suppress(asyncio.CancelledError):
                await depose(client, hold)
    except quorate.HoldLostMeanwhile:
        return True
    return False


def keeps_a_loss_to_itself(patch):
    leave = Lock.__aexit__

    async def quietly(*args):
        with suppress(quorate.HoldLostMeanwhile):
            await leave(*args)

    patch.setattr(Lock, "__aexit__", quietly)


async def a_deposed_leader_stands_again(client, path):
    fences = []

    async def work(term):
        fences.append(term.fence)
        if len(fences) == 1:
            await depose(client, term)

    with suppress(quorate.HoldLost):
        await client.election(path).run(work)
    return len(set(fences)) == 2


def retires_after_a_lost_term(patch):
    patch.setattr(election, "_is_outage_error", lambda _error: False)


async def the_service_refuses_a_write_of_a_holder_that_is_still_sure(client, path):
    hold = await client.lock(path).acquire()
    deletion = asyncio.ensure_future(client.delete(hold.path))
    await asyncio.sleep(0)  # the deletion is ahead in the queue, and not yet answered
    assert hold.is_sure
    with suppress(quorate.HoldLostBefore):
        async with client.transaction(under=hold) as change:
            change.create(f"{path}-late")
    await deletion
    return await client.exists(f"{path}-late") is None


def checks_a_hold_only_by_the_clock(patch):
    multi = Draft.multi
    patch.setattr(Draft, "multi", lambda self, _guard: multi(self))


RULES = [
    (a_loss_stops_the_block, never_cancels_the_block),
    (a_loss_is_raised_although_the_block_ends_well, keeps_a_loss_to_itself),
    (a_deposed_leader_stands_again, retires_after_a_lost_term),
    (the_service_refuses_a_write_of_a_holder_that_is_still_sure, checks_a_hold_only_by_the_clock),
]


@pytest.mark.parametrize(("scenario", "mutant"), RULES, ids=[rule[1].__name__ for rule in RULES])
@in_virtual_time()
async def test_each_rule_is_needed(ann, bob, monkeypatch, scenario, mutant):
    """What the scenario's name claims is true with the rule, and false without it."""
    assert await scenario(ann, "/with")
    mutant(monkeypatch)
    assert not await scenario(bob, "/without")
