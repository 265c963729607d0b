"""The carts of `quorate learn calm` under 20 orders of delivery. It needs no cluster."""

from quorate.learn.carts import CLICKS, REPLICAS, Destructive, Disorderly, Monotone, ordered
from quorate.merging import calm
from quorate.simulation.rules import Peers


def visit(cart):
    wrong = 0
    for seed in range(20):
        peers = Peers(cart, seed, repeats=0)
        for click in CLICKS:
            peers.insert("shopper", "click", *click)
        peers.deliver()
        wrong += any(row.items != ("jam",) for at in REPLICAS for _, row in peers.outputs[at])
    return f"{wrong} of 20 visits wrong, {peers.log_entries} log entries each"


if __name__ == "__main__":
    for cart in (Destructive, Disorderly, Monotone):
        print(f"{cart.__name__}: {visit(cart)}")
        if due := sorted({name for point in calm.analyse(cart).points for name in point.channels}):
            print(f"  with {' and '.join(due)} ordered: {visit(ordered(cart, *due))}")
