"""Tests of the shop. The fixture ``quorate_actors`` comes with quorate, and needs no cluster."""

import asyncio

import providers
import pytest
from shop import ABANDONED_MS, Cart, Order, Shelf, SoldOut

CLASSES = [Cart, Shelf, Order]


@pytest.fixture(autouse=True)
def fresh_providers():
    """Nothing is charged or mailed yet."""
    providers.charges.clear()
    providers.mails.clear()


async def filled_cart(client, cents=450):
    """Ann's cart, with two of five teas."""
    await client.actor("tea", Shelf).put(5, cents)
    cart = client.actor("ann", Cart)
    await cart.add("tea", 2)
    return cart


def test_an_order_is_charged_once_although_every_command_runs_twice(quorate_actors):
    """With a random key in place of ``this_call().id``, there would be two charges."""

    async def scenario():
        async with quorate_actors(CLASSES, workers=2, runs_twice=True) as actors:
            cart = await filled_cart(actors.client)
            order = actors.client.actor(await cart.check_out(), Order)
            await actors.settle()
            assert await order.status() == "paid"
            assert await actors.client.actor("tea", Shelf).count() == 3

    asyncio.run(scenario())
    assert list(providers.charges.values()) == [("ann", 900)]


def test_a_checkout_takes_all_items_or_none(quorate_actors):
    """The teas were taken before the toast turned out to be missing."""

    async def scenario():
        async with quorate_actors(CLASSES) as actors:
            cart = await filled_cart(actors.client)
            await cart.add("toast")
            with pytest.raises(SoldOut, match="toast"):
                await cart.check_out()
            assert await actors.client.actor("tea", Shelf).count() == 5

    asyncio.run(scenario())


def test_a_declined_order_returns_its_items(quorate_actors):
    """They go back by messages."""

    async def scenario():
        async with quorate_actors(CLASSES) as actors:
            cart = await filled_cart(actors.client, cents=providers.LIMIT_CENTS)
            order = actors.client.actor(await cart.check_out(), Order)
            await actors.settle()
            assert await order.status() == "declined"
            assert await actors.client.actor("tea", Shelf).count() == 5

    asyncio.run(scenario())


def test_a_payment_outlives_its_worker(quorate_actors, monkeypatch):
    """The worker ends after the provider has taken the money, and before it has answered."""

    async def scenario():
        charge, has_charged = providers.charge, asyncio.Event()

        async def charge_and_hang(*args, key):
            await charge(*args, key=key)
            if not has_charged.is_set():
                has_charged.set()
                await asyncio.Event().wait()

        monkeypatch.setattr(providers, "charge", charge_and_hang)
        async with quorate_actors(CLASSES) as actors:
            cart = await filled_cart(actors.client)
            order = actors.client.actor(await cart.check_out(), Order)
            await has_charged.wait()
            await actors.crash()
            await actors.settle()
            assert await order.status() == "paid"

    asyncio.run(scenario())
    assert list(providers.charges.values()) == [("ann", 900)]


def test_only_an_abandoned_cart_gets_a_mail(quorate_actors):
    """One mail, a day after the last item was added."""

    async def scenario():
        async with quorate_actors(CLASSES) as actors:
            await (await filled_cart(actors.client)).check_out()
            for item in ("tea", "toast"):
                await actors.client.actor("bob", Cart).add(item)
                await actors.advance(ABANDONED_MS * 0.9)
            assert providers.mails == {}
            await actors.advance(3 * ABANDONED_MS)

    asyncio.run(scenario())
    assert list(providers.mails.values()) == [("bob", "Still in your cart: tea, toast")]
