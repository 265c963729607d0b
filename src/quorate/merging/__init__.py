"""Values that merge, and so need no consensus (docs/guides/merging.md).

They are the lattices of Bloom^L (Conway and others, "Logic and Lattices for Distributed
Programming", 2012). The package knows no node or client; ``Client.merging`` shares them.
"""

from quorate.merging.classes import merge, sealed
from quorate.merging.lattices import Bag, Count, Flag, Lattice, Map, Max, Min, Set, Versioned
from quorate.merging.store import Full, Incomplete, Sealed

__all__ = [
    "Bag",
    "Count",
    "Flag",
    "Full",
    "Incomplete",
    "Lattice",
    "Map",
    "Max",
    "Min",
    "Sealed",
    "Set",
    "Versioned",
    "merge",
    "sealed",
]
