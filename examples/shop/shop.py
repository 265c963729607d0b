"""A shop of three actors: a cart per customer, a shelf per item, and an order per checkout.

A checkout takes all its items or none. The payment follows as a message, so it is completed
whichever process dies, and its idempotency key keeps it from being made twice.
"""

from dataclasses import dataclass, field
from typing import Literal

import providers

import quorate

ABANDONED_MS = 24 * 3_600_000

Status = Literal["unknown", "open", "paid", "declined"]


class SoldOut(quorate.Refused):
    """A shelf has too few of its item."""


class EmptyCart(quorate.Refused):
    """There is nothing to order."""


@dataclass
class Shelf:
    """The key is the item's name."""

    left: int = 0
    cents: int = 0

    @quorate.command
    async def put(self, count: int, cents: int | None = None) -> None:
        """Add items, and perhaps change their price."""
        self.left += count
        self.cents = self.cents if cents is None else cents

    @quorate.command
    async def take(self, count: int) -> int:
        """Remove items, and return what they cost."""
        if count > self.left:
            raise SoldOut(quorate.this_call().key)
        self.left -= count
        return count * self.cents

    @quorate.query
    async def count(self) -> int:
        """How many are left."""
        return self.left


@dataclass
class Order:
    """The key is the id of the checkout that has made it."""

    state: Status = "unknown"
    customer: str = ""
    items: dict[str, int] = field(default_factory=dict[str, int])
    cents: int = 0

    @quorate.command
    async def place(self, customer: str, items: dict[str, int], cents: int) -> None:
        """Begin. It does no I/O, because cart and shelves wait for its save."""
        self.state, self.customer, self.items, self.cents = "open", customer, items, cents
        quorate.send(self.pay)

    @quorate.command
    async def pay(self) -> None:
        """Charge the customer. If the provider is down, this raises, and so runs again later."""
        try:
            await providers.charge(self.customer, self.cents, key=quorate.this_call().id)
        except providers.Declined:
            self.state = "declined"
            for item, count in self.items.items():
                quorate.send(quorate.actor(item, Shelf).put, count)
        else:
            self.state = "paid"

    @quorate.query
    async def status(self) -> Status:
        """How far it has come."""
        return self.state


@dataclass
class Cart:
    """The key is the customer's name."""

    items: dict[str, int] = field(default_factory=dict[str, int])

    @quorate.command
    async def add(self, item: str, count: int = 1) -> None:
        """Add an item. Each one puts off the reminder."""
        if count < 1:
            raise quorate.Refused(f"a count is at least 1, not {count}")
        self.items[item] = self.items.get(item, 0) + count
        quorate.remind(self.nudge, after_ms=ABANDONED_MS)

    @quorate.command
    async def nudge(self) -> None:
        """Tell the customer of an abandoned cart."""
        call = quorate.this_call()
        await providers.mail(call.key, f"Still in your cart: {', '.join(self.items)}", key=call.id)

    @quorate.command
    async def check_out(self) -> str:
        """Return the key of the order. Cart, shelves and order change together, or none does."""
        if not self.items:
            raise EmptyCart
        call, cents = quorate.this_call(), 0
        for item in sorted(self.items):  # in one order, so that checkouts do not undo each other
            cents += await quorate.actor(item, Shelf).take(self.items[item])
        await quorate.actor(call.id, Order).place(call.key, self.items, cents)
        quorate.delete()  # with its reminder
        return call.id
