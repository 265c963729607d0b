"""The values in replicated objects: their exact encoding, their check, and their conversion.

layout          the entry points
format          the encoding of a state; ``writer`` encodes and ``reader`` decodes it
leaves          immutable values of the standard library
keys            the order of sets, and keys whose hash can change
factories       the factories of defaultdicts
records         the user's classes; ``syntax`` reads their source
names           which class a stored name means
models          the classes of pydantic
specs           annotations, in the form in which they are checked
annotations     the parts of an annotation, and those that are refused
tracker         checks a state against its annotations, then each change incrementally
changes         what one command has changed, for nodes that do not run it
plain_encoder   the plain msgpack that ``get`` returns; ``plain_decoder`` reads it for ``set``
meaning         hashes arguments for idempotency keys
defaults        completes an instance that lacks attributes
conversion      migrates a stored state to other code; ``lineage`` decides whether ``upgrade`` runs
model_check     checks the fields of models after an edit
unknown_fields  preserves the fields that only another version of an actor's class has
excerpts        copies such a field out of an encoded state
"""

from quorate.objects.values.format import Unfit
from quorate.objects.values.keys import EQUAL_HASHES_MAX, check_collisions
from quorate.objects.values.layout import Layout, Packer, plain, plain_packed
from quorate.objects.values.tracker import Tracker

__all__ = [
    "EQUAL_HASHES_MAX",
    "Layout",
    "Packer",
    "Tracker",
    "Unfit",
    "check_collisions",
    "plain",
    "plain_packed",
]
