"""The values in replicated objects: their exact encoding, their check, and their conversion.

layout      the entry points
format      the bytes of a state; ``writer`` and ``reader`` make and read them
leaves      immutable values of the standard library
keys        the order of sets, and keys whose hash can change
factories   the factories of defaultdicts
records     the user's classes; ``syntax`` reads their source
specs       annotations, in the form in which they are checked
tracker     checks annotations, and afterwards each change
shown       the plain msgpack that ``get`` returns; ``given`` reads it for ``set``
defaults    completes an instance that lacks attributes
conversion  fits a stored state to other code; ``lineage`` decides whether ``upgrade`` runs
sides       keeps the fields of another text of the class, for actors
"""

from quorate.objects.values.format import Unfit
from quorate.objects.values.keys import EQUAL_HASHES_MAX, check_spread
from quorate.objects.values.layout import Layout, Packer, plain, plain_packed
from quorate.objects.values.tracker import Tracker

__all__ = [
    "EQUAL_HASHES_MAX",
    "Layout",
    "Packer",
    "Tracker",
    "Unfit",
    "check_spread",
    "plain",
    "plain_packed",
]
