import asyncio

from django.test import Client
from shop.actors import Customer
from shop.models import Charge


def test_a_repeated_order_is_charged_once(quorate_actors, transactional_db):
    """That holds even if every command runs twice."""

    def order():
        return Client().post("/orders/ann/tea", headers={"Idempotency-Key": "1"}).json()

    async def scenario():
        async with quorate_actors([Customer], runs_twice=True):
            return [await asyncio.to_thread(order) for _ in range(2)]

    assert asyncio.run(scenario()) == [{"spent": 500}] * 2
    assert Charge.objects.count() == 1
