"""One shopping cart as three rule programs (Alvaro et al., CIDR 2011; Conway et al., SoCC 2012).

The shopper numbers its clicks from 1. Each adds one of an item, removes one, or pays.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Any

from quorate.merging.rules import Channel, Output, Program, Row, Scratch, Table

REPLICAS = ("1", "2", "3")
CLICKS = ((1, "add", "tea"), (2, "remove", "tea"), (3, "add", "jam"), (4, "pay", "all"))


def _after(items: tuple[str, ...], action: Any) -> tuple[str, ...]:
    counts = Counter(items)
    counts[action.item] += 1 if action.verb == "add" else -1
    return tuple(sorted(counts.elements()))


class Cart(Program):
    """Every click goes to every replica, which answers the checkout with a receipt."""

    click = Scratch("number verb item")
    action = Channel("to number verb item")
    checkout = Channel("to number")
    receipt = Output("items")

    @action.send
    def shop(self, click: Any) -> Iterator[Row]:
        yield from ((to, *click) for to in REPLICAS if click.verb != "pay")

    @checkout.send
    def pay(self, click: Any) -> Iterator[Row]:
        yield from ((to, click.number) for to in REPLICAS if click.verb == "pay")


class Destructive(Cart):
    """Overwrites the cart with each action."""

    cart = Table("name items", key="name")

    @cart.upsert
    def overwrite(self, action: Any, *, cart: Any) -> Iterator[Row]:
        yield "cart", _after(dict(cart).get("cart", ()), action)

    @Cart.receipt.now
    def bill(self, checkout: Any, *, cart: Any) -> Iterator[Row]:  # noqa: ARG002 - the trigger
        yield (dict(cart).get("cart", ()),)


class Disorderly(Cart):
    """Collects the actions, and sums up those that it has at the checkout."""

    cart = Table("number verb item")

    @cart.now
    def collect(self, action: Any) -> Iterator[Row]:
        yield action[1:]

    @Cart.receipt.now
    def bill(self, checkout: Any, *, cart: Any) -> Iterator[Row]:
        items: tuple[str, ...] = ()
        for action in sorted(each for each in cart if each.number < checkout.number):
            items = _after(items, action)
        yield (items,)


class Monotone(Cart):
    """Collects the actions, and answers once it has every number below the checkout's."""

    cart, collect = Disorderly.cart, Disorderly.collect
    paid = Table("number")
    before = Scratch("number items")

    @paid.now
    def remember(self, checkout: Any) -> Iterator[Row]:
        yield (checkout.number,)

    @before.now
    def begin(self) -> Iterator[Row]:
        yield 1, ()

    @before.now
    def extend(self, before: Any, cart: Any) -> Iterator[Row]:
        if cart.number == before.number:
            yield cart.number + 1, _after(before.items, cart)

    @Cart.receipt.now
    def bill(self, paid: Any, before: Any) -> Iterator[Row]:
        if paid.number == before.number:
            yield (before.items,)


def ordered(cart: type[Cart], *names: str) -> type[Cart]:
    """The same cart, with these channels through the log."""
    channels = {n: Channel(" ".join(getattr(cart, n).columns), ordered=True) for n in names}
    return type(cart.__name__, (cart,), channels)
