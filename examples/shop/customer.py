"""Fills a shelf and buys from it, while `quorate worker shop.py:Cart,Shelf,Order` runs."""

import asyncio
import sys

from shop import Cart, Order, Shelf

import quorate

HOSTS = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"


async def main(hosts: str) -> None:
    """Order two teas, and wait for the payment."""
    async with quorate.connect(hosts) as client:
        tea, cart = client.actor("tea", Shelf), client.actor("ann", Cart)
        await tea.put(5, cents=450)
        await cart.add("tea", 2)
        order = client.actor(await cart.check_out(), Order)
        while (status := await order.status()) == "open":
            await asyncio.sleep(0.05)
        print(f"the order is {status}; teas left: {await tea.count()}")


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1] if len(sys.argv) > 1 else HOSTS))
