"""Images keep pure state exactly, and refuse everything else."""

import os
from collections import Counter, defaultdict, deque

import pytest

from quorate.recording.image import (
    ImageError,
    ImageWriter,
    constants,
    decode,
    encode,
    first_difference,
)
from quorate.replication.turn import Channel, Turn
from quorate.tree.access.acl import OPEN_ACL
from quorate.tree.sessions.sessions import Owner
from quorate.tree.tree import Tree


def test_plain_values():
    """Values come back with their types and their order, on both sides of each size limit."""
    value = [None, True, False, -0.0, float("inf"), "", "é\ud800", {"b": (), "a": [()]}]
    value += [
        sign * (1 << bits) - less for sign in (1, -1) for bits in (0, 7, 63, 64) for less in (0, 1)
    ]
    value += [bytes(size) for size in (0, 255, 256)] * 2
    assert repr(decode(encode(value))) == repr(value)


def test_library_types():
    """Containers keep their bounds and factories, enums and named tuples their classes."""
    value = [deque([1], 3), Counter("aab"), defaultdict(list, a=[1]), {2}, frozenset({-(1 << 70)})]
    value += [Channel.DIGEST, Owner(1, 2, 3), bytearray(b"x"), bytes(3 << 20)]
    assert repr(decode(encode(value))) == repr(value)


def test_identity():
    """Shared references, cycles, bound methods and constants keep their identity."""
    turn, parts = Turn(), []
    turn.new_field = [turn, turn.sends, turn.sends.append, OPEN_ACL, os.getpid]
    ImageWriter(parts.append, {"outside": os.getpid}, constants()).write(turn)
    copy = decode(b"".join(parts), {"outside": "replaced"})
    itself, sends, append, acl, outside = copy.new_field
    append(7)
    assert itself is copy
    assert sends is copy.sends
    assert acl is OPEN_ACL
    assert (sends, turn.sends, outside) == ([7], [], "replaced")


@pytest.mark.parametrize("value", [lambda: 0, (x for x in ()), os.getpid, iter([]), ValueError()])
def test_refusal_names_the_field(value):
    """State without an image is refused, not dropped."""
    tree = Tree()
    tree._state.capture = [value]
    with pytest.raises(ImageError, match=r"^_state\.capture: "):
        encode(tree)


@pytest.mark.parametrize(
    "name",
    [
        "os:getpid",
        "quorate.recording.ring:Ring",
        "quorate.objects.loading:load_classes",
        "quorate.service.access.authenticator:hashlib",
        "quorate.service.access.authenticator:b64encode",
        "quorate.tree.tree:__builtins__",
    ],
)
def test_only_pure_names(name):
    """An image cannot name other code, not even through the imports of a pure module."""
    marker, parts = object(), []
    ImageWriter(parts.append, named={id(marker): name}).write(marker)
    with pytest.raises(ImageError, match="pure module"):
        decode(b"".join(parts))


def test_cut_short():
    """Every proper prefix of an image is an error."""
    image = encode([Owner(1, 2, 1 << 40), {"key": b"value"}])
    for size in range(len(image)):
        with pytest.raises(ImageError):
            decode(image[:size])


def test_difference():
    """A difference is named by its path, and the order of a dict counts."""
    one, other = Tree(), Tree()
    assert first_difference(one, other) is None
    other.begin_batch(5)
    assert first_difference(one, other) == "_state.time_ms"
    assert first_difference({1: 0, 2: 0}, {2: 0, 1: 0}) == "[0]"
    assert first_difference([b""], [bytearray()]) == "[0]"


def test_unboxed_values_are_equal():
    """A compiled node's plain integers and tuples equal the enums and named tuples of a replay."""
    assert first_difference([Channel.DIGEST, Owner(1, 2, 3)], [4, (1, 2, 3)]) is None
    assert first_difference([Channel.DIGEST], [3]) == "[0]"
